//! Compares QUIC with TCP on links where [`crate::throttling`] asks for it, and moves new streams off a throttled QUIC.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use isthmus_mesh::name::ClusterName;

use crate::{
    context::Context,
    measurement,
    throttling::{Detector, Direction, Rates},
    transport::Transport,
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
    let rates = measure(tunnels, &cluster, direction).await;
    let throttled = detector.record(direction, rates, Instant::now());
    tracing::debug!(%cluster, ?direction, ?rates, is_throttled = throttled.is_some(), "QUIC was compared with TCP");
    tunnels.set_throttled(&cluster, throttled);
    (cluster, detector)
}

/// Measures one transport after the other, because they may share a bottleneck.
async fn measure(tunnels: &Tunnels, cluster: &ClusterName, direction: Direction) -> Option<Rates> {
    let over_tcp = tunnels.usable(cluster, Some(Transport::Tcp))?;
    let duration = DURATION.max(over_tcp.rtt() * MIN_ROUND_TRIPS).min(measurement::MAX_DURATION);
    let quic = measure_quic(tunnels, cluster, direction, duration).await?;
    let tcp = measurement::transfer(&over_tcp, direction, duration, MAX_BYTES).await.ok()?.bits_per_second;
    let mut rates = Rates { quic, tcp };
    if rates.show_throttling() {
        // Whatever held QUIC back may have ended before TCP was measured.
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
    let mut all = tunnels.all();
    all.retain(|tunnel| tunnel.info.cluster == *cluster && tunnel.info.transport == Transport::Quic);
    let total_bytes = || -> u64 {
        let stats = all.iter().map(|tunnel| tunnel.connection.stats());
        stats
            .map(|stats| if direction == Direction::Upload { stats.bytes_delivered } else { stats.bytes_received })
            .sum()
    };
    let before = total_bytes();
    let began = Instant::now();
    let own = match measurement::transfer(&filled, direction, duration, MAX_BYTES).await {
        Ok(transfer) => transfer.bits_per_second,
        // On a throttled link the stream may not even open. What the other streams carry counts all the same.
        Err(error) if error.kind() == std::io::ErrorKind::TimedOut => 0.0,
        Err(_) => return None,
    };
    Some(own.max(total_bytes().saturating_sub(before) as f64 * 8.0 / began.elapsed().as_secs_f64()))
}
