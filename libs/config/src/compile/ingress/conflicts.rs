//! Follows the Gateways of both APIs that may claim the same port or host on the same proxies.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::ingress::{OwnGateways, TARGET_PORTS};

use super::{
    claims::{self, Outcome, protocol_of},
    gateway_change::{GatewayChange, ServerChange},
    server_hosts::split_host,
};
use crate::{
    compile::{
        finding::Finding,
        inputs::named::{NamedChanges, NamedObjects, ObjectId},
        shared_listener::{Overruled, SharedListener},
    },
    resource::istio::gateway::Server,
};

/// A Gateway, and the index of a server in it.
type ServerId = (ObjectId, usize);

/// Finds the Gateways that may be in a conflict, so that the others are not looked at.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts {
    /// The servers by port and host. A port and its usual target count as the same port.
    by_host: BTreeMap<(u16, String), BTreeSet<ServerId>>,
    /// The keys of `by_host` with several servers.
    contested: BTreeSet<(u16, String)>,
    by_protocol: BTreeMap<(u16, &'static str), BTreeSet<ServerId>>,
    /// The listeners that each Gateway of the Gateway API has at the cluster's ingress.
    listeners: BTreeMap<ObjectId, Vec<SharedListener>>,
    /// True if a Gateway with such listeners has changed since the findings were made.
    is_outdated: bool,
    outcome: Outcome,
}

impl Conflicts {
    /// Replaces the listeners that a Gateway of the Gateway API has at the cluster's ingress.
    pub(crate) fn set_listeners(&mut self, id: &ObjectId, listeners: Vec<SharedListener>) {
        if self.listeners.get(id).map(Vec::as_slice).unwrap_or_default() == listeners {
            return;
        }
        for listener in self.listeners.remove(id).unwrap_or_default() {
            self.index_listener(id, &listener, false);
        }
        for listener in &listeners {
            self.index_listener(id, listener, true);
        }
        if !listeners.is_empty() {
            self.listeners.insert(id.clone(), listeners);
        }
        self.is_outdated = true;
    }

    /// Brings the findings up to date, once all listeners are set. `has_new_names` is true if `own` may differ from that
    /// of the last call. Returns the Gateways that have other [overruled](Self::overruled) listeners than before.
    pub(crate) fn update(
        &mut self,
        objects: &NamedObjects,
        changes: &NamedChanges,
        own: &OwnGateways,
        has_new_names: bool,
    ) -> BTreeSet<ObjectId> {
        let mut is_outdated = std::mem::take(&mut self.is_outdated) || changes.has_moves || has_new_names;
        // A Gateway with the same listeners may have another file or another age.
        is_outdated |= changes.changed.keys().any(|id| self.listeners.contains_key(id));
        for change in GatewayChange::all(objects, changes) {
            change.servers().for_each(|server| self.index(change.id, &server));
            is_outdated = true;
        }
        if !is_outdated {
            return BTreeSet::new();
        }
        let listeners_of = |id| self.listeners.get(id).map(Vec::as_slice).unwrap_or_default();
        let suspects = self.suspects().into_iter().filter_map(|id| Some((objects.get(id)?, listeners_of(id))));
        let outcome = claims::decide(suspects.collect(), own);
        let old = std::mem::replace(&mut self.outcome, outcome).overruled;
        let new = &self.outcome.overruled;
        old.keys().chain(new.keys()).filter(|id| old.get(*id) != new.get(*id)).cloned().collect()
    }

    pub(crate) fn findings(&self) -> &[Finding] {
        &self.outcome.findings
    }

    /// Returns the listeners of a Gateway's ListenerSets that give way to other Gateways.
    pub(crate) fn overruled(&self, gateway: &ObjectId) -> &[Overruled] {
        self.outcome.overruled.get(gateway).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the Gateways that share a host, or that have a port which not all of its servers can share.
    fn suspects(&self) -> BTreeSet<&ObjectId> {
        let is_mixed = |port: u16| {
            let has = |protocol: &'static str| self.by_protocol.contains_key(&(port, protocol));
            has("TCP") || has("HTTP") && has("TLS")
        };
        let by_port = self.by_protocol.iter().filter(|((port, _), _)| is_mixed(*port)).map(|(_, servers)| servers);
        let by_host = self.contested.iter().filter_map(|key| self.by_host.get(key));
        by_port.chain(by_host).flatten().map(|(gateway, _)| gateway).collect()
    }

    fn index(&mut self, id: &ObjectId, change: &ServerChange<'_>) {
        let server_id = (id.clone(), change.index);
        let port = |server: &Server| usual_target(server.port.number);
        for (version, is_present) in [(change.old, false), (change.new, true)] {
            let Some(server) = version else { continue };
            set_member(&mut self.by_protocol, (port(server), protocol_of(server)), &server_id, is_present);
        }
        for (key, is_present) in
            change.hosts(|server, host| (port(server), split_host(host, "").1.to_ascii_lowercase()))
        {
            self.index_host(key, &server_id, is_present);
        }
    }

    fn index_listener(&mut self, id: &ObjectId, listener: &SharedListener, is_present: bool) {
        let server_id = (id.clone(), listener.index);
        let port = usual_target(listener.port);
        set_member(&mut self.by_protocol, (port, listener.protocol), &server_id, is_present);
        self.index_host((port, listener.host.clone()), &server_id, is_present);
    }

    fn index_host(&mut self, key: (u16, String), server: &ServerId, is_present: bool) {
        if set_member(&mut self.by_host, key.clone(), server, is_present) > 1 {
            self.contested.insert(key);
        } else {
            self.contested.remove(&key);
        }
    }
}

/// Adds a server to a set, or removes it. Returns the size of the set.
fn set_member<K: Ord>(
    sets: &mut BTreeMap<K, BTreeSet<ServerId>>,
    key: K,
    server: &ServerId,
    is_present: bool,
) -> usize {
    let mut set = sets.remove(&key).unwrap_or_default();
    if is_present {
        set.insert(server.clone());
    } else {
        set.remove(server);
    }
    let size = set.len();
    if size > 0 {
        sets.insert(key, set);
    }
    size
}

/// Returns the port on which the mesh's own gateways serve a port by default.
fn usual_target(number: u16) -> u16 {
    TARGET_PORTS.iter().find(|(port, _)| *port == number).map_or(number, |(_, target)| *target)
}
