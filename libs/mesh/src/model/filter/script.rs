//! Lua scripts, their settings for routes, and where a filter stands among the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::model::is_default;

/// Envoy's Lua filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The name by which the settings of routes and the patches of other filters refer to it.
    pub name: String,
    /// Where it stands.
    pub placement: Placement,
    /// The code that runs unless a route has other code. `None`: only routes have code.
    pub source: Option<Arc<str>>,
    /// The code that routes may choose, by its name.
    pub named_sources: BTreeMap<String, Arc<str>>,
    /// The limits that its object raises, also for the code of routes. Proxies before release 0.4.0 ignore them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: ScriptLimits,
}

/// The limits of a script. `None`: the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScriptLimits {
    /// CPU time for one message.
    pub time: Option<Duration>,
    /// Bytes of a body that it can have as a whole.
    pub body: Option<usize>,
}

impl ScriptLimits {
    /// The default for a body, which is that of Envoy.
    pub const DEFAULT_BODY: usize = 1 << 20;
    /// The highest limit for a body.
    pub const MAX_BODY: usize = 128 << 20;

    /// Returns the bytes of a body that the script can have as a whole.
    #[must_use]
    pub fn body_bytes(&self) -> usize {
        self.body.unwrap_or_default().clamp(Self::DEFAULT_BODY, Self::MAX_BODY)
    }
}

/// What a Lua filter does for the requests that meet the conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteScript {
    /// The name of the filter.
    pub name: String,
    /// `None`: the filter runs its default code.
    pub source: Option<RouteSource>,
    /// What the script gets from `filterContext()`.
    pub context: Map<String, Value>,
}

/// The code of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteSource {
    /// One of [`Script::named_sources`].
    Named(String),
    /// Its own.
    Inline(Arc<str>),
}

/// A server that a patch has added for scripts to call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedCluster {
    /// The first argument of `httpCall`.
    pub name: String,
    /// The name or the address of the server.
    pub host: String,
    /// Its port.
    pub port: u16,
}

/// Where Istio would insert a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Placement {
    /// Before all filters that are there so far.
    First,
    /// Before the filter with this name.
    Before(String),
    /// Behind the filter with this name.
    After(String),
    /// Before the router.
    #[default]
    Last,
    /// In a phase of TrafficExtensions. These are in the chain before any patch applies.
    Extension {
        /// The phase.
        phase: ExtensionPhase,
        /// Within a phase, the higher one comes first.
        priority: i32,
    },
}

/// `spec.phase` of a TrafficExtension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ExtensionPhase {
    /// Before tokens are verified.
    Authn,
    /// Before the ALLOW and DENY policies.
    Authz,
    /// Behind these.
    Stats,
    /// Behind all other extensions.
    #[default]
    Unspecified,
}
