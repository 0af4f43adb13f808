//! What a client of the feed has, and the next message that it needs. A stream remembers one number for a client that has
//! everything: the version of the snapshot. Until then it remembers a digest for each bucket of keys.
//!
//! One pass over the buckets brings a client up to date. Changes during the pass are the next pass, unless their bucket
//! was sent after them.

use isthmus_mesh::{
    model::{Telemetry, filter::Filters, security::Security},
    name::SpiffeId,
};
use isthmus_wire::{
    buckets,
    feed::{Hello, Role as WireRole},
};

use super::{
    downgrade::Downgrade,
    further::{FURTHER_KINDS_SINCE, Further},
    part::{Part, size_of},
    pod_namespaces::{Change, PodNamespaces},
    scoped::Scoped,
};
use crate::{
    clients::Role,
    reconciler::snapshot_cache::{Bucket, Changes, ClientKind, Snapshot},
};

/// The approximate maximum of resources in one message, in bytes. Each stream keeps a buffer of about this size.
const MAX_MESSAGE_BYTES: usize = 32 << 10;

/// The digest that stands for unknown content. No bucket of control has it, so the client gets every bucket whole.
const UNKNOWN: u64 = 1;

/// What control knows about the resources of a client.
enum Known {
    /// The digest of each bucket, from its hello.
    Digests(Vec<u64>),
    /// It has everything up to these versions of the snapshot.
    Versions(Versions),
}

/// The version of the snapshot that each bucket was sent from.
struct Versions {
    /// The version at the beginning of the pass.
    first: u64,
    /// Each later one, with the bucket at which the pass went on with it.
    later: Vec<(usize, u64)>,
}

impl Versions {
    fn of(&self, bucket: usize) -> u64 {
        let begun = self.later.partition_point(|(from, _)| *from <= bucket);
        begun.checked_sub(1).and_then(|last| self.later.get(last)).map_or(self.first, |(_, version)| *version)
    }

    /// Records that the buckets from one on are sent from a version.
    fn continue_with(&mut self, bucket: usize, version: u64) {
        if self.of(bucket) != version {
            self.later.push((bucket, version));
        }
    }
}

/// A pass over the buckets that continues with the next message.
struct Pass {
    /// What the client has after it.
    versions: Versions,
    next_bucket: usize,
}

/// What a client has.
pub(super) struct Progress {
    kind: ClientKind,
    scoped: Scoped,
    further: Further,
    /// The keys that are in no bucket and that this client gets: node, telemetry, filters and security. Each has the
    /// client's version. `Some(0)`: it has none. `None`: not known.
    own: Vec<(String, Option<u64>)>,
    /// What a node proxy gets in place of the telemetry, filters and security of one namespace.
    pod_namespaces: Option<PodNamespaces>,
    /// Only an ingress of wire version 3 has one.
    downgrade: Option<Downgrade>,
    known: Known,
    pass: Option<Pass>,
    /// True if the last message came from a partial snapshot.
    partial: bool,
}

impl Progress {
    /// Returns what a client has when it connects.
    pub(super) fn new(role: Role, identity: &SpiffeId, mut hello: Hello) -> Self {
        let is_sidecar = role == Role::Proxy && hello.role() != WireRole::AmbientPod;
        let is_ingress = hello.role() == WireRole::Ingress;
        let pod_namespaces =
            (role == Role::NodeProxy).then(|| PodNamespaces::new(&hello.node, &mut hello.scoped_versions));
        let mut further = Further::new(&mut hello.scoped_versions);
        let Hello { wire_max, versions, run, node, digests, scoped_versions, .. } = hello;
        let reads_further = wire_max >= FURTHER_KINDS_SINCE;
        if reads_further && is_sidecar {
            further.serve_sidecar(identity.namespace(), is_ingress);
        } else if reads_further && role == Role::NodeProxy {
            further.serve_node_proxy();
        }
        let downgrade = (is_ingress && !reads_further).then(Downgrade::default);
        let (kind, scoped) = match role {
            Role::Proxy if is_sidecar => (ClientKind::Proxies, Scoped::new(identity, is_ingress, scoped_versions)),
            Role::Proxy => (ClientKind::NodeAgents, Scoped::of_ambient_pod(identity, scoped_versions)),
            Role::Gateway => (ClientKind::Gateways, Scoped::of_gateway(scoped_versions)),
            Role::NodeProxy => (ClientKind::Proxies, Scoped::of_node_proxy(&node, scoped_versions)),
            Role::NodeAgent => (ClientKind::NodeAgents, Scoped::of_node_agent(&node, scoped_versions)),
        };
        let has_content_versions = run == buckets::CONTENT_RUN;
        let known = if digests.len() == buckets::COUNT && has_content_versions {
            digests
        } else if digests.is_empty() {
            let versions = versions.iter().map(|(key, version)| (key.as_str(), *version));
            buckets::digests(versions.map(|(key, version)| (key, if has_content_versions { version } else { 0 })))
        } else {
            vec![UNKNOWN; buckets::COUNT]
        };
        let needs_zone = is_sidecar || matches!(role, Role::NodeProxy | Role::Gateway);
        let node = (needs_zone && !node.is_empty()).then(|| format!("node/{node}"));
        let scopes = [None, Some(identity.namespace())];
        let of_namespace =
            is_sidecar.then(|| [scopes.map(Telemetry::key), scopes.map(Filters::key), scopes.map(Security::key)]);
        let own = node.into_iter().chain(of_namespace.into_iter().flatten().flatten()).map(|key| (key, None)).collect();
        Self {
            kind,
            scoped,
            further,
            own,
            pod_namespaces,
            downgrade,
            known: Known::Digests(known),
            pass: None,
            partial: false,
        }
    }

