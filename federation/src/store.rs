//! Everything a member knows: the members of the mesh, and the latest statements of each cluster. Both come from the
//! Raft log, and directly from other members.
//!
//! Watchers follow the store. A watcher gets every event once and in order, or a snapshot and every event after it.
//! Revisions count within one run of the process, which the history id identifies.

pub(crate) mod extension;

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_types::statement::{
    Content, GatewayAddresses, TrustBundle, Version,
    lww_map::{LwwMap, Outcome, Write},
};
use isthmus_wire::{
    federation::{FederationStatus, MemberRecord, SignedStatement, Snapshot, WatchEvent, watch_event::Event},
    signing::MAX_BATCH,
};
use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::state::{State, verified_write, verify_ahead, version_of};

/// The property with which a cluster declines a vote.
const VOTER_PROPERTY: &str = "voter.isthmus.dev";
/// The bytes of events that a watcher may have missed and still continue. An event that is larger by itself empties the
/// history, and a watcher that has missed it gets a snapshot.
const MAX_HISTORY_BYTES: usize = 512 << 10;
/// The number of events that can wait for a slow watcher. If there are more, it gets a new snapshot.
const WATCHER_QUEUE: usize = 4096;

/// The statement key of a cluster's trust bundle.
pub(crate) const BUNDLE_KEY: &str = "bundle";
/// The statement key of a cluster's information.
const CLUSTER_INFO_KEY: &str = "card";

/// The addresses that a cluster has published for its gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedAddresses {
    /// The version of the statement.
    pub version: Version,
    /// The addresses.
    pub gateways: GatewayAddresses,
}

/// Returns the roots in a trust bundle, if it is for the cluster's own trust domain.
fn roots_from_bundle(statement: &SignedStatement, record: &MemberRecord) -> Option<Vec<Vec<u8>>> {
    let Ok(Content::TrustBundle(TrustBundle { trust_domain, roots })) = serde_json::from_slice(&statement.content)
    else {
        return None;
    };
    let roots: Vec<_> = roots.iter().filter_map(|root| STANDARD.decode(root).ok()).collect();
    (trust_domain.as_str() == record.trust_domain && !roots.is_empty()).then_some(roots)
}

struct Inner {
    revision: u64,
    members: BTreeMap<String, MemberRecord>,
    statements: BTreeMap<String, LwwMap<SignedStatement>>,
    epoch_statements: BTreeMap<String, SignedStatement>,
    /// The version of each cluster's latest heartbeat. A relayed heartbeat may arrive several times.
    heartbeats: BTreeMap<String, Version>,
    history: VecDeque<WatchEvent>,
    history_bytes: usize,
    mesh: String,
    /// Clusters that were ejected here and are not ejected in the log yet, each with its federation key.
    local_ejections: BTreeMap<String, Vec<u8>>,
    /// The number of extensions that were dropped as invalid, by the cluster that their statements name.
    invalid_extensions: BTreeMap<String, u64>,
}

impl Inner {
    /// Returns the federation key that must have signed a statement, if it is of a member of this mesh.
    fn key_of_signer(&self, statement: &SignedStatement) -> Option<&[u8]> {
        let member =
            self.members.get(&statement.cluster).filter(|member| !member.ejected && statement.mesh == self.mesh)?;
        Some(&member.federation_key)
    }

    /// Returns true if this very statement is in force.
    fn has(&self, statement: &SignedStatement) -> bool {
        self.in_force(statement) == Some(statement)
    }

    /// Returns the statement that is in force under the cluster and key of `statement`.
    fn in_force(&self, statement: &SignedStatement) -> Option<&SignedStatement> {
        self.statements.get(&statement.cluster)?.get(&statement.key)
    }

    /// Returns true if `statement` would replace a statement that has an extension, and may have lost its own.
    fn would_lose_extension(&self, statement: &SignedStatement) -> bool {
        self.in_force(statement).is_some_and(|known| {
            !known.extension.is_empty()
                && version_of(known) < version_of(statement)
                && extension::may_be_stripped(statement)
        })
    }

