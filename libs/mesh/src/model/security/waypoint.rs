//! What binds a workload to one of Istio's waypoints, and which policies are meant for that waypoint.
//!
//! No waypoint runs. The proxy of the workload takes its place, and judges a call in several [`Stage`]s.

mod mark;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

pub use self::mark::{Mark, has_reserved_label};
use super::{Labels, Target, Targeted, authorization::AuthorizationPolicy};
use crate::{jwt::JwtRule, name::ServiceName};

/// The waypoints that the workloads of a namespace are bound to, with the policies of [`Stage::Waypoint`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Waypoints {
    /// Their Gateways, as `namespace/name`. Wire versions before 3 do not tell them.
    pub gateways: BTreeSet<String>,
    /// The ports at which callers count as a waypoint.
    pub bindings: Vec<BoundPorts>,
    /// The service accounts of the ingresses, whose calls pass a waypoint only if the binding says so.
    pub ingresses: Vec<OwnedAccount>,
    /// Their AuthorizationPolicies.
    pub authorization: Vec<Targeted<AuthorizationPolicy>>,
    /// The rules of each of their RequestAuthentications.
    pub jwt: Vec<Targeted<Vec<JwtRule>>>,
    /// For each service, the other bound services whose routes lead to it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub routed_from: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
}

/// What the proxy of a caller has asked a workload for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Called<'a> {
    /// The service, after the caller's routes.
    pub service: &'a ServiceName,
    /// Its port. `None` stands for the ports that no target names.
    pub port: Option<u16>,
}

/// Ports of some workloads, with the waypoint in front of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BoundPorts {
    /// The workloads and their ports.
    pub target: Target,
    /// As in [`Binding`].
    pub account: OwnedAccount,
    /// As in [`Binding`].
    pub serves_ingress: bool,
}

impl BoundPorts {
    /// Returns the waypoint.
    #[must_use]
    pub fn binding(&self) -> Binding<'_> {
        Binding { account: self.account.as_account(), serves_ingress: self.serves_ingress }
    }
}

/// An [`Account`] that owns its names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnedAccount {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl OwnedAccount {
    /// Borrows the names.
    #[must_use]
    pub fn as_account(&self) -> Account<'_> {
        Account { namespace: &self.namespace, name: &self.name }
    }
}

impl From<Account<'_>> for OwnedAccount {
    fn from(account: Account<'_>) -> Self {
        Self { namespace: account.namespace.to_owned(), name: account.name.to_owned() }
    }
}

/// A set of policies that decides by itself. Every stage of a port must allow a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// All policies of a port that no waypoint is in front of.
    Only,
    /// The policies that target a waypoint, its class, or a Service that is bound to it.
    Waypoint,
    /// The policies with other targets, such as a Service that is not bound. Istio ignores them, so they must not add to
    /// what another stage allows.
    Unbound,
    /// The policies with a selector, or for a whole namespace. They see the waypoint as the caller.
    Workload,
}

/// A service account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
}

impl fmt::Display for Account<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The waypoint in front of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding<'a> {
    /// The service account that the waypoint has in Istio.
    pub account: Account<'a>,
    /// True if the calls of ingresses pass it too, as `istio.io/ingress-use-waypoint` asks.
    pub serves_ingress: bool,
}

/// Returns the ports of a target. `None` stands for all ports.
pub(super) fn ports_of(target: &Target) -> impl Iterator<Item = Option<u16>> {
    target.ports.iter().copied().map(Some).chain(target.ports.is_empty().then_some(None))
}

/// The waypoints of one workload.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Bindings<'a> {
    /// The key `None` has the waypoints of all ports.
    by_port: BTreeMap<Option<u16>, Vec<&'a BoundPorts>>,
    pub(super) routed_from: BTreeMap<&'a ServiceName, &'a BTreeSet<ServiceName>>,
    pub(super) ingresses: BTreeSet<Account<'a>>,
}

impl<'a> Bindings<'a> {
    pub(super) fn new(all: impl Iterator<Item = &'a Waypoints>, namespace: &str, labels: &Labels) -> Self {
        let mut bindings = Self::default();
        for waypoints in all {
            for bound in waypoints.bindings.iter().filter(|bound| bound.target.selects(namespace, labels)) {
                for port in ports_of(&bound.target) {
                    bindings.by_port.entry(port).or_default().push(bound);
                }
            }
            bindings.routed_from.extend(waypoints.routed_from.iter());
            bindings.ingresses.extend(waypoints.ingresses.iter().map(OwnedAccount::as_account));
        }
        // A new ingress must not count as a change for the workloads that it means nothing to.
        if bindings.by_port.is_empty() {
            bindings.ingresses.clear();
        }
        let own: BTreeSet<_> = bindings.by_port.values().flatten().flat_map(|bound| &bound.target.services).collect();
        bindings.routed_from.retain(|_, sources| sources.iter().any(|source| own.contains(source)));
        bindings
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = Option<u16>> {
        self.by_port.keys().copied()
    }

    pub(super) fn on(&self, port: Option<u16>) -> BTreeSet<Binding<'a>> {
        self.at(port).map(BoundPorts::binding).collect()
    }

    pub(super) fn at(&self, port: Option<u16>) -> impl Iterator<Item = &'a BoundPorts> {
        [None, port].into_iter().filter_map(|port| self.by_port.get(&port)).flatten().copied()
    }

    /// Returns those bindings of a port whose targets are wanted.
    pub(super) fn only(&self, port: Option<u16>, is_wanted: impl Fn(&Target) -> bool) -> Self {
        let wanted = self.at(port).filter(|bound| is_wanted(&bound.target)).collect();
        Self { by_port: [(port, wanted)].into(), routed_from: BTreeMap::new(), ingresses: self.ingresses.clone() }
    }
}
