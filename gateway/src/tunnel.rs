//! A tunnel: one connection between two gateways, with a control stream and then one stream for each inner connection.
//! Both gateways open streams on it, whichever of them dialled it.

pub mod datagrams;
mod drain;
pub mod outbox;
mod quality;
pub mod row;
mod stream_counts;
mod succession;
pub mod traffic;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use isthmus_mesh::name::{ClusterName, TrustDomain};
use isthmus_wire::tunnel::Lanes;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch};

use self::{
    datagrams::Datagrams,
    drain::DrainState,
    outbox::Outbox,
    quality::NOT_SUSPECTED,
    succession::Succession,
    traffic::{Alarm, Traffic},
};
pub use self::{row::Row, stream_counts::StreamGuard};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::tunnel::{TRANSPORT, TUNNELS_PER_GATEWAY, close_code, quic};
use crate::{
    flow::{budget::Budget, credits::Credits},
    probes::ProbeTracker,
    transport::{Transport, connection::Connection},
};

/// The longest name of a zone, which is the value of a label.
pub(crate) const MAX_ZONE_LENGTH: usize = 63;
/// A tunnel with this many streams is close to its own limit, whatever room its peer has.
const MAX_PREFERRED_STREAMS: usize = 7_000;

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
    /// True if it is a TCP connection for which the kernel has refused BBR.
    pub lacks_bbr: bool,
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
    /// Its zone; empty if that is not known.
    pub zone: String,
    /// The highest protocol version that both gateways speak.
    pub version: u32,
    /// The number that it drew at its start. Gateways of version 1 have none.
    pub process: Option<u64>,
    /// True if it follows the hash table that the header of a stream names.
    pub has_hash_tables: bool,
    /// The index of its worker that has this tunnel.
    pub worker: u32,
    /// The number of its workers; 0 if it does not tell.
    pub workers: u32,
    /// What this gateway's configuration says of lanes, if the peer has them turned on too.
    pub lanes: Lanes,
    /// True if the tunnel is a TCP connection for which the peer's kernel has refused BBR.
    pub lacks_bbr: bool,
    /// The number by which both gateways know this tunnel.
    pub tunnel_number: u64,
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
    /// True unless the peer has said that it is busy or full.
    pub(crate) has_peer_room: AtomicBool,
    /// True while its worker is short of CPU time: in this gateway, and in the peer.
    pub(crate) is_worker_busy: AtomicBool,
    pub(crate) is_peer_worker_busy: AtomicBool,
    /// True if new streams use another transport than this one.
    pub(crate) is_superseded: AtomicBool,
    /// True while the tunnel has been silent for so long that another one should be dialled.
    pub(crate) needs_replacement: watch::Sender<bool>,
    /// What its gateways have told each other about leaving.
    pub(crate) succession: Succession,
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

impl Tunnel {
    /// Returns true if the peer is in this zone, and has room for the streams of that zone.
    #[must_use]
    pub fn is_preferred_for(&self, zone: &str) -> bool {
        !zone.is_empty()
            && self.peer.zone == zone
            && self.has_peer_room.load(Ordering::Relaxed)
            && self.streams() < MAX_PREFERRED_STREAMS
    }

    /// Returns true if the tunnel is direct, and both of its gateways have lanes turned on.
    pub(crate) fn can_own_lanes(&self) -> bool {
        self.peer.lanes != Lanes::Closed && self.info.transport != Transport::Transit
    }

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
            has_peer_room: AtomicBool::new(true),
            is_worker_busy: AtomicBool::new(false),
            is_peer_worker_busy: AtomicBool::new(false),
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
            succession: Succession::new(now),
            retired_at: Mutex::default(),
            opened: AtomicUsize::new(0),
            accepted: AtomicUsize::new(0),
            stalled: AtomicUsize::new(0),
            carried: AtomicUsize::new(0),
            drain_state: watch::Sender::new(DrainState::Active),
            answers_when_suspected: AtomicU64::new(NOT_SUSPECTED),
        }
    }
}
