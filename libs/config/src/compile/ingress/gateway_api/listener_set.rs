//! Appends the listeners of ListenerSets to those of their Gateway, and reports the status of each set.
//!
//! A listener gives way to every earlier one that a proxy could not tell from it. So a later set takes nothing away from the
//! Gateway or from an older set.

use std::collections::BTreeMap;

use isthmus_mesh::name::ServiceName;

use super::listener::{Listener, can_share_port, programmed};
use crate::{
    compile::{
        attachments::Attachments,
        finding::Kind,
        gateway_api::{
            catalog::Catalog,
            listener_sets::Source,
            partial_policies,
            problem::{Problem, Report, accepted},
            status::{ACCEPTED, Condition, Deployment, GatewayStatus, PROGRAMMED, Status},
        },
        inputs::{dependencies::Reader, located::Located, named::ObjectId},
    },
    resource::gateway_api::gateway::{self, GatewaySpec},
};

/// The listeners that one namespace may add to a Gateway. The limit is not shared, so that no team can use it up for another.
const MAX_LISTENERS_OF_NAMESPACE: usize = 1024;

pub(super) struct ListenerSet<'a> {
    located: &'a Located,
    /// Empty if the set is rejected.
    pub(super) listeners: Vec<Listener<'a>>,
    rejection: Option<Problem>,
    /// The conflicts that it wins only if it is the older set, and that are therefore reported at both.
    doubts: Vec<Problem>,
}

/// Checks the sets of a Gateway, which are in the order of their precedence.
pub(super) fn append<'a>(
    gateway: &'a Located,
    spec: &'a GatewaySpec,
    sets: Vec<Source<'a>>,
    reader: &Reader<'_>,
) -> Vec<ListenerSet<'a>> {
    let catalog = &Catalog::new(reader);
    let mut appended = Appended::default();
    spec.listeners.iter().for_each(|listener| appended.claims.add(gateway, listener));
    for set in sets {
        let located = set.located;
        if !set.is_allowed_by(gateway, spec, catalog) {
            appended.push(located, vec![], Some(not_allowed(gateway, located)));
            continue;
        }
        let mut listeners = Listener::all(gateway, spec, located, &set.spec.listeners, catalog);
        appended.claim(located, &mut listeners);
        Listener::reject_mutual_conflicts(&mut listeners);
        if partial_policies::is_targeted(located, reader) {
            let message = "an AuthorizationPolicy targets its ListenerSet, which is not supported; target the Gateway";
            for listener in &mut listeners {
                listener.rejections.push(Problem::invalid("UnsupportedValue", &listener.path, message));
            }
        }
        appended.push(located, listeners, None);
    }
    appended.sets
}

/// The sets of a Gateway that are checked already, and what they have taken.
#[derive(Default)]
struct Appended<'a> {
    sets: Vec<ListenerSet<'a>>,
    positions: BTreeMap<ObjectId, usize>,
    claims: Claims<'a>,
    /// The number of listeners of each namespace.
    counts: BTreeMap<&'a str, usize>,
}

impl<'a> Appended<'a> {
    fn push(&mut self, located: &'a Located, listeners: Vec<Listener<'a>>, rejection: Option<Problem>) {
        self.positions.insert(ObjectId::of(located), self.sets.len());
        self.sets.push(ListenerSet { located, listeners, rejection, doubts: vec![] });
    }

    /// Gives the listeners of the next set their ports and hostnames, and rejects those that cannot have them.
    fn claim(&mut self, set: &'a Located, listeners: &mut [Listener<'a>]) {
        let mut claimed = vec![];
        for listener in listeners {
            let count = self.counts.entry(set.namespace()).or_default();
            *count += 1;
            if *count > MAX_LISTENERS_OF_NAMESPACE {
                listener.rejections.push(too_many_listeners(&listener.path));
            } else if let Some(conflict) = self.claims.conflict(listener) {
                self.give_way(listener, conflict);
            } else if listener.usable_port().is_some() {
                // A listener keeps its claim while its certificate is missing, or a later set would get its clients.
                claimed.push(listener.spec);
            }
        }
        claimed.into_iter().for_each(|listener| self.claims.add(set, listener));
    }

    fn give_way(&mut self, listener: &mut Listener<'a>, conflict: Conflict<'a>) {
        let earlier = self.positions.get(&ObjectId::of(conflict.owner)).and_then(|at| self.sets.get_mut(*at));
        let in_doubt = earlier.filter(|earlier| earlier.located.has_unknown_order(listener.owner));
        listener.set_conflict(conflict.problem(conflict.owner, &listener.path, in_doubt.is_some()));
        if let Some(earlier) = in_doubt {
            earlier.doubts.push(conflict.problem(listener.owner, "spec.listeners", true));
        }
    }
}

