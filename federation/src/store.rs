//! Everything a member knows: the members of the mesh, and the latest statements of each cluster. Both come from the
//! Raft log, and directly from other members.
//!
//! Watchers follow the store. A watcher gets every event once and in order, or a snapshot and every event after it.
//! Revisions count within one run of the process, which the history id identifies.

pub(crate) mod extension;
pub(crate) mod history;

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_types::statement::{Content, GatewayAddresses, TrustBundle, Version, lww_map::Outcome};
use isthmus_wire::{
    federation::{FederationStatus, MemberRecord, SignedStatement, WatchEvent, watch_event::Event},
    signing::MAX_BATCH,
};
use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use self::history::{Frozen, History, Missed};
use crate::state::{ClusterStatements, Hash, State, Update, Verified, verify_ahead, version_of};

/// The property with which a cluster declines a vote.
const VOTER_PROPERTY: &str = "voter.isthmus.dev";

/// The statement key of a cluster's trust bundle.
pub(crate) const BUNDLE_KEY: &str = "bundle";
/// The statement key of a cluster's information.
pub(crate) const CLUSTER_INFO_KEY: &str = "card";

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

/// What a member needs of a cluster's information.
struct Card {
    addresses: PublishedAddresses,
    declines_vote: bool,
}

impl Card {
    fn parse(statement: SignedStatement) -> Option<Self> {
        let Ok(Content::ClusterInfo(info)) = serde_json::from_slice(&statement.content) else { return None };
        Some(Self {
            declines_vote: info.properties.get(VOTER_PROPERTY).is_some_and(|is| is == "false"),
            addresses: PublishedAddresses { version: version_of(&statement), gateways: info.gateways },
        })
    }
}

#[derive(Default)]
struct Inner {
    members: BTreeMap<String, MemberRecord>,
    /// Join entries that are newer than those in this member's log.
    members_ahead: BTreeMap<String, MemberRecord>,
    /// The roots that this member was given when it joined, by Raft id. They may be newer than those of a join entry.
    roots_at_join: BTreeMap<u64, Vec<Vec<u8>>>,
    statements: BTreeMap<String, ClusterStatements>,
    cards: BTreeMap<String, Card>,
    /// The version of each cluster's latest heartbeat. A relayed heartbeat may arrive several times.
    heartbeats: BTreeMap<String, Version>,
    history: History,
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
        Some(member.key_for(statement))
    }

    /// Returns true if this very statement is the latest under its key.
    fn has(&self, statement: &SignedStatement) -> bool {
        self.statements.get(&statement.cluster).is_some_and(|latest| latest.has_exactly(statement))
    }

    /// Returns the statement that is in force under a key.
    fn in_force(&self, cluster: &str, key: &str) -> Option<SignedStatement> {
        self.statements.get(cluster)?.get(key).filter(|latest| !latest.is_deletion)?.decode()
    }

    /// Returns true if `statement` would replace a statement that has an extension, and may have lost its own.
    fn would_lose_extension(&self, statement: &SignedStatement) -> bool {
        self.in_force(&statement.cluster, &statement.key).is_some_and(|known| {
            !known.extension.is_empty()
                && version_of(&known) < version_of(statement)
                && extension::may_be_stripped(statement)
        })
    }

    fn forget_statements(&mut self, cluster: &str) {
        self.statements.remove(cluster);
        self.cards.remove(cluster);
        self.heartbeats.remove(cluster);
    }

    /// Forgets what a key has signed that the member no longer has. Its addresses stay, because they lead to the rest.
    fn forget_ended_keys(&mut self, member: &MemberRecord) {
        if let Some(statements) = self.statements.get_mut(&member.cluster) {
            statements.retain_accepted(member);
        }
        self.heartbeats.remove(&member.cluster);
        if member.second_key().is_none() {
            self.roots_at_join.remove(&member.raft_id);
        }
    }

    /// Stores a verified statement, and tells the watchers.
    fn apply(&mut self, statement: &SignedStatement, update: Update) -> Ingested {
        let SignedStatement { cluster, key, .. } = statement;
        if key == "lease" {
            let last = self.heartbeats.entry(cluster.clone()).or_default();
            if *last >= version_of(statement) {
                return Ingested::Stale;
            }
            *last = version_of(statement);
            self.history.send(Event::Heartbeat(statement.clone()));
            return Ingested::Applied;
        }
        let completes = self.in_force(cluster, key).is_some_and(|known| extension::completes(statement, &known));
        let latest = self.statements.entry(cluster.clone()).or_default();
        let outcome = if completes { latest.complete(statement, update) } else { latest.apply(statement, update) };
        if outcome == Outcome::Stale {
            return Ingested::Stale;
        }
        if key == CLUSTER_INFO_KEY || key == "epoch" {
            match self.in_force(cluster, CLUSTER_INFO_KEY).and_then(Card::parse) {
                Some(card) => self.cards.insert(cluster.clone(), card),
                None => self.cards.remove(cluster),
            };
        }
        self.history.record(Event::Statement(statement.clone()));
        Ingested::Applied
    }
}

