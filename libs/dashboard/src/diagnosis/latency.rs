//! Slow applications. An answer is slow only in comparison: with the past of its call, or with the service's other
//! clusters. So a service that has always taken seconds is left alone.

use std::collections::{BTreeMap, HashSet};

use isthmus_mesh::{failover::window::LATENCY_BOUNDS_MS, name::ClusterName};

use super::{
    deviations::Call,
    requests::{ByClient, Requests, SLOW_ABOVE_MS},
};
use crate::{
    state::{State, rates::Rate},
    summary::{Certainty, Deviation, OTHER, Signal},
};

/// Answers are slow at this multiple of their usual time, if they also take [`MIN_DELAY_MS`] longer.
const SLOW_FACTOR: f64 = 3.0;
const MIN_DELAY_MS: f64 = 70.0;
/// Clusters differ in their machines and in the distance to what they call. So the comparison with another cluster needs
/// this multiple, and answers over [`SLOW_ABOVE_MS`].
const CLUSTER_FACTOR: f64 = 4.0;
/// A delay under [`SLOW_ABOVE_MS`] must last this long, because a busy machine causes it for some seconds.
const SHORT_DELAY_LASTS_MS: u64 = 19_000;
/// The part of the requests that must be slow, beyond a multiple of the usual part.
const MIN_SLOW_SHARE: f32 = 0.1;
const SHARE_FACTOR: f32 = 3.0;
/// The round trips of a request that has to open its connection. They are not the application's time.
const ROUND_TRIPS: f64 = 3.0;
/// Two clusters are compared within one window if each has this many requests a second.
const MIN_COMPARED_RPS: f64 = 2.0;
/// What stands for the age of a difference that has always been there.
const ALWAYS_MS: u64 = 3_600_000;

/// Returns true if a deviation of latency is large enough to be reported.
pub(super) fn is_slow(state: &State, Call { from, deviation, .. }: Call<'_>) -> bool {
    let usual_ms = f64::from(deviation.usual_ms);
    let slow_ms = f64::from(deviation.detail);
    let round_trip_ms = round_trip_ms(state, from, &deviation.cluster);
    let is_long = slow_ms - ROUND_TRIPS * round_trip_ms > SLOW_ABOVE_MS as f64;
    // Answers that used to be faster than the round trip is now are from before the link got longer.
    let is_same_way = deviation.usual_cluster.is_empty() && usual_ms >= round_trip_ms / 2.0;
    let is_slow = match is_same_way {
        true => slow_ms - usual_ms > MIN_DELAY_MS.max((SLOW_FACTOR - 1.0) * (usual_ms - round_trip_ms)),
        false => is_long && slow_ms - ROUND_TRIPS * round_trip_ms > CLUSTER_FACTOR * usual_ms,
    };
    let has_lasted = is_long || deviation.age_ms >= SHORT_DELAY_LASTS_MS;
    // A call that has slow routes beside fast ones has a varying part of slow answers.
    let is_frequent = deviation.share >= MIN_SLOW_SHARE + SHARE_FACTOR * deviation.usual_share;
    is_slow && has_lasted && is_frequent
}

/// Returns true if the way to another cluster accounts for a deviation of latency.
pub(super) fn is_distance(state: &State, Call { from, deviation, .. }: Call<'_>) -> bool {
    let added_ms = f64::from(deviation.detail - deviation.usual_ms);
    let has_moved = !deviation.usual_cluster.is_empty();
    let travel_ms = ROUND_TRIPS * round_trip_ms(state, from, &deviation.cluster);
    deviation.signal() == Signal::Latency && has_moved && added_ms <= travel_ms
}

