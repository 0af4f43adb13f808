//! Sessions between members. A session is one bidirectional stream, opened by either side (docs/architecture/decisions.md, 13). Both
//! sides send requests on it, each with ids of its own.
//!
//! Each member tells the others which clusters it receives from directly. They relay to it the statements of the rest.

mod call;
mod handle;
mod round_trip;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use isthmus_wire::federation::{
    Carrier, Done, LogState, Reachability, SessionFrame, SignedStatement, session_frame::Body,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

pub use self::call::CallError;
pub(crate) use self::handle::{PendingSession, SessionHandle};
use self::round_trip::RoundTrip;

/// A session that has been silent for this long does not count as alive, because a heartbeat arrives every second.
/// Other members then relay the statements of its cluster, before its heartbeat counts as missed and long before the
/// connection is closed.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The number of frames that can wait for a slow session. Statements beyond it are dropped, and the other member
/// fetches them later.
const SEND_QUEUE: usize = 4096;
/// A statement is dropped too if the waiting frames would exceed this many bytes with an extension as large as its own.
/// A full queue of summaries with 1,000 pods would take 600 MB, and heartbeats would wait behind it.
const MAX_QUEUED_EXTENSION_BYTES: usize = 4 << 20;
/// A session with this many waiting frames gets nothing that can wait.
const BUSY_QUEUE: usize = 32;
/// The version of the wire protocol that added [`crate::repair`].
const REPAIR_VERSION: u32 = 3;

type PendingCalls = Arc<Mutex<HashMap<u64, oneshot::Sender<Body>>>>;
/// For each cluster, the peers that receive nothing directly from it.
type RelayTargets = HashMap<String, Vec<String>>;

#[derive(Clone)]
struct Session {
    id: u64,
    /// All queues share the frame of a statement. Copies would take the memory of all statements for each peer.
    outgoing: mpsc::Sender<Arc<SessionFrame>>,
    pending_calls: PendingCalls,
    close: Arc<tokio::sync::Notify>,
    last_received: Arc<Mutex<Instant>>,
    carrier: Carrier,
    /// The highest version of the wire protocol that the other member speaks.
    wire_max: u32,
}

impl Session {
    /// Returns the number of frames that wait to be sent.
    fn queued(&self) -> usize {
        SEND_QUEUE.saturating_sub(self.outgoing.capacity())
    }

    /// Queues a frame. Returns false if the queue is full or the session has ended.
    fn try_send(&self, id: u64, body: Body) -> bool {
        self.outgoing.try_send(frame(id, body)).is_ok()
    }
}

/// Returns a frame for the queues. `id` is that of a call, or else 0.
pub(crate) fn frame(id: u64, body: Body) -> Arc<SessionFrame> {
    Arc::new(SessionFrame { id, body: Some(body) })
}

/// The member of another cluster. There may be several sessions with it, because both sides may dial at once, and the
/// two sides may prefer different ones. What arrives on any of them comes from this member.
#[derive(Default)]
struct Peer {
    sessions: Vec<Session>,
    /// The clusters from which the peer receives directly. `None` until it has sent them.
    reachable: Option<HashSet<String>>,
    /// True if its release has [`crate::exchange`].
    has_exchange: bool,
    round_trip: RoundTrip,
    /// The reachability that the peer was last sent. Opening or closing a session resets it.
    told: Option<Arc<[String]>>,
}

impl Peer {
    /// Returns the session on which something arrived last. The path of another one may be down.
    fn most_recent(&self) -> Option<&Session> {
        self.sessions.iter().max_by_key(|session| (*session.last_received.lock(), session.id))
    }

    /// Sends a frame, unless too much waits already.
    fn send(&self, frame: &Arc<SessionFrame>) {
        let extension_size = if let Some(Body::Delta(statement)) = &frame.body { statement.extension.len() } else { 0 };
        if let Some(session) = self.most_recent()
            && session.queued().saturating_mul(extension_size) <= MAX_QUEUED_EXTENSION_BYTES
        {
            let _ = session.outgoing.try_send(Arc::clone(frame));
        }
    }

    fn is_alive(&self) -> bool {
        self.sessions.iter().any(|session| session.last_received.lock().elapsed() < SILENCE_TIMEOUT)
    }

    fn repairs(&self) -> bool {
        self.sessions.last().is_some_and(|session| session.wire_max >= REPAIR_VERSION)
    }

