//! The services whose pods decline requests: why, in which pods, and where the requests go instead.
//!
//! While other pods take the requests, callers see no errors, and declines are the only sign. A client asks a pod that
//! keeps declining only now and then. So declines are followed over several windows, and their number says nothing about
//! the part of the requests that has moved.

mod episode;
pub(crate) mod finding;

use std::collections::BTreeMap;

use isthmus_mesh::name::ClusterName;

use self::{
    episode::{Episode, Flow},
    finding::Finding,
};
use super::State;
use crate::summary::{FlowCounts, OTHER};

/// The number of pairs of a service and a cluster that are followed.
const MAX_EPISODES: usize = 2000;

/// The declines of the last windows, by service and serving cluster.
#[derive(Debug, Default)]
pub(crate) struct DeclineTracker(BTreeMap<(String, ClusterName), Episode>);

impl DeclineTracker {
    /// Returns what has gone on for long enough to be reported.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.0.values().flat_map(|episode| &episode.findings)
    }

    /// Adds the window that has just ended.
    pub(crate) fn record(&mut self, state: &State) {
        for flow in flows(state).filter(|flow| !flow.counts.declines.is_empty() && flow.key.service != OTHER) {
            let cluster = state.names().find(|name| name.as_str() == flow.key.cluster);
            if let Some(cluster) = cluster.filter(|_| self.0.len() < MAX_EPISODES) {
                self.0.entry((flow.key.service.to_owned(), cluster.clone())).or_default();
            }
        }
        if self.0.is_empty() {
            return;
        }
        let mut by_service: BTreeMap<_, _> = self.0.keys().map(|(service, _)| (service.clone(), vec![])).collect();
        for flow in flows(state) {
            if let Some(flows) = by_service.get_mut(flow.key.service) {
                flows.push(flow);
            }
        }
        self.0.retain(|(service, cluster), episode| {
            episode.record(state, service, cluster, by_service.get(service).map_or(&[], Vec::as_slice));
            !episode.is_over()
        });
    }
}

fn flows(state: &State) -> impl Iterator<Item = Flow<'_>> {
    state.reporting().flat_map(|(from, summary)| {
        let per_second = summary.traffic.per_second();
        summary.traffic.each_flow().map(move |FlowCounts { key, counts, .. }| Flow { from, key, counts, per_second })
    })
}
