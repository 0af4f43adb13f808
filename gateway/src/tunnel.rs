//! A tunnel: one connection between two gateways, with a control stream and then one stream for each inner connection.
//! Both gateways open streams on it, whichever of them dialled it.

pub mod datagrams;
mod drain;
pub mod outbox;
pub mod traffic;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use isthmus_core::name::{ClusterName, TrustDomain};
use isthmus_runtime::wall_clock::micros;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch};

use self::{
    datagrams::Datagrams,
    drain::DrainState,
    outbox::Outbox,
    traffic::{Alarm, Traffic},
};
use crate::{
    flow::{budget::Budget, credits::Credits},
    probes::ProbeTracker,
    transport::{Transport, connection::Connection},
};

/// A tunnel counts as free of loss again after this time without noticeable loss.
const LOSS_MEMORY: Duration = Duration::from_secs(30);
/// No stream is without an answer.
const NOT_SUSPECTED: u64 = u64::MAX;

/// The identity and direction of a tunnel.
#[derive(Clone, Debug)]
pub struct TunnelInfo {
    /// `<cluster>/<gateway address>/<index>`, with `/tcp` after the address for TCP, and `via-<cluster>` in its place in
    /// transit. If the peer dialled the tunnel, it has the peer's first address and ends with `/in`.
    pub id: String,
    /// The remote cluster.
    pub cluster: ClusterName,
    /// The trust domain that the certificate of the peer proved.
    pub trust_domain: TrustDomain,
    /// True if this gateway dialled the tunnel, false if the peer did.
    pub dialled: bool,
    /// What carries it.
    pub transport: Transport,
    /// In transit, the tunnel to the third cluster on whose stream it runs.
    pub carrier: Option<Arc<Tunnel>>,
}

impl TunnelInfo {
    /// Returns `out` if this gateway dialled the tunnel, else `in`.
    #[must_use]
    pub fn direction(&self) -> &'static str {
        if self.dialled { "out" } else { "in" }
    }

    /// Returns the cluster that gives transit.
    #[must_use]
    pub fn via(&self) -> Option<&ClusterName> {
        self.carrier.as_ref().map(|carrier| &carrier.info.cluster)
    }
}

/// The remote gateway, as its hello describes it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// The highest protocol version that both gateways speak.
    pub version: u32,
    /// The number that it drew at its start. Gateways of version 1 have none.
    pub process: Option<u64>,
    /// True if it follows the hash table that the header of a stream names.
    pub has_hash_tables: bool,
}

impl Peer {
    /// Returns true if the peer speaks version 1 only: it has no credits, no other transport than QUIC, and closes a
    /// tunnel after 3 s of silence.
    #[must_use]
    pub fn is_version_1(&self) -> bool {
        self.version < 2
    }
}

/// One tunnel.
#[derive(Debug)]
pub struct Tunnel {
    /// Its identity and direction.
    pub info: TunnelInfo,
    /// The remote gateway.
    pub peer: Peer,
    /// The connection.
    pub connection: Connection,
    /// The worker that drives the connection. Its streams cost least there.
    pub worker: Handle,
    /// The bytes of its streams.
    pub traffic: Traffic,
    /// The credit that the peer has granted to its streams.
    pub credits: Credits,
    /// The QUIC datagrams of its UDP flows.
    pub datagrams: Datagrams,
    /// The memory that its streams share with all others.
    pub budget: Arc<Budget>,
    /// What its control stream has to send.
    pub outbox: Outbox,
    /// The clusters to which the peer offers transit.
    pub transit_offer: Mutex<BTreeSet<ClusterName>>,
    /// Its probes and their answers.
    pub(crate) probes: Mutex<ProbeTracker>,
    /// True if this gateway has more to send than the tunnel carries.
    pub(crate) is_congested: AtomicBool,
    /// True if the peer has more to send than the tunnel carries.
    pub(crate) is_peer_congested: AtomicBool,
    /// When packets of this gateway were last lost at a noticeable rate.
    lossy_at: Mutex<Option<Instant>>,
    /// True if the peer has said that it has lost no packets lately.
    pub(crate) is_peer_loss_free: AtomicBool,
    /// True if new streams use another transport than this one.
    pub(crate) is_superseded: AtomicBool,
    /// True while the tunnel has been silent for so long that another one should be dialled.
    pub(crate) needs_replacement: watch::Sender<bool>,
    /// When this gateway gave up the tunnel. It is closed after its last stream.
    retired_at: Mutex<Option<Instant>>,
    rtt_us: AtomicU64,
    opened: AtomicUsize,
    accepted: AtomicUsize,
    stalled: AtomicUsize,
    carried: AtomicUsize,
    drain_state: watch::Sender<DrainState>,
    /// The number of answers when a stream got none, or [`NOT_SUSPECTED`].
    answers_when_suspected: AtomicU64,
}

/// Counts a stream on its tunnel until it is dropped.
#[derive(Debug)]
pub struct StreamGuard {
    tunnel: Arc<Tunnel>,
    counter: fn(&Tunnel) -> &AtomicUsize,
}