    fn statements(&self) -> Vec<SignedStatement> {
        let epochs = self.epoch_statements.values().cloned();
        let latest =
            self.statements.values().flat_map(|latest| latest.iter().map(|(_, _, statement)| statement.clone()));
        epochs.chain(latest).collect()
    }
}

/// The members and statements that a member knows. See the [module](self).
pub struct StatementStore {
    history_id: String,
    inner: Mutex<Inner>,
    events: broadcast::Sender<WatchEvent>,
}

/// The result of [`StatementStore::ingest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ingested {
    /// The statement was new, or brought the extension that the known statement of its version lacked.
    Applied,
    /// This or a newer statement was known already.
    Stale,
    /// The statement is not signed by the cluster that it names, or that cluster is not a member.
    Refused,
    /// The statement is new, but its relay may have dropped its extension. The log brings the whole statement.
    Deferred,
}

/// What the path of a statement may have done to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It comes from its own cluster, from the log, or through a member that keeps extensions.
    Whole,
    /// A member of wire version 1 has relayed it. Such a member drops extensions.
    Lossy,
}

impl Default for StatementStore {
    fn default() -> Self {
        let (members, statements, epoch_statements, heartbeats, history, local_ejections) = Default::default();
        let inner = Inner {
            revision: 0,
            members,
            statements,
            epoch_statements,
            heartbeats,
            history,
            history_bytes: 0,
            mesh: String::new(),
            local_ejections,
            invalid_extensions: BTreeMap::new(),
        };
        Self {
            history_id: format!("{:016x}", fastrand::u64(..)),
            inner: Mutex::new(inner),
            events: broadcast::channel(WATCHER_QUEUE).0,
        }
    }
}

impl StatementStore {
    /// Adds everything in the replicated state, at the start and after a Raft snapshot was installed. Newer statements
    /// that came directly from other members stay.
    pub fn load_state(&self, state: &State) {
        state.members().for_each(|record| self.update_member(state.mesh(), record.clone()));
        let mut rest = state.all_statements().peekable();
        while rest.peek().is_some() {
            let batch: Vec<_> = rest.by_ref().take(MAX_BATCH).collect();
            self.verify_ahead(batch.iter());
            for statement in &batch {
                self.ingest(statement);
            }
        }
    }

    /// Applies a join entry: its member joined, changed or was ejected.
    pub fn update_member(&self, mesh: &str, mut record: MemberRecord) {
        let mut inner = self.inner.lock();
        inner.mesh = mesh.to_owned();
        record.ejected |= inner.local_ejections.get(&record.cluster) == Some(&record.federation_key);
        let known = inner.members.get(&record.cluster);
        // A member that catches up finds join entries of earlier installations in the log. Raft ids only grow.
        if known.is_some_and(|known| *known == record || known.raft_id > record.raft_id) {
            return;
        }
        let reinstalled = known.is_some_and(|old| old.federation_key != record.federation_key);
        if record.ejected || reinstalled {
            inner.statements.remove(&record.cluster);
            inner.epoch_statements.remove(&record.cluster);
            inner.heartbeats.remove(&record.cluster);
        }
        inner.members.insert(record.cluster.clone(), record.clone());
        self.record_event(&mut inner, Event::Member(record));
    }

    /// Treats a cluster with this federation key as ejected, before the log does. Without a key, ends that.
    pub fn set_local_ejection(&self, cluster: &str, key: Option<Vec<u8>>) {
        let known = {
            let mut inner = self.inner.lock();
            let was_ejected = match key {
                Some(key) => inner.local_ejections.insert(cluster.to_owned(), key).is_some(),
                None => inner.local_ejections.remove(cluster).is_some(),
            };
            let known = inner.members.get(cluster).cloned();
            known.map(|known| (inner.mesh.clone(), MemberRecord { ejected: known.ejected && !was_ejected, ..known }))
        };
        if let Some((mesh, known)) = known {
            self.update_member(&mesh, known);
        }
    }