/// Finds the clusters that are far slower than another one, although no call to them has changed. Returns each as a
/// deviation, with the cluster of its callers.
pub(super) fn differences<'a>(
    state: &State,
    requests: &Requests<'a>,
    known: &[Call<'_>],
) -> Vec<(&'a ClusterName, Deviation)> {
    let changes = known.iter().map(|call| call.deviation).filter(|one| one.signal() == Signal::Latency);
    let changed: HashSet<_> = changes.filter(|one| !one.has_ended).map(|one| one.service.as_str()).collect();
    let mut differences = vec![];
    for (service, clusters) in requests.services.iter().filter(|(service, _)| !changed.contains(*service)) {
        let Some((fastest, fast)) = fastest(clusters) else { continue };
        // Nearly all answers must differ, because the median of a mix of routes jumps from window to window.
        let limit_ms = (CLUSTER_FACTOR * fast.quantile(0.9).unwrap_or(0.0)).max(SLOW_ABOVE_MS as f64);
        for (to, from, rate) in flows(clusters).filter(|(to, ..)| *to != fastest) {
            let travel_ms = ROUND_TRIPS * round_trip_ms(state, from, to.as_str());
            if rate.quantile(0.1).is_none_or(|ms| ms - travel_ms <= limit_ms) {
                continue;
            }
            let deviation = Deviation {
                caller: OTHER.into(),
                service: (*service).into(),
                cluster: to.to_string(),
                signal: Signal::Latency.into(),
                certainty: Certainty::Confirmed.into(),
                age_ms: ALWAYS_MS,
                watched_ms: ALWAYS_MS,
                rps: rate.all as f32,
                share: 1.0,
                detail: rate.quantile(0.5).unwrap_or(0.0) as f32,
                usual_ms: fast.quantile(0.5).unwrap_or(0.0) as f32,
                usual_cluster: fastest.to_string(),
                ..Deviation::default()
            };
            differences.push((from, deviation));
        }
    }
    differences
}

/// Returns the serving cluster, the clients' cluster and the requests of each pair that has enough of them.
fn flows<'a, 'b>(
    clusters: &'b BTreeMap<&'a ClusterName, ByClient<'a>>,
) -> impl Iterator<Item = (&'a ClusterName, &'a ClusterName, &'b Rate)> {
    let all = clusters.iter().flat_map(|(to, by_client)| by_client.iter().map(move |(from, rate)| (*to, *from, rate)));
    all.filter(|(.., rate)| rate.all - rate.connections >= MIN_COMPARED_RPS)
}

/// Returns the cluster with the lowest median. Errors are often fast, so flows with any are no measure.
fn fastest<'a, 'b>(clusters: &'b BTreeMap<&'a ClusterName, ByClient<'a>>) -> Option<(&'a ClusterName, &'b Rate)> {
    let sound = flows(clusters).filter(|(.., rate)| rate.failed == 0.0);
    let medians = sound.filter_map(|(to, _, rate)| Some((to, rate, rate.quantile(0.5)?)));
    medians.min_by(|(.., a), (.., b)| a.total_cmp(b)).map(|(to, rate, _)| (to, rate))
}

fn round_trip_ms(state: &State, from: &ClusterName, to: &str) -> f64 {
    let mut peers = state.current(from).into_iter().flat_map(|summary| &summary.status.peers);
    let peer = peers.find(|(name, _)| name.as_str() == to);
    peer.and_then(|(_, peer)| peer.link.rtt_ms).unwrap_or(0.0)
}

/// Says how slow the answers of a deviation are, and in comparison with what.
pub(super) fn describe(deviation: &Deviation) -> String {
    let Deviation { share, usual_ms, usual_cluster, .. } = deviation;
    let part = if *share > 0.5 { "most requests".into() } else { format!("{:.0} % of the requests", 100.0 * share) };
    let measure = if usual_cluster.is_empty() { "it usually" } else { usual_cluster };
    format!("{part} take over {}, and {measure} takes {usual_ms:.0} ms", at_least(f64::from(deviation.detail)))
}

/// Returns the lower bound of a latency's bucket, which is all that the histogram proves.
fn at_least(latency_ms: f64) -> String {
    match LATENCY_BOUNDS_MS.into_iter().rfind(|bound| *bound as f64 <= latency_ms).unwrap_or(0) {
        bound @ ..1000 => format!("{bound} ms"),
        bound => format!("{} s", bound as f64 / 1000.0),
    }
}