    /// Adds resources that the client asks for.
    pub(super) fn subscribe(&mut self, keys: Vec<String>) {
        if self.kind == ClientKind::Proxies {
            self.scoped.subscribe(keys);
        }
    }

    /// Returns true until the client has had everything once.
    pub(super) fn is_initial(&self) -> bool {
        matches!(self.known, Known::Digests(_))
    }

    /// Notices that a snapshot is no longer partial. The client has merged what it got with what it had, so all is sent
    /// again.
    pub(super) fn observe(&mut self, snapshot: &Snapshot) {
        if std::mem::replace(&mut self.partial, snapshot.partial) && !snapshot.partial {
            self.known = Known::Digests(vec![UNKNOWN; buckets::COUNT]);
            self.own.iter_mut().for_each(|(_, version)| *version = None);
            self.scoped.forget_versions();
            self.pod_namespaces.iter_mut().for_each(PodNamespaces::forget_versions);
            self.pass = None;
        }
    }

    /// Returns the next message; `None` if the client has everything.
    pub(super) fn next_part(&mut self, snapshot: &Snapshot) -> Option<Part> {
        let mut part = self.continue_pass(snapshot)?;
        self.further.add_changes(snapshot, &mut part);
        if let Some(downgrade) = &mut self.downgrade {
            downgrade.adapt(snapshot, &mut part);
        }
        Some(part)
    }

    /// Returns the next message of the current pass, or the first one of a new pass.
    fn continue_pass(&mut self, snapshot: &Snapshot) -> Option<Part> {
        let has_version = matches!(&self.known, Known::Versions(known) if known.first == snapshot.version);
        if self.pass.is_none() && has_version && !self.scoped.has_new_subscription() {
            return None;
        }
        let first = self.pass.is_none();
        let new_pass = Pass { versions: Versions { first: snapshot.version, later: vec![] }, next_bucket: 0 };
        let Pass { mut versions, next_bucket } = self.pass.take().unwrap_or(new_pass);
        let mut part = Part { version: versions.first, first, last: true, ..Part::default() };
        if first {
            self.add_own(snapshot, &mut part);
        }
        if next_bucket == 0 && !(self.add_pod_namespaces(snapshot, &mut part) && self.add_scoped(snapshot, &mut part)) {
            self.pass = Some(Pass { versions, next_bucket });
            return Some(Part { last: false, ..part });
        }
        versions.continue_with(next_bucket, snapshot.version);
        for (index, bucket) in snapshot.buckets().iter().enumerate().skip(next_bucket) {
            let changes = self.changes(index, bucket);
            if changes.is_empty() {
                continue;
            }
            if !part.is_empty() && part.bytes + size_of(&changes) > MAX_MESSAGE_BYTES {
                part.last = false;
                self.pass = Some(Pass { versions, next_bucket: index });
                return Some(part);
            }
            part.add(index, changes);
        }
        self.known = Known::Versions(versions);
        Some(part)
    }

    /// Returns what the client lacks of a bucket.
    fn changes(&self, index: usize, bucket: &Bucket) -> Changes {
        match &self.known {
            Known::Versions(known) => bucket.changes_for(known.of(index), self.kind),
            Known::Digests(known) => match known.get(index).copied().unwrap_or(UNKNOWN) {
                known if known == bucket.digest_for(self.kind) => Changes::default(),
                // The client has nothing in this bucket that it could have to remove.
                0 => Changes { complete: false, ..bucket.whole_for(self.kind) },
                _ => bucket.whole_for(self.kind),
            },
        }
    }

    /// Adds what has changed in the namespaces of a node's pods. Returns false if the message is full.
    fn add_pod_namespaces(&mut self, snapshot: &Snapshot, part: &mut Part) -> bool {
        let Some(namespaces) = &mut self.pod_namespaces else { return true };
        for change in namespaces.take_changes(snapshot) {
            match change {
                Change::Upsert(resource) => {
                    part.bytes += resource.json.len();
                    part.upserts.push(resource.to_wire());
                }
                Change::Removal(key) => {
                    part.bytes += key.len();
                    part.removals.push(key);
                }
            }
            if part.bytes > MAX_MESSAGE_BYTES {
                return false;
            }
        }
        true
    }

    /// Adds the scoped resources that have changed. Returns false if the message is full.
    fn add_scoped(&mut self, snapshot: &Snapshot, part: &mut Part) -> bool {
        self.scoped.find_changes(snapshot);
        while let Some(resource) = self.scoped.next_upsert(snapshot) {
            if part.bytes > MAX_MESSAGE_BYTES {
                return false;
            }
            self.scoped.mark_sent(&resource);
            part.bytes += resource.json.len();
            part.upserts.push(resource.to_wire());
        }
        part.removals.extend(self.scoped.take_removals(snapshot));
        true
    }

    /// Adds the resources outside the buckets that have changed.
    fn add_own(&mut self, snapshot: &Snapshot, part: &mut Part) {
        for (key, known) in &mut self.own {
            let resource = snapshot.get(key);
            let version = Some(resource.map_or(0, |resource| resource.version));
            if std::mem::replace(known, version) != version {
                part.removals.extend(resource.is_none().then(|| key.clone()));
                part.upserts.extend(resource.map(|resource| resource.to_wire()));
            }
        }
    }
}

#[cfg(test)]
mod tests;