fn too_many_listeners(field: &str) -> Problem {
    let message = format!(
        "a namespace can add {MAX_LISTENERS_OF_NAMESPACE} listeners to a Gateway; use wildcard hostnames, or a second Gateway"
    );
    Problem::invalid("TooManyListeners", field, message)
}

fn not_allowed(gateway: &Located, set: &Located) -> Problem {
    let message = format!(
        "{} does not allow ListenerSets from {}; its owner can add the namespace to spec.allowedListeners",
        gateway.describe(),
        set.namespace()
    );
    Problem::invalid("NotAllowed", "spec.parentRef", message)
}

/// Reports a set whose Gateway is missing. It gets no status, because it may be meant for another controller.
pub(super) fn check_parent(set: Source<'_>, catalog: &Catalog<'_>, report: &mut Report) {
    let ObjectId { namespace, name, .. } = set.parent();
    if catalog.gateway(&namespace, &name).is_none() {
        let message = format!("there is no Gateway {namespace}/{name}; create it, or correct the name");
        report.add(set.located, [&Problem::new(Kind::NoGateway, "NoMatchingParent", "spec.parentRef", message)]);
    }
}

/// The first listener on each port, and the owner of each of its hostnames.
#[derive(Default)]
struct Claims<'a> {
    ports: BTreeMap<u16, (&'a Located, &'a gateway::Listener)>,
    hostnames: BTreeMap<(u16, &'a str), &'a Located>,
}

impl<'a> Claims<'a> {
    fn add(&mut self, owner: &'a Located, listener: &'a gateway::Listener) {
        // A listener of another protocol, such as UDP, opens no TCP port.
        if matches!(listener.protocol.as_str(), "HTTP" | "HTTPS" | "TLS" | "TCP") {
            self.ports.entry(listener.port).or_insert((owner, listener));
            self.hostnames.entry((listener.port, listener.hostname.as_str())).or_insert(owner);
        }
    }

    fn conflict(&self, listener: &Listener<'a>) -> Option<Conflict<'a>> {
        let port = listener.usable_port()?;
        let (owner, first) = self.ports.get(&port)?;
        let (owner, reason, what) = if can_share_port(first, listener.spec) {
            (self.hostnames.get(&(port, listener.spec.hostname.as_str()))?, "HostnameConflict", "the same hostname")
        } else {
            (owner, "ProtocolConflict", "another protocol")
        };
        Some(Conflict { owner, port, reason, what })
    }
}

/// What an earlier object has that a listener cannot have too.
#[derive(Clone, Copy)]
struct Conflict<'a> {
    owner: &'a Located,
    port: u16,
    reason: &'static str,
    what: &'static str,
}

impl Conflict<'_> {
    fn problem(self, other: &Located, field: &str, is_order_unknown: bool) -> Problem {
        let Self { port, reason, what, .. } = self;
        let order = if is_order_unknown { "comes first if it is the older set" } else { "comes first" };
        let message = format!("{} has {what} on port {port}, and {order}; change this listener", other.describe());
        Problem::invalid(reason, field, message)
    }
}

/// What a set's status takes from its Gateway.
pub(super) struct Parent<'a> {
    pub(super) id: &'a ObjectId,
    pub(super) is_accepted: bool,
    /// The Service that is named after the Gateway. The status of a set refers to its Gateway by it.
    pub(super) service: Option<ServiceName>,
}

impl ListenerSet<'_> {
    pub(super) fn report(&self, parent: &Parent<'_>, attachments: &Attachments, report: &mut Report) {
        report.add(self.located, self.listeners.iter().flat_map(Listener::problems).chain(&self.rejection));
        report.add(self.located, &self.doubts);
        let status_of =
            |listener: &Listener<'_>| listener.status(parent.is_accepted, attachments.count(parent.id, listener.id()));
        let status = GatewayStatus {
            conditions: self.conditions(parent),
            listeners: self.listeners.iter().map(status_of).collect(),
            deployment: Deployment { manual: parent.service.clone(), ..Deployment::default() },
        };
        report.set_status(self.located, Status::Gateway(status.into()));
    }

    fn conditions(&self, parent: &Parent<'_>) -> Vec<Condition> {
        let invalid: Vec<_> = self.listeners.iter().filter(|one| !one.is_served()).map(|one| &*one.spec.name).collect();
        let accepted = if self.rejection.is_some() {
            accepted(self.rejection.as_slice(), &[])
        } else if !parent.is_accepted {
            Condition::new(ACCEPTED, false, "ParentNotAccepted", "its Gateway is not accepted")
        } else if invalid.is_empty() {
            accepted(&[], &[])
        } else {
            let message = format!("these listeners are not served: {}", invalid.join(", "));
            Condition::new(ACCEPTED, invalid.len() < self.listeners.len(), "ListenersNotValid", message)
        };
        let programmed = match accepted.holds {
            true => programmed(true),
            false => Condition { condition_type: PROGRAMMED, ..accepted.clone() },
        };
        vec![accepted, programmed]
    }
}
