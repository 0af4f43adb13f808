//! What binds a workload to one of Istio's waypoints, and which policies are meant for that waypoint.
//!
//! No waypoint runs. The proxy of the workload takes its place, and judges a call in several [`Stage`]s.
//!
//! A proxy of an earlier release refuses a resource with a field that it does not know, and goes on with the policies
//! that it had, which may allow more. So all of this travels in the labels of [`Target`]s, under names that no pod can
//! have, and a target with such a [`Mark`] selects nothing at an earlier proxy. If a policy has marked targets, its
//! unmarked targets are for earlier proxies alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{Labels, Target};

/// The label with the mark. The labels of Kubernetes cannot have a `*`.
const MARK: &str = "*waypoint";
/// The beginning of a label whose rest is the name of a label that the workload must lack.
const WITHOUT: &str = "*waypoint-without:";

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

/// What a marked target says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark<'a> {
    /// The policy belongs to [`Stage::Waypoint`] on the selected ports.
    Policy,
    /// The selected ports are bound to a waypoint. The policy does not apply.
    Binding(Binding<'a>),
    /// An ingress has this service account. The policy does not apply.
    Ingress(Account<'a>),
}

impl<'a> Mark<'a> {
    /// Returns a target with this mark, for the workloads of `target` that have none of the labels in `without`.
    #[must_use]
    pub fn on(self, target: &Target, without: &[&str]) -> Target {
        let text = match self {
            Self::Policy => "policy".to_owned(),
            Self::Binding(Binding { account, serves_ingress: false }) => format!("binding/{account}"),
            Self::Binding(Binding { account, serves_ingress: true }) => format!("binding-with-ingress/{account}"),
            Self::Ingress(account) => format!("ingress/{account}"),
        };
        let mut marked = target.clone();
        marked.labels.insert(MARK.into(), text);
        marked.labels.extend(without.iter().map(|name| (format!("{WITHOUT}{name}"), String::new())));
        marked
    }

    /// Returns the mark of a target, if it has one.
    pub(super) fn of(target: &'a Target) -> Option<Self> {
        let parts: Vec<&'a str> = target.labels.get(MARK)?.splitn(3, '/').collect();
        Some(match *parts.as_slice() {
            [kind @ ("binding" | "binding-with-ingress"), namespace, name] => {
                Self::Binding(Binding { account: Account { namespace, name }, serves_ingress: kind != "binding" })
            }
            ["ingress", namespace, name] => Self::Ingress(Account { namespace, name }),
            // Bindings travel with a denial, so a mark of a later release denies.
            _ => Self::Policy,
        })
    }
}

/// Returns true if a selector has a label that only marks may use. A user's selector must not pass for a mark.
#[must_use]
pub fn has_reserved_label(selector: &Labels) -> bool {
    selector.keys().any(|name| name.starts_with(MARK))
}

/// Returns true if a marked target matches some port of a workload.
pub(super) fn selects(target: &Target, namespace: &str, labels: &Labels) -> bool {
    let is_met = |(name, value): (&String, &String)| match name.strip_prefix(WITHOUT) {
        Some(absent) => !labels.contains_key(absent),
        None => name == MARK || labels.get(name) == Some(value),
    };
    target.namespace.as_ref().is_none_or(|own| own == namespace) && target.labels.iter().all(is_met)
}

/// Returns the ports of a target. `None` stands for all ports.
pub(super) fn ports_of(target: &Target) -> impl Iterator<Item = Option<u16>> {
    target.ports.iter().copied().map(Some).chain(target.ports.is_empty().then_some(None))
}

/// The waypoints of one workload.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Bindings<'a> {
    /// The key `None` has the waypoints of all ports.
    by_port: BTreeMap<Option<u16>, BTreeSet<Binding<'a>>>,
    pub(super) ingresses: BTreeSet<Account<'a>>,
}

impl<'a> Bindings<'a> {
    pub(super) fn new(targets: impl Iterator<Item = &'a Target>, namespace: &str, labels: &Labels) -> Self {
        let mut bindings = Self::default();
        for target in targets {
            match Mark::of(target).filter(|_| selects(target, namespace, labels)) {
                Some(Mark::Binding(binding)) => {
                    for port in ports_of(target) {
                        bindings.by_port.entry(port).or_default().insert(binding);
                    }
                }
                Some(Mark::Ingress(account)) => {
                    bindings.ingresses.insert(account);
                }
                Some(Mark::Policy) | None => {}
            }
        }
        // A new ingress must not count as a change for the workloads that it means nothing to.
        if bindings.by_port.is_empty() {
            bindings.ingresses.clear();
        }
        bindings
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = Option<u16>> {
        self.by_port.keys().copied()
    }

    pub(super) fn on(&self, port: Option<u16>) -> BTreeSet<Binding<'a>> {
        [None, port].into_iter().filter_map(|port| self.by_port.get(&port)).flatten().copied().collect()
    }
}