    fn reaches(&self, cluster: &str) -> bool {
        self.reachable.as_ref().is_none_or(|reachable| reachable.contains(cluster))
    }
}

/// All sessions of a member. Clones share them.
#[derive(Clone)]
pub struct Sessions {
    peers: Arc<Mutex<BTreeMap<String, Peer>>>,
    /// Caches [`Sessions::relay_targets`] until a peer reports its reachability or leaves. `peers` is locked first.
    relay_targets: Arc<Mutex<RelayTargets>>,
    next_id: Arc<AtomicU64>,
    changed: watch::Sender<u64>,
    /// The Raft ids of the learners, while this member leads.
    pub(crate) learners: Arc<Mutex<BTreeSet<u64>>>,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            peers: Arc::default(),
            relay_targets: Arc::default(),
            next_id: Arc::default(),
            changed: watch::Sender::new(0),
            learners: Arc::default(),
        }
    }
}

impl Sessions {
    /// Prepares a session with the member of a cluster. The receiver returns the frames to send.
    pub(crate) fn prepare(&self, cluster: &str) -> (PendingSession, mpsc::Receiver<Arc<SessionFrame>>) {
        let (outgoing, frames) = mpsc::channel(SEND_QUEUE);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (pending_calls, close) = Default::default();
        let last_received = Arc::new(Mutex::new(Instant::now()));
        let session = Session { id, outgoing, pending_calls, close, last_received, carrier: Carrier::Tcp, wire_max: 1 };
        (PendingSession::new(cluster, session, self.clone()), frames)
    }

    /// Returns the clusters that have a session.
    #[must_use]
    pub fn connected_clusters(&self) -> Vec<String> {
        self.peers.lock().keys().cloned().collect()
    }

    /// Returns the clusters from which something arrived recently.
    #[must_use]
    pub fn live_clusters(&self) -> Vec<String> {
        self.peers.lock().iter().filter(|(_, peer)| peer.is_alive()).map(|(cluster, _)| cluster.clone()).collect()
    }

    /// Closes all sessions with the member of a cluster.
    pub(crate) fn close(&self, cluster: &str) {
        for session in self.peers.lock().remove(cluster).unwrap_or_default().sessions {
            session.close.notify_one();
        }
        self.relay_targets.lock().clear();
        self.changed.send_modify(|count| *count += 1);
    }

    /// Returns a counter that grows whenever a session opens or closes.
    #[must_use]
    pub fn watch_changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Returns true if there is a session with the member of a cluster.
    #[must_use]
    pub fn is_connected(&self, cluster: &str) -> bool {
        self.peers.lock().contains_key(cluster)
    }

    /// Returns true if the member of a cluster is connected, and its release has [`crate::exchange`].
    pub(crate) fn has_exchange(&self, cluster: &str) -> bool {
        self.peers.lock().get(cluster).is_some_and(|peer| peer.has_exchange)
    }

    /// Returns true if the member of a cluster is connected, and its release lets others decline a vote or leave.
    pub(crate) fn knows_declining(&self, cluster: &str) -> bool {
        self.peers.lock().get(cluster).is_some_and(|peer| peer.sessions.iter().any(|session| session.wire_max >= 3))
    }

    /// Returns true if the member of a cluster is connected, and its release has [`crate::repair`].
    pub(crate) fn repairs(&self, cluster: &str) -> bool {
        self.peers.lock().get(cluster).is_some_and(Peer::repairs)
    }

    /// Returns true if no connected member depends on the log for the statements that it has missed.
    pub(crate) fn all_repair(&self) -> bool {
        self.peers.lock().values().all(Peer::repairs)
    }

    /// Returns the id of the newest session with each cluster.
    pub(crate) fn newest_sessions(&self) -> BTreeMap<String, u64> {
        let peers = self.peers.lock();
        peers.iter().filter_map(|(cluster, peer)| Some((cluster.clone(), peer.sessions.last()?.id))).collect()
    }

    /// Multiplies a time by the number of connected members. Work at that interval does not grow with the mesh.
    pub(crate) fn per_peer(&self, time: Duration) -> Duration {
        time.saturating_mul(self.peer_count())
    }

    /// Returns the number of connected members.
    pub(crate) fn peer_count(&self) -> u32 {
        u32::try_from(self.peers.lock().len()).unwrap_or(u32::MAX)
    }

    /// Sends a statement once few frames wait for the member of a cluster, unless the session ends before.
    pub(crate) async fn send_when_idle(&self, cluster: &str, statement: SignedStatement) {
        let session = self.peers.lock().get(cluster).and_then(Peer::most_recent).cloned();
        let Some(session) = session else { return };
        // Waiting for room in the channel would take that room from heartbeats.
        while session.queued() >= BUSY_QUEUE && !session.outgoing.is_closed() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        session.try_send(0, Body::Delta(statement));
    }

