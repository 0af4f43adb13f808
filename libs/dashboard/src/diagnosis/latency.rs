//! Slow applications. A median is slow only in comparison: with the service's own past, or with its other clusters. So a
//! service that has always taken seconds is left alone.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{failover::window::LATENCY_BOUNDS_MS, name::ClusterName};

use super::{
    fault::Fault,
    requests::{ByClient, Requests, SLOW_ABOVE_MS},
};
use crate::{
    api::overview::ProblemKind,
    state::{State, rates::Rate},
};

/// A median is slow at this multiple of the one that it is compared with.
const SLOW_FACTOR: f64 = 4.0;
/// The round trips of a request that has to open its connection. They are not the application's time.
const ROUND_TRIPS: f64 = 3.0;
/// Two requests in a window, which one client of a slow application still sends.
const MIN_RPS: f64 = 0.3;
/// Below this rate a median is uncertain, and the next window must confirm it.
const CERTAIN_RPS: f64 = 1.0;
const CONFIRM_MS: u64 = 6000;
/// The weight of a window in the usual latency, which so follows within a minute.
const WEIGHT: f64 = 0.1;
/// The same while the service is slow. Its new latency becomes the usual one after about half an hour.
const WEIGHT_WHILE_SLOW: f64 = 0.001;
/// The usual latency of a service without requests is forgotten after this time.
const RETENTION_MS: u64 = 3_600_000;
/// The number of services with a usual latency.
const MAX_SERVICES: usize = 10_000;

#[derive(Debug)]
struct Usual {
    median_ms: f64,
    updated_ms: u64,
}

/// The moving average of each service's median, over all clusters.
#[derive(Debug, Default)]
pub(super) struct UsualLatencies(BTreeMap<String, Usual>);

impl UsualLatencies {
    /// Returns the time within which the service answers when nothing is wrong; 0 if that is not known.
    pub(super) fn patience_ms(&self, service: &str) -> u64 {
        self.0.get(service).map_or(0, |usual| (SLOW_FACTOR * usual.median_ms) as u64)
    }

    /// Adds the window that has just ended.
    pub(super) fn learn(&mut self, state: &State, slow: &[Fault<'_>]) {
        let slow: BTreeSet<_> = slow.iter().map(|fault| fault.service).collect();
        self.0.retain(|_, usual| state.now_ms.abs_diff(usual.updated_ms) < RETENTION_MS);
        for (service, load) in &state.rates.services {
            let Some(median_ms) = load.rate.quantile(0.5) else { continue };
            // While requests pile up, the few that end are the fast ones.
            if load.rate.attempts_started > 2.0 * load.rate.attempts_ended {
                continue;
            }
            if let Some(usual) = self.0.get_mut(service) {
                let weight = if slow.contains(service.as_str()) { WEIGHT_WHILE_SLOW } else { WEIGHT };
                usual.median_ms += weight * (median_ms - usual.median_ms);
                usual.updated_ms = state.now_ms;
            } else if self.0.len() < MAX_SERVICES {
                self.0.insert(service.clone(), Usual { median_ms, updated_ms: state.now_ms });
            }
        }
    }
}

pub(super) fn faults<'a>(state: &State, requests: &Requests<'a>, usual: &UsualLatencies) -> Vec<Fault<'a>> {
    let mut faults = vec![];
    for (service, clusters) in &requests.services {
        let usual_ms = usual.0.get(*service).map(|usual| usual.median_ms);
        let fastest = fastest(clusters);
        for (to, from, rate) in flows(clusters) {
            let Some(median_ms) = median(rate) else { continue };
            let application_ms = median_ms - ROUND_TRIPS * round_trip_ms(state, from, to);
            let is_slower = |other_ms: f64| application_ms > (SLOW_FACTOR * other_ms).max(SLOW_ABOVE_MS as f64);
            let comparison = match (usual_ms, fastest) {
                (Some(usual_ms), _) if is_slower(usual_ms) => format!("it usually takes {usual_ms:.0} ms"),
                (_, Some((other, other_ms))) if other != to && is_slower(other_ms) => {
                    format!("{other} takes {other_ms:.0} ms")
                }
                _ => continue,
            };
            let text =
                format!("{service} is slow in {to}: most requests take over {}, and {comparison}", at_least(median_ms));
            let must_last_ms = if rate.all < CERTAIN_RPS { CONFIRM_MS } else { 0 };
            let kind = ProblemKind::Slow;
            faults.push(Fault { kind, service, cluster: to, client: from, text, declines: None, must_last_ms });
        }
    }
    faults
}

/// Returns the serving cluster, the clients' cluster and the requests of each pair.
fn flows<'a, 'b>(
    clusters: &'b BTreeMap<&'a ClusterName, ByClient<'a>>,
) -> impl Iterator<Item = (&'a ClusterName, &'a ClusterName, &'b Rate)> {
    clusters.iter().flat_map(|(to, by_client)| by_client.iter().map(move |(from, rate)| (*to, *from, rate)))
}

/// Returns the cluster with the lowest median. Errors are often fast, so flows with any are no measure.
fn fastest<'a>(clusters: &BTreeMap<&'a ClusterName, ByClient<'a>>) -> Option<(&'a ClusterName, f64)> {
    let medians =
        flows(clusters).filter(|(.., rate)| rate.failed == 0.0).filter_map(|(to, _, rate)| Some((to, median(rate)?)));
    medians.min_by(|(_, a), (_, b)| a.total_cmp(b))
}

fn median(rate: &Rate) -> Option<f64> {
    rate.quantile(0.5).filter(|_| rate.all - rate.connections >= MIN_RPS)
}

fn round_trip_ms(state: &State, from: &ClusterName, to: &ClusterName) -> f64 {
    let peer = state.current(from).and_then(|summary| summary.status.peers.get(to));
    peer.and_then(|peer| peer.link.rtt_ms).unwrap_or(0.0)
}

/// Returns the lower bound of the median's bucket, which is all that the histogram proves.
fn at_least(median_ms: f64) -> String {
    match LATENCY_BOUNDS_MS.into_iter().rfind(|bound| *bound as f64 <= median_ms).unwrap_or(0) {
        bound @ ..1000 => format!("{bound} ms"),
        bound => format!("{} s", bound as f64 / 1000.0),
    }
}
