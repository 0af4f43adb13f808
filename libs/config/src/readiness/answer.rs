//! The question whether a cluster would admit a call, and its answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use isthmus_mesh::{
    json_size::json_size,
    model::is_default,
    name::{ClusterName, ServiceName, SpiffeId},
    readiness::Kind,
};
use serde::{Deserialize, Serialize};

use super::{configuration::Labels, fault::Fault, filters::Limit, policies::Policies};

/// Asks whether the pods of a service would admit a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Question {
    /// The identity of the caller.
    pub caller: SpiffeId,
    /// The service.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// The labels of the subset.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) labels: Labels,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_tcp: bool,
    /// Empty: they are not known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) methods: BTreeSet<String>,
    /// The caller's address, if a policy of its own cluster tests it.
    #[serde(skip)]
    pub(super) address: Option<IpAddr>,
}

impl Question {
    /// Asks about HTTP requests with any method to all pods.
    #[must_use]
    pub fn new(caller: SpiffeId, service: ServiceName, port: u16) -> Self {
        Self { caller, service, port, labels: Labels::new(), is_tcp: false, methods: BTreeSet::new(), address: None }
    }
}

/// Whether the requests of a call are admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// All are, unless they have an invalid token or exceed a rate limit.
    Yes,
    /// It depends on the request or on the pod, or it is not known.
    Depends,
    /// None is.
    Never,
}

/// What a cluster says about a call. It names objects, and has their rules only as digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Answer {
    pub(super) version: u32,
    /// For each method, the different outcomes at the pods. Empty: no pod would get the call.
    pub(super) outcomes: BTreeMap<String, BTreeSet<Outcome>>,
    /// The rate limits that are not for all requests.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) limits: BTreeSet<Limit>,
    /// True if the cluster has no pods, and has taken the labels of those in another cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_assumed: bool,
    /// True if the answer would have been too large.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_cut: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) accepted: Option<String>,
}

impl Answer {
    /// The most bytes of its JSON.
    pub const MAX_BYTES: usize = 4 << 10;

    /// Checks the answer of another cluster.
    ///
    /// # Errors
    /// Fails if it is larger than [`Self::MAX_BYTES`].
    pub fn validate(&self) -> Result<(), String> {
        match json_size(self) {
            ..=Self::MAX_BYTES => Ok(()),
            size => Err(format!("the answer has {size} bytes, and the limit is {}", Self::MAX_BYTES)),
        }
    }

    /// Returns the answer in one word.
    #[must_use]
    pub fn admission(&self) -> Admission {
        let all =
            |holds: fn(&Outcome) -> bool| !self.outcomes.is_empty() && self.outcomes.values().flatten().all(holds);
        if all(|outcome| *outcome == Outcome::Yes) {
            Admission::Yes
        } else if all(Outcome::is_never) {
            Admission::Never
        } else {
            Admission::Depends
        }
    }
}

/// What some pods do with the requests of one method.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Outcome {
    Yes,
    Depends(Box<Demands>),
    Never(Refusal),
}

impl Outcome {
    pub(super) fn is_never(&self) -> bool {
        matches!(self, Self::Never(_))
    }
}

/// What a request must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Demands {
    pub(super) policies: Policies,
    /// The object that refuses all requests without a token.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) token: Option<String>,
    /// Why the requests that a CUSTOM policy matches are refused.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) refusal: Option<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub(super) cause: Cause,
    pub(super) object: String,
}

/// Why a call is refused. The asking cluster writes the sentence, so that no cluster can suggest a command to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Cause {
    NotAllowed,
    Invalid,
    TrustDomain,
    Address,
    NoIdentity,
    NoTokenRule,
    NotHttp,
    NoProvider,
    NoAuthorizer,
    Filter,
    #[serde(other)]
    Denied,
}

impl Refusal {
    pub(super) fn fault(&self, caller: &SpiffeId, cluster: &ClusterName) -> Fault {
        let principal = format!("cluster.local/ns/{}/sa/{}", caller.namespace(), caller.service_account());
        let (reason, remedy) = match self.cause {
            Cause::NotAllowed => ("has no rule that allows the call", format!("allow this call of {principal}")),
            Cause::Denied => ("has a DENY rule for the call", format!("exempt this call of {principal}")),
            Cause::Invalid => ("stands for an invalid policy, and denies all calls", "correct the policy".into()),
            Cause::TrustDomain => ("admits that account only under another trust domain", format!("write {principal}")),
            Cause::Address => (
                "decides by address, and a caller from another cluster has none",
                "name principals or namespaces in place of ipBlocks and remoteIpBlocks".into(),
            ),
            Cause::NoIdentity => (
                "needs the caller's identity, but a PeerAuthentication disables mutual TLS",
                "set the mode to PERMISSIVE or STRICT".into(),
            ),
            Cause::NoTokenRule => {
                ("demands a token, but no RequestAuthentication verifies one", "add the RequestAuthentication".into())
            }
            Cause::NotHttp => (
                "has conditions on HTTP, but the port carries TCP",
                "declare the port as HTTP, or give it a rule of its own".into(),
            ),
            Cause::NoProvider => (
                "names a CUSTOM provider that is not defined",
                "add the provider to meshConfig.extensionProviders".into(),
            ),
            Cause::NoAuthorizer => ("asks a provider that has no ready endpoint", "run the authorizer".into()),
            Cause::Filter => ("answers every request with an error", "correct or remove the filter".into()),
        };
        let kind = match self.cause {
            Cause::NoIdentity => Kind::Tls,
            Cause::NoTokenRule => Kind::Token,
            Cause::Filter => Kind::Filter,
            _ => Kind::Authorization,
        };
        Fault::loss(kind, &self.object, format!("{} {reason}", self.object), format!("in {cluster}, {remedy}"))
    }
}
