//! Compares QUIC with TCP on links where [`crate::throttling`] asks for it, and moves new streams off a throttled QUIC.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use isthmus_mesh::name::ClusterName;

use crate::{
    context::Context,
    measurement,
    throttling::{Detector, Direction, Rates},
    transport::Transport,
    tunnel::Tunnel,
    tunnels::Tunnels,
};

/// How often the load of the links is looked at.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Each transport is measured for this time, and for this many round trips at least.
const DURATION: Duration = Duration::from_secs(2);
const MIN_ROUND_TRIPS: u32 = 12;
/// The most bytes that the measurement of one transport costs.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// Watches all links until it is dropped.
pub async fn watch_links(context: Context) {
    // A cluster has no detector here while it is being measured.
    let mut detectors = BTreeMap::<ClusterName, Option<Detector>>::new();
    let mut running = FuturesUnordered::new();
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = checks.tick() => {}
            Some((cluster, detector)) = running.next() => drop(detectors.insert(cluster, Some(detector))),
        }
        let snapshot = context.snapshots.current();
        detectors.retain(|cluster, _| snapshot.clusters.contains_key(cluster));
        for cluster in snapshot.clusters.keys() {
            let place = detectors.entry(cluster.clone()).or_insert_with(|| Some(Detector::default()));
            let load = context.tunnels.strained_load(cluster);
            if let Some(direction) = place.as_mut().and_then(|detector| detector.observe(load, Instant::now()))
                && let Some(detector) = place.take()
            {
                running.push(compare(&context.tunnels, cluster.clone(), direction, detector));
            }
        }
    }
}

async fn compare(
    tunnels: &Tunnels,
    cluster: ClusterName,
    direction: Direction,
    mut detector: Detector,
) -> (ClusterName, Detector) {
    let rates = measure(tunnels, &cluster, direction, &detector).await;
    let throttled = detector.record(direction, rates, Instant::now());
    tracing::debug!(%cluster, ?direction, ?rates, is_throttled = throttled.is_some(), "QUIC was compared with TCP");
    tunnels.set_throttled(&cluster, throttled);
    (cluster, detector)
}

/// Measures one transport after the other, because they may share a bottleneck.
async fn measure(tunnels: &Tunnels, cluster: &ClusterName, direction: Direction, detector: &Detector) -> Option<Rates> {
    let over_tcp = tunnels.usable(cluster, Some(Transport::Tcp))?;
    let duration = DURATION.max(over_tcp.rtt() * MIN_ROUND_TRIPS).min(measurement::MAX_DURATION);
    let quic = if detector.is_throttled() {
        measure_quic(tunnels, cluster, direction, duration).await?
    } else {
        // The streams of users fill it already, and one more stream would only take from them.
        let carried = Carried::from_now(tunnels, cluster, direction);
        tokio::time::sleep(duration / 2).await;
        carried.bits_per_second()
    };
    if let Some(rates) = detector.confirmed_by(quic) {
        return Some(rates);
    }
    let tcp = measurement::transfer(&over_tcp, direction, duration, MAX_BYTES).await.ok()?.bits_per_second;
    let mut rates = Rates { quic, tcp };
    if rates.show_throttling() {
        // Whatever held QUIC back may have ended before TCP was measured, or its streams may not have filled it.
        rates.quic = quic.max(measure_quic(tunnels, cluster, direction, duration).await.unwrap_or(0.0));
    }
    Some(rates)
}

/// Returns the bits a second that all QUIC tunnels to a cluster carry while one of them is filled.
async fn measure_quic(
    tunnels: &Tunnels,
    cluster: &ClusterName,
    direction: Direction,
    duration: Duration,
) -> Option<f64> {
    let filled = tunnels.usable(cluster, Some(Transport::Quic))?;
    let carried = Carried::from_now(tunnels, cluster, direction);
    let own = match measurement::transfer(&filled, direction, duration, MAX_BYTES).await {
        Ok(transfer) => transfer.bits_per_second,
        // On a throttled link the stream may not even open. What the other streams carry counts all the same.
        Err(error) if error.kind() == std::io::ErrorKind::TimedOut => 0.0,
        Err(_) => return None,
    };
    Some(own.max(carried.bits_per_second()))
}

/// Counts what the streams of all QUIC tunnels to a cluster carry. Packets that were sent twice do not count.
struct Carried {
    tunnels: Vec<Arc<Tunnel>>,
    direction: Direction,
    began: Instant,
    bytes_before: u64,
}

impl Carried {
    fn from_now(tunnels: &Tunnels, cluster: &ClusterName, direction: Direction) -> Self {
        let mut tunnels = tunnels.all();
        tunnels.retain(|tunnel| tunnel.info.cluster == *cluster && tunnel.info.transport == Transport::Quic);
        let mut carried = Self { tunnels, direction, began: Instant::now(), bytes_before: 0 };
        carried.bytes_before = carried.bytes();
        carried
    }

    fn bytes(&self) -> u64 {
        let bytes_of = |tunnel: &Arc<Tunnel>| match self.direction {
            Direction::Upload => tunnel.connection.stats().bytes_delivered,
            Direction::Download => tunnel.traffic.received_without_lanes(),
        };
        self.tunnels.iter().map(bytes_of).sum()
    }

    fn bits_per_second(&self) -> f64 {
        self.bytes().saturating_sub(self.bytes_before) as f64 * 8.0 / self.began.elapsed().as_secs_f64()
    }
}