    /// Returns true if the member of `cluster` receives nothing directly from that of `origin`.
    pub(crate) fn needs_relay(&self, cluster: &str, origin: &str) -> bool {
        cluster != origin && self.peers.lock().get(cluster).is_some_and(|peer| !peer.reaches(origin))
    }

    /// Returns the clusters whose members receive nothing directly from the member of `origin`. Every statement and
    /// heartbeat asks for them, and there usually are none.
    pub(crate) fn relay_targets(&self, origin: &str) -> Vec<String> {
        let peers = self.peers.lock();
        let mut cache = self.relay_targets.lock();
        let targets = cache.entry(origin.to_owned()).or_insert_with(|| {
            let cut_off = peers.iter().filter(|(cluster, peer)| cluster.as_str() != origin && !peer.reaches(origin));
            cut_off.map(|(cluster, _)| cluster.clone()).collect()
        });
        targets.clone()
    }

    /// Returns the time since something arrived from the member of a cluster, if there is a session with it.
    pub(crate) fn silence(&self, cluster: &str) -> Option<Duration> {
        Some(self.peers.lock().get(cluster)?.most_recent()?.last_received.lock().elapsed())
    }

    /// Returns the measured round trip to the member of a cluster, if there is a session with it.
    pub(crate) fn round_trip(&self, cluster: &str) -> Option<Duration> {
        self.peers.lock().get(cluster)?.round_trip.estimate()
    }

    /// Returns what carries the session on which this member sends to that of a cluster.
    pub(crate) fn carrier(&self, cluster: &str) -> Option<Carrier> {
        Some(self.peers.lock().get(cluster)?.most_recent()?.carrier)
    }

    /// Sends a frame to the member of a cluster, if it is connected.
    pub(crate) fn send_to(&self, cluster: &str, body: &Body) {
        if let Some(peer) = self.peers.lock().get(cluster) {
            peer.send(&frame(0, body.clone()));
        }
    }

    /// Sends a statement to every connected member.
    pub(crate) fn broadcast(&self, statement: &SignedStatement) {
        self.send_all(Body::Delta(statement.clone()));
    }

    /// Sends a statement to the connected members whose release has no [`crate::repair`].
    pub(crate) fn send_to_older(&self, statement: &SignedStatement) {
        let frame = frame(0, Body::Delta(statement.clone()));
        self.peers.lock().values().filter(|peer| !peer.repairs()).for_each(|peer| peer.send(&frame));
    }

    /// Sends a new statement, received from `from`, to the members that cannot reach its cluster.
    pub(crate) fn relay(&self, from: &str, statement: &SignedStatement) {
        let mut targets = self.relay_targets(&statement.cluster);
        targets.retain(|cluster| cluster != from);
        if targets.is_empty() {
            return;
        }
        let frame = frame(0, Body::Delta(statement.clone()));
        let peers = self.peers.lock();
        targets.iter().filter_map(|cluster| peers.get(cluster)).for_each(|peer| peer.send(&frame));
    }

    /// Tells the connected members from which clusters this one receives directly, unless they were told this very list.
    /// With `needs_sign_of_life`, every member gets a frame.
    pub(crate) fn send_reachability(&self, clusters: &Arc<[String]>, needs_sign_of_life: bool) {
        for peer in self.peers.lock().values_mut() {
            let Some(session) = peer.most_recent() else { continue };
            let is_told = peer.told.as_ref().is_some_and(|told| Arc::ptr_eq(told, clusters));
            let body = match (is_told, needs_sign_of_life) {
                (true, false) => continue,
                (true, true) if peer.repairs() => Body::Alive(Done {}),
                _ => Body::Reachability(Reachability { clusters: clusters.to_vec(), has_exchange: true }),
            };
            if session.try_send(0, body) {
                peer.told = Some(Arc::clone(clusters));
            }
        }
    }

    /// Tells every connected member the state of this one's log.
    pub(crate) fn send_log_state(&self, state: LogState) {
        self.send_all(Body::Log(state));
    }

