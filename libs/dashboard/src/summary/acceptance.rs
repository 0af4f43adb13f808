//! Remembers how many of a caller's requests each cluster has denied or rejected within about an hour.

use std::collections::BTreeMap;

use isthmus_mesh::failover::drill::RequestCounts;

use super::traffic::FlowKey;
use crate::by_name::update;

/// Older requests fade with this time constant, and a cluster without newer ones is forgotten.
pub(super) const MEMORY_MS: u64 = 3_600_000;
/// Fewer requests say nothing about a cluster.
const MIN_REQUESTS: f64 = 10.0;
/// The number of flows with a record.
const MAX_FLOWS: usize = 20_000;

/// The records by service, caller and cluster.
#[derive(Debug, Default)]
pub(super) struct Acceptance {
    records: BTreeMap<String, BTreeMap<String, BTreeMap<String, Record>>>,
    flows: usize,
}

#[derive(Debug, Default)]
struct Record {
    requests: f64,
    turned_down: f64,
    updated_ms: u64,
}

impl Acceptance {
    /// Adds a window. `failed` counts the denied and rejected requests.
    pub(super) fn learn(&mut self, key: FlowKey<'_>, window: RequestCounts, now_ms: u64) {
        if !self.of_caller(key).is_some_and(|clusters| clusters.contains_key(key.cluster)) {
            if self.flows >= MAX_FLOWS {
                return;
            }
            self.flows += 1;
        }
        let add = |record: &mut Record| {
            let kept = (-(now_ms.saturating_sub(record.updated_ms) as f64) / MEMORY_MS as f64).exp();
            record.requests = record.requests * kept + window.requests as f64;
            record.turned_down = record.turned_down * kept + window.failed as f64;
            record.updated_ms = now_ms;
        };
        update(&mut self.records, key.service, |callers| {
            update(callers, key.caller, |clusters| update(clusters, key.cluster, add));
        });
    }

    /// Returns the cluster that has turned down the smallest part of the caller's requests, among those that `counts`.
    pub(super) fn best(&self, key: FlowKey<'_>, counts: impl Fn(&str) -> bool) -> Option<(&str, RequestCounts)> {
        let known =
            self.of_caller(key)?.iter().filter(|(name, record)| record.requests >= MIN_REQUESTS && counts(name));
        let known = known.map(|(name, record)| {
            let requests = record.requests.round() as u64;
            (name.as_str(), RequestCounts { requests, failed: record.turned_down.round() as u64 })
        });
        known.min_by(|(_, a), (_, b)| a.error_rate().total_cmp(&b.error_rate()))
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.flows = 0;
        self.records.retain(|_, callers| {
            callers.retain(|_, clusters| {
                clusters.retain(|_, record| now_ms.saturating_sub(record.updated_ms) < MEMORY_MS);
                self.flows += clusters.len();
                !clusters.is_empty()
            });
            !callers.is_empty()
        });
    }

    fn of_caller(&self, key: FlowKey<'_>) -> Option<&BTreeMap<String, Record>> {
        self.records.get(key.service)?.get(key.caller)
    }
}