/// The members and statements that a member knows. See the [module](self).
#[derive(Default)]
pub struct StatementStore {
    inner: Mutex<Inner>,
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
        if let Some(ahead) = inner.members_ahead.get(&record.cluster).filter(|ahead| !ahead.is_older_than(&record)) {
            let ejected = ahead.ejected || record.ejected && record.installation_key() == ahead.installation_key();
            record = MemberRecord { ejected, ..ahead.clone() };
        }
        record.ejected |= inner.local_ejections.get(&record.cluster).is_some_and(|key| record.is_known_by(key));
        let known = inner.members.get(&record.cluster);
        // A member that catches up finds join entries of earlier installations and with earlier keys in the log.
        if known.is_some_and(|known| *known == record || record.is_older_than(known)) {
            return;
        }
        let reinstalled = known.is_some_and(|old| old.installation_key() != record.installation_key());
        let has_other_keys = known.is_some_and(|old| !old.accepted_keys().eq(record.accepted_keys()));
        if record.ejected || reinstalled {
            inner.forget_statements(&record.cluster);
        } else if has_other_keys {
            inner.forget_ended_keys(&record);
        }
        inner.members.insert(record.cluster.clone(), record.clone());
        inner.history.record(Event::Member(record));
    }

    /// Replaces the join entries that count in place of those in `state`, because they are newer.
    pub fn set_members_ahead(&self, state: &State, records: Vec<MemberRecord>) {
        let mut inner = self.inner.lock();
        let ahead = records.iter().map(|record| (record.cluster.clone(), record.clone())).collect();
        let earlier = std::mem::replace(&mut inner.members_ahead, ahead);
        for (cluster, record) in &earlier {
            let current = inner.members_ahead.get(cluster).or_else(|| state.member(cluster));
            if current.is_none_or(|current| current.is_older_than(record)) {
                // The log has decided against this change. Only a snapshot takes a member away from the watchers.
                inner.members.remove(cluster);
                inner.forget_statements(cluster);
                inner.history.restart();
            }
        }
        drop(inner);
        for record in earlier.keys().filter_map(|cluster| state.member(cluster)).cloned().chain(records) {
            self.update_member(state.mesh(), record);
        }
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
        let extension_check = extension::check(statement, key);
        if extension_check.is_err() {
            checked = Cow::Owned(extension::stripped(statement));
        }
        let Some(update) = Update::verify(&checked, &checked.encode_to_vec(), key) else {
            return (Ingested::Refused, checked);
        };
        if let Err(reason) = extension_check {
            tracing::warn!(
                cluster = statement.cluster,
                key = statement.key,
                %reason,
                "the extension of a statement is dropped, so its pods or import details are unknown here"
            );
            *inner.invalid_extensions.entry(statement.cluster.clone()).or_default() += 1;
        }
        if delivery == Delivery::Lossy && inner.would_lose_extension(&checked) {
            return (Ingested::Deferred, checked);
        }
        (inner.apply(&checked, update), checked)
    }

    /// Returns the statement that is in force under a key.
    #[must_use]
    pub fn statement(&self, cluster: &str, key: &str) -> Option<SignedStatement> {
        self.inner.lock().in_force(cluster, key)
    }

    /// Returns true if the key of a statement has a higher version here.
    pub(crate) fn has_newer(&self, statement: &SignedStatement) -> bool {
        let inner = self.inner.lock();
        let known = inner.statements.get(&statement.cluster).and_then(|latest| latest.version(&statement.key));
        known > Some(version_of(statement))
    }

    /// Returns all statements and deletions of a cluster, in the order of their versions.
    pub(crate) fn by_version(&self, cluster: &str) -> Vec<(Version, Arc<Verified>)> {
        let inner = self.inner.lock();
        let all = inner.statements.get(cluster).into_iter().flat_map(ClusterStatements::all);
        let mut all: Vec<_> = all.map(|(version, statement)| (version, Arc::clone(statement))).collect();
        all.sort_by_key(|(version, _)| *version);
        all
    }

    /// Returns the digest of the federation key and the statements of a member that is not ejected.
    pub(crate) fn digest(&self, cluster: &str) -> Option<u64> {
        let inner = self.inner.lock();
        let member = inner.members.get(cluster).filter(|member| !member.ejected)?;
        let statements = inner.statements.get(cluster).map_or(0, ClusterStatements::digest);
        Some(Hash::of([&member.federation_key]).fingerprint() ^ statements)
    }

    /// Returns the names of the members that are not ejected.
    pub(crate) fn clusters(&self) -> Vec<String> {
        let inner = self.inner.lock();
        inner.members.values().filter(|member| !member.ejected).map(|member| member.cluster.clone()).collect()
    }

    /// Returns how many extensions were dropped as invalid, by the cluster that their statements name.
    #[must_use]
    pub fn invalid_extensions(&self) -> BTreeMap<String, u64> {
        self.inner.lock().invalid_extensions.clone()
    }

    /// Returns the highest version among a cluster's statements.
    #[must_use]
    pub fn highest_version(&self, cluster: &str) -> Version {
        self.inner.lock().statements.get(cluster).map(ClusterStatements::highest_version).unwrap_or_default()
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
        self.inner.lock().cards.get(cluster).map(|card| card.addresses.clone()).unwrap_or_default()
    }

    /// Returns true if a cluster has published that it wants no vote.
    pub(crate) fn declines_vote(&self, cluster: &str) -> bool {
        self.inner.lock().cards.get(cluster).is_some_and(|card| card.declines_vote)
    }

    /// Returns the latest cluster information of each cluster.
    #[must_use]
    pub fn cluster_infos(&self) -> Vec<SignedStatement> {
        self.clusters().iter().filter_map(|cluster| self.statement(cluster, CLUSTER_INFO_KEY)).collect()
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
        let bundle = self.statement(&record.cluster, BUNDLE_KEY);
        let published = bundle.and_then(|bundle| roots_from_bundle(&bundle, record));
        published
            .unwrap_or_else(|| self.inner.lock().roots_at_join.get(&record.raft_id).unwrap_or(&record.roots).clone())
    }

    /// Trusts these roots of a member until its bundle arrives.
    pub(crate) fn set_roots_at_join(&self, raft_id: u64, roots: Vec<Vec<u8>>) {
        self.inner.lock().roots_at_join.insert(raft_id, roots);
    }

    /// Returns the entries of a cluster's latest trust bundle, among which are its revocation lists.
    #[must_use]
    pub fn bundle_entries(&self, cluster: &str) -> Vec<String> {
        let statement = self.statement(cluster, BUNDLE_KEY);
        match statement.and_then(|statement| serde_json::from_slice(&statement.content).ok()) {
            Some(Content::TrustBundle(bundle)) => bundle.roots,
            _ => vec![],
        }
    }

    /// Returns the statements in force. Those of a cluster follow the statement that began its epoch.
    #[must_use]
    pub fn statements(&self) -> Vec<SignedStatement> {
        let inner = self.inner.lock();
        let all = inner.statements.values().flat_map(ClusterStatements::all);
        all.filter(|(_, statement)| !statement.is_deletion).filter_map(|(_, statement)| statement.decode()).collect()
    }

    /// Returns the latest revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.inner.lock().history.revision()
    }

    /// Sends the status of the federation to every watcher, if it has changed.
    pub fn send_status(&self, status: FederationStatus) {
        self.inner.lock().history.set_status(status);
    }

    /// Returns the events after `revision`, or a snapshot if the history does not reach back that far, and a receiver
    /// of all later events.
    pub fn watch(&self, revision: u64, history: &str) -> (Vec<WatchEvent>, broadcast::Receiver<WatchEvent>) {
        let (missed, receiver) = self.subscribe(revision, history);
        (missed.whole(), receiver)
    }

    /// Does what [`StatementStore::watch`] does, without decoding the statements of a snapshot yet.
    pub(crate) fn subscribe(&self, revision: u64, history: &str) -> (Missed, broadcast::Receiver<WatchEvent>) {
        let inner = self.inner.lock();
        let missed = match inner.history.since(revision, history) {
            Some(events) => Missed::Events(events),
            None => Missed::Snapshot(Frozen::new(&inner.history, &inner.members, &inner.statements)),
        };
        (missed, inner.history.subscribe())
    }

    /// Sends the status to the watchers once more, because one of them has not got it yet.
    pub(crate) fn repeat_status(&self) {
        self.inner.lock().history.repeat_status();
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