impl Tunnel {
    /// Creates a tunnel of the current worker, whose hellos were exchanged at `now`.
    #[must_use]
    pub fn new(
        info: TunnelInfo,
        peer: Peer,
        connection: Connection,
        budget: Arc<Budget>,
        alarm: Arc<Alarm>,
        now: Instant,
    ) -> Self {
        Self {
            lossy_at: Mutex::default(),
            // A peer of version 1 never tells.
            is_peer_loss_free: AtomicBool::new(!peer.is_version_1()),
            credits: Credits::new(info.dialled),
            datagrams: Datagrams::default(),
            rtt_us: AtomicU64::new(0),
            info,
            peer,
            connection,
            worker: Handle::current(),
            traffic: Traffic::new(alarm),
            budget,
            outbox: Outbox::default(),
            transit_offer: Mutex::default(),
            probes: Mutex::new(ProbeTracker::new(now)),
            is_congested: AtomicBool::new(false),
            is_peer_congested: AtomicBool::new(false),
            is_superseded: AtomicBool::new(false),
            needs_replacement: watch::Sender::new(false),
            retired_at: Mutex::default(),
            opened: AtomicUsize::new(0),
            accepted: AtomicUsize::new(0),
            stalled: AtomicUsize::new(0),
            carried: AtomicUsize::new(0),
            drain_state: watch::Sender::new(DrainState::Active),
            answers_when_suspected: AtomicU64::new(NOT_SUSPECTED),
        }
    }

    /// Records the answer to a probe.
    pub fn on_probe_answer(&self, sequence: u64, now: Instant) {
        let mut probes = self.probes.lock();
        probes.on_answer(sequence, now);
        if let Some(rtt) = probes.median_rtt() {
            self.set_rtt(rtt);
        }
    }

    /// Sets the round trip.
    pub fn set_rtt(&self, rtt: Duration) {
        self.rtt_us.store(micros(rtt), Ordering::Relaxed);
    }

    /// Returns the median round trip of the last probes, or that of the handshake before the first answer.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        Duration::from_micros(self.rtt_us())
    }

    /// Returns [`Tunnel::rtt`] in microseconds.
    #[must_use]
    pub fn rtt_us(&self) -> u64 {
        self.rtt_us.load(Ordering::Relaxed)
    }

    /// Records that packets of this gateway are being lost at a noticeable rate.
    pub fn on_loss(&self, now: Instant) {
        *self.lossy_at.lock() = Some(now);
    }

    /// Returns true if no packets of this gateway were lost lately.
    #[must_use]
    pub fn is_loss_free(&self, now: Instant) -> bool {
        self.lossy_at.lock().is_none_or(|at| now.saturating_duration_since(at) >= LOSS_MEMORY)
    }

    /// Returns a number that grows with every sign that the peer gets what is sent.
    #[must_use]
    pub fn answers(&self) -> u64 {
        self.connection.stats().answers
    }

    /// Marks the tunnel suspect, because a stream got no answer and nothing else did either. Other tunnels are preferred
    /// until an answer arrives.
    pub fn mark_suspect(&self) {
        self.answers_when_suspected.store(self.answers(), Ordering::Relaxed);
    }

    /// Returns true if no answer has arrived since [`Tunnel::mark_suspect`].
    #[must_use]
    pub fn is_marked_suspect(&self) -> bool {
        let then = self.answers_when_suspected.load(Ordering::Relaxed);
        then != NOT_SUSPECTED && then == self.answers()
    }

    /// Returns the number of open streams.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.opened() + self.accepted_streams()
    }

    /// Returns the number of open streams that this gateway opened.
    #[must_use]
    pub fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Returns the number of open streams that the peer opened.
    #[must_use]
    pub fn accepted_streams(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Returns the number of streams whose local reader has taken nothing for a while.
    #[must_use]
    pub fn stalled_streams(&self) -> usize {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Counts a stream that this gateway opens, until the guard is dropped.
    pub fn count_opened(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.opened)
    }

    /// Counts a stream that the peer opened, until the guard is dropped.
    pub fn count_accepted(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.accepted)
    }

    /// Counts a stream as stalled, until the guard is dropped.
    pub fn count_stalled(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.stalled)
    }

    /// Counts a tunnel in transit that runs on this one and ends here, until the guard is dropped.
    pub fn count_carried(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.carried)
    }

    /// Returns true if streams of this gateway run on the tunnel, directly or in transit.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.opened() > 0 || self.carried.load(Ordering::Relaxed) > 0
    }
}

impl StreamGuard {
    fn new(tunnel: &Arc<Tunnel>, counter: fn(&Tunnel) -> &AtomicUsize) -> Self {
        counter(tunnel).fetch_add(1, Ordering::Relaxed);
        Self { tunnel: tunnel.clone(), counter }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        (self.counter)(&self.tunnel).fetch_sub(1, Ordering::Relaxed);
    }
}