    fn send_all(&self, body: Body) {
        let frame = frame(0, body);
        self.peers.lock().values().for_each(|peer| peer.send(&frame));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reachability(clusters: &[&str]) -> SessionFrame {
        let clusters = clusters.iter().map(ToString::to_string).collect();
        SessionFrame { id: 0, body: Some(Body::Reachability(Reachability { clusters, has_exchange: true })) }
    }

    #[test]
    fn a_statement_is_relayed_only_to_peers_that_cannot_reach_its_cluster() {
        let sessions = Sessions::default();
        let mut handles: Vec<_> = ["isolated", "connected", "unknown", "origin", "from"]
            .into_iter()
            .map(|cluster| {
                let (pending, frames) = sessions.prepare(cluster);
                (cluster, pending.open(Carrier::Tcp, 2), frames)
            })
            .collect();
        for (cluster, clusters) in [("isolated", &["local"][..]), ("connected", &["local", "origin"]), ("from", &[])] {
            let (_, handle, _) = handles.iter().find(|(name, ..)| *name == cluster).unwrap();
            assert!(handle.handle_frame(reachability(clusters)).is_none());
        }
        let statement = SignedStatement { cluster: "origin".into(), ..SignedStatement::default() };
        sessions.relay("from", &statement);
        let receivers = handles.iter_mut().filter_map(|(cluster, _, frames)| frames.try_recv().ok().map(|_| *cluster));
        assert_eq!(receivers.collect::<Vec<_>>(), ["isolated"]);
    }

    #[test]
    fn a_statement_waits_for_all_peers_in_one_copy() {
        let sessions = Sessions::default();
        let [(_east, mut to_east), (_west, mut to_west)] = ["east", "west"].map(|cluster| {
            let (pending, frames) = sessions.prepare(cluster);
            (pending.open(Carrier::Tcp, REPAIR_VERSION), frames)
        });
        sessions.broadcast(&SignedStatement::default());
        assert!(Arc::ptr_eq(&to_east.try_recv().unwrap(), &to_west.try_recv().unwrap()));
    }

    #[test]
    fn reachability_is_sent_once_even_if_the_queue_was_full_at_first() {
        let sessions = Sessions::default();
        let (pending, mut frames) = sessions.prepare("slow");
        let _handle = pending.open(Carrier::Tcp, REPAIR_VERSION);
        let clusters: Arc<[String]> = Arc::new(["slow".to_owned()]);
        (0..SEND_QUEUE).for_each(|_| sessions.broadcast(&SignedStatement::default()));
        sessions.send_reachability(&clusters, false);
        while frames.try_recv().is_ok() {}
        for needs_sign_of_life in [false, false, true] {
            sessions.send_reachability(&clusters, needs_sign_of_life);
        }
        assert_eq!(*frames.try_recv().unwrap(), reachability(&["slow"]));
        assert_eq!(frames.try_recv().unwrap().body, Some(Body::Alive(Done {})));
    }

    #[test]
    fn large_extensions_do_not_fill_the_queue_of_a_slow_session() {
        let sessions = Sessions::default();
        let (pending, frames) = sessions.prepare("slow");
        let _handle = pending.open(Carrier::Tcp, 2);
        let extension = vec![0; MAX_QUEUED_EXTENSION_BYTES / 8];
        let large = SignedStatement { extension, ..SignedStatement::default() };
        (0..20).for_each(|_| sessions.broadcast(&large));
        assert_eq!(frames.len(), 9);
        sessions.broadcast(&SignedStatement::default());
        assert_eq!(frames.len(), 10, "a heartbeat still gets through");
    }

    #[test]
    fn reachability_received_on_one_session_applies_to_all_sessions_of_the_peer() {
        let sessions = Sessions::default();
        let open = || {
            let (pending, frames) = sessions.prepare("isolated");
            (pending.open(Carrier::Tcp, 2), frames)
        };
        // Both sides dialled at once, and each sends on the session that it opened.
        let (first, mut first_frames) = open();
        let (second, mut second_frames) = open();
        assert!(first.handle_frame(reachability(&["local"])).is_none());
        let request = SessionFrame { id: 9, body: Some(Body::Propose(vec![])) };
        assert!(second.handle_frame(request).is_some(), "now something arrived on the second session last");
        let statement = SignedStatement { cluster: "origin".into(), ..SignedStatement::default() };
        sessions.relay("from", &statement);
        assert!(second_frames.try_recv().is_ok() && first_frames.try_recv().is_err());
        drop(second);
        sessions.relay("from", &statement);
        assert!(first_frames.try_recv().is_ok(), "the first session is the only one left");
    }

    #[test]
    fn relaying_follows_each_change_of_reachability_at_once() {
        let sessions = Sessions::default();
        let (pending, _frames) = sessions.prepare("west");
        let handle = pending.open(Carrier::Tcp, 2);
        assert!(sessions.relay_targets("origin").is_empty());
        for (reached, targets) in [("local", 1), ("origin", 0), ("local", 1)] {
            assert!(handle.handle_frame(reachability(&[reached])).is_none());
            assert_eq!(sessions.relay_targets("origin").len(), targets);
        }
        drop(handle);
        assert!(sessions.relay_targets("origin").is_empty());
    }
}