    /// Verifies statements that arrived together, so that [`StatementStore::ingest`] costs less for each of them.
    pub fn verify_ahead<'a>(&self, statements: impl Iterator<Item = &'a SignedStatement>) {
        let inner = self.inner.lock();
        let new = statements.filter(|statement| !inner.has(statement));
        let keyed: Vec<_> =
            new.filter_map(|statement| Some((statement, inner.key_of_signer(statement)?.to_vec()))).collect();
        drop(inner);
        verify_ahead(keyed.iter().map(|(statement, key)| (*statement, key.as_slice())));
    }

    /// Adds a statement after verifying the signature of its cluster. It does not matter who delivered it. An invalid
    /// extension is dropped, and the rest of the statement counts.
    pub fn ingest(&self, statement: &SignedStatement) -> Ingested {
        self.receive(statement, Delivery::Whole).0
    }

    /// Does what [`StatementStore::ingest`] does. Also returns the statement as it may be sent on: without an invalid
    /// extension.
    pub fn receive<'a>(
        &self,
        statement: &'a SignedStatement,
        delivery: Delivery,
    ) -> (Ingested, Cow<'a, SignedStatement>) {
        let mut inner = self.inner.lock();
        let mut checked = Cow::Borrowed(statement);
        let Some(key) = inner.key_of_signer(statement) else { return (Ingested::Refused, checked) };
        // Most statements arrive twice, directly and by the log. They are verified once.
        if inner.has(statement) {
            return (Ingested::Stale, checked);
        }
        let Some(write) = verified_write(statement, key) else { return (Ingested::Refused, checked) };
        if let Err(reason) = extension::check(statement, key) {
            tracing::warn!(
                cluster = statement.cluster,
                key = statement.key,
                %reason,
                "the extension of a statement is dropped, so its pods or import details are unknown here"
            );
            *inner.invalid_extensions.entry(statement.cluster.clone()).or_default() += 1;
            checked = Cow::Owned(extension::stripped(statement));
        }
        if delivery == Delivery::Lossy && inner.would_lose_extension(&checked) {
            return (Ingested::Deferred, checked);
        }
        (self.apply(&mut inner, &checked, write), checked)
    }

    /// Stores a verified statement that does `write`, and tells the watchers.
    fn apply(&self, inner: &mut Inner, statement: &SignedStatement, write: Write<()>) -> Ingested {
        if statement.key == "lease" {
            let last = inner.heartbeats.entry(statement.cluster.clone()).or_default();
            if *last >= version_of(statement) {
                return Ingested::Stale;
            }
            *last = version_of(statement);
            self.send(inner, Event::Heartbeat(statement.clone()));
            return Ingested::Applied;
        }
        let starts_epoch = matches!(write, Write::Epoch(_));
        let write = match write {
            Write::Value(()) => Write::Value(statement.clone()),
            Write::Delete => Write::Delete,
            Write::Epoch(keys) => Write::Epoch(keys),
        };
        let latest = inner.statements.entry(statement.cluster.clone()).or_default();
        let outcome = match write {
            Write::Value(whole) if latest.get(&whole.key).is_some_and(|known| extension::completes(&whole, known)) => {
                latest.complete(&statement.key, version_of(statement), whole)
            }
            write => latest.write(&statement.key, version_of(statement), write),
        };
        if outcome == Outcome::Stale {
            return Ingested::Stale;
        }
        if starts_epoch {
            inner.epoch_statements.insert(statement.cluster.clone(), statement.clone());
        }
        self.record_event(inner, Event::Statement(statement.clone()));
        Ingested::Applied
    }

    /// Returns how many extensions were dropped as invalid, by the cluster that their statements name.
    #[must_use]
    pub fn invalid_extensions(&self) -> BTreeMap<String, u64> {
        self.inner.lock().invalid_extensions.clone()
    }

    /// Returns the highest version among a cluster's statements.
    #[must_use]
    pub fn highest_version(&self, cluster: &str) -> Version {
        self.inner.lock().statements.get(cluster).map(LwwMap::highest_version).unwrap_or_default()
    }

    /// Returns all members, including ejected ones.
    #[must_use]
    pub fn members(&self) -> Vec<MemberRecord> {
        self.inner.lock().members.values().cloned().collect()
    }

    /// Returns the federation key of a member that is not ejected.
    #[must_use]
    pub fn federation_key(&self, cluster: &str) -> Option<Vec<u8>> {
        self.inner
            .lock()
            .members
            .get(cluster)
            .filter(|member| !member.ejected)
            .map(|member| member.federation_key.clone())
    }

    /// Returns the addresses of a cluster's gateways, through which its member is reached. They come from its latest
    /// cluster information, and are empty without one.
    #[must_use]
    pub fn gateway_addresses(&self, cluster: &str) -> PublishedAddresses {
        let inner = self.inner.lock();
        let statement = inner.statements.get(cluster).and_then(|latest| latest.get(CLUSTER_INFO_KEY));
        let Some(statement) = statement else { return PublishedAddresses::default() };
        match serde_json::from_slice(&statement.content) {
            Ok(Content::ClusterInfo(info)) => {
                PublishedAddresses { version: version_of(statement), gateways: info.gateways }
            }
            _ => PublishedAddresses::default(),
        }
    }

    /// Returns true if a cluster has published that it wants no vote.
    pub(crate) fn declines_vote(&self, cluster: &str) -> bool {
        let inner = self.inner.lock();
        let statement = inner.statements.get(cluster).and_then(|latest| latest.get(CLUSTER_INFO_KEY));
        match statement.map(|statement| serde_json::from_slice(&statement.content)) {
            Some(Ok(Content::ClusterInfo(info))) => info.properties.get(VOTER_PROPERTY).is_some_and(|is| is == "false"),
            _ => false,
        }
    }

    /// Returns the latest cluster information of each cluster.
    #[must_use]
    pub fn cluster_infos(&self) -> Vec<SignedStatement> {
        self.inner.lock().statements.values().filter_map(|latest| latest.get(CLUSTER_INFO_KEY).cloned()).collect()
    }

    /// Returns the join entry of a member that is not ejected.
    #[must_use]
    pub fn member(&self, cluster: &str) -> Option<MemberRecord> {
        self.inner.lock().members.get(cluster).filter(|member| !member.ejected).cloned()
    }

    /// Returns the root certificates of a member's trust domain, in DER. They come from its latest trust bundle, or
    /// else from its join entry.
    #[must_use]
    pub fn roots(&self, record: &MemberRecord) -> Vec<Vec<u8>> {
        let inner = self.inner.lock();
        let bundle = inner.statements.get(&record.cluster).and_then(|latest| latest.get(BUNDLE_KEY));
        bundle.and_then(|bundle| roots_from_bundle(bundle, record)).unwrap_or_else(|| record.roots.clone())
    }

    /// Returns the entries of a cluster's latest trust bundle, among which are its revocation lists.
    #[must_use]
    pub fn bundle_entries(&self, cluster: &str) -> Vec<String> {
        let inner = self.inner.lock();
        let statement = inner.statements.get(cluster).and_then(|latest| latest.get(BUNDLE_KEY));
        match statement.and_then(|statement| serde_json::from_slice(&statement.content).ok()) {
            Some(Content::TrustBundle(bundle)) => bundle.roots,
            _ => vec![],
        }
    }

    /// Returns the statements in force, after those that began the epochs.
    #[must_use]
    pub fn statements(&self) -> Vec<SignedStatement> {
        self.inner.lock().statements()
    }

    /// Returns the latest revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.inner.lock().revision
    }

    /// Sends the status of the federation to every watcher.
    pub fn send_status(&self, status: FederationStatus) {
        let inner = self.inner.lock();
        self.send(&inner, Event::Status(status));
    }

    /// Returns the events after `revision`, or a snapshot if the history does not reach back that far, and a receiver
    /// of all later events.
    pub fn watch(&self, revision: u64, history: &str) -> (Vec<WatchEvent>, broadcast::Receiver<WatchEvent>) {
        let inner = self.inner.lock();
        let receiver = self.events.subscribe();
        let oldest = inner.history.front().map_or(inner.revision + 1, |event| event.revision);
        let resumable =
            history == self.history_id && revision + 1 >= oldest && revision <= inner.revision && revision > 0;
        if resumable {
            return (inner.history.iter().filter(|event| event.revision > revision).cloned().collect(), receiver);
        }
        let snapshot = Snapshot { statements: inner.statements(), members: inner.members.values().cloned().collect() };
        (vec![self.watch_event(&inner, Event::Snapshot(snapshot))], receiver)
    }

    fn watch_event(&self, inner: &Inner, event: Event) -> WatchEvent {
        WatchEvent { revision: inner.revision, history: self.history_id.clone(), event: Some(event) }
    }

    fn send(&self, inner: &Inner, event: Event) {
        let _ = self.events.send(self.watch_event(inner, event));
    }

    fn record_event(&self, inner: &mut Inner, event: Event) {
        inner.revision += 1;
        let event = self.watch_event(inner, event);
        inner.history.push_back(event.clone());
        inner.history_bytes += event.encoded_len();
        while inner.history_bytes > MAX_HISTORY_BYTES
            && let Some(oldest) = inner.history.pop_front()
        {
            inner.history_bytes -= oldest.encoded_len();
        }
        let _ = self.events.send(event);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_types::statement::ClusterInfo;
    use isthmus_wire::signing::FederationKey;

    use super::*;

    #[test]
    fn gateway_addresses_come_from_the_latest_cluster_info() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let record = MemberRecord { cluster: "west".into(), federation_key: key.public(), ..MemberRecord::default() };
        let store = StatementStore::default();
        store.update_member("mesh", record);
        assert!(store.gateway_addresses("west").gateways.tcp.is_empty());
        let publish = |number: u64, udp: &str, tcp: &str| {
            let gateways = GatewayAddresses { udp: vec![udp.into()], tcp: vec![tcp.into()] };
            let content = Content::ClusterInfo(ClusterInfo { gateways, ..ClusterInfo::default() });
            store.ingest(&signed(&key, "west", &content, number))
        };
        assert_eq!(publish(1, "u.example:1", "t.example:1"), Ingested::Applied);
        assert_eq!(store.gateway_addresses("west").gateways.tcp, ["t.example:1"]);
        assert_eq!(publish(2, "u.example:1", "t.example:2"), Ingested::Applied);
        assert_eq!(store.gateway_addresses("west").gateways.tcp, ["t.example:2"]);
    }

    fn signed(key: &FederationKey, cluster: &str, content: &Content, number: u64) -> SignedStatement {
        let mut statement = SignedStatement {
            mesh: "mesh".into(),
            cluster: cluster.into(),
            key: content.key(),
            epoch: 1,
            number,
            content: serde_json::to_vec(content).unwrap(),
            ..SignedStatement::default()
        };
        key.sign(&mut statement);
        statement
    }

    #[test]
    fn roots_come_from_the_latest_trust_bundle_or_else_from_the_join_entry() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let record = MemberRecord {
            cluster: "east".into(),
            federation_key: key.public(),
            trust_domain: "east.mesh".into(),
            roots: vec![b"entered".to_vec()],
            raft_id: 1,
            ..MemberRecord::default()
        };
        let store = StatementStore::default();
        store.update_member("mesh", record.clone());
        let publish = |domain: &str, number: u64, root: &[u8]| {
            let trust_domain = domain.parse().unwrap();
            let roots = vec![STANDARD.encode(root)];
            let content = Content::TrustBundle(TrustBundle { trust_domain, roots });
            store.ingest(&signed(&key, "east", &content, number))
        };
        assert_eq!(store.roots(&record), [b"entered"]);
        assert_eq!(publish("east.mesh", 1, b"first"), Ingested::Applied);
        assert_eq!(publish("east.mesh", 2, b"second"), Ingested::Applied);
        assert_eq!(store.roots(&record), [b"second"]);
        // A bundle for the trust domain of another cluster has a valid signature, and is not used.
        assert_eq!(publish("west.mesh", 3, b"third"), Ingested::Applied);
        assert_eq!(store.roots(&record), [b"entered"]);
    }
}
