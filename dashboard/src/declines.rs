//! The services whose pods decline requests: why, in which pods, and where the requests go instead.
//!
//! While other pods take the requests, callers see no errors, and declines are the only sign. A client asks a pod that
//! keeps declining only now and then. So declines are followed over several windows, and their number says nothing about
//! the part of the requests that has moved.

mod episode;

use std::collections::BTreeMap;

use isthmus_core::name::ClusterName;

use self::episode::{Episode, Flow};
use crate::{
    state::State,
    summary::OTHER,
    words::{list, shares},
};

/// The number of pairs of a service and a cluster that are followed.
const MAX_EPISODES: usize = 2000;

/// The state of an application whose sidecar declines, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Hanging,
    Overloaded,
    Failing,
}

impl Condition {
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Hanging => "hangs",
            Self::Overloaded => "is overloaded",
            Self::Failing => "answers with errors",
        }
    }
}

/// The pods of a service in one cluster that decline for one reason.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) service: String,
    pub(crate) cluster: ClusterName,
    pub(crate) condition: Condition,
    /// Empty unless it is one pod, or a few among more.
    pub(crate) pods: Vec<String>,
    /// The zone, if it has all pods that decline.
    pub(crate) zone: Option<String>,
    /// True if the cluster has other pods, which do not decline.
    pub(crate) is_partial: bool,
    /// The only caller whose requests are declined, if the cluster serves other callers well.
    pub(crate) caller: Option<String>,
    /// The clusters of the clients that were declined.
    pub(crate) clients: Vec<ClusterName>,
    /// The part of their requests that each other cluster took over.
    pub(crate) spilled: BTreeMap<String, f64>,
}

impl Finding {
    /// Returns `us-east`, `pod a of us-east` or `zone b of us-east`.
    pub(crate) fn location(&self) -> String {
        match (&self.zone, self.pod_names()) {
            (Some(zone), _) if self.pods.len() != 1 => format!("zone {zone} of {}", self.cluster),
            (_, Some(pods)) => format!("{pods} of {}", self.cluster),
            _ => self.cluster.to_string(),
        }
    }

    /// Returns `pod a` or `pods a and b`.
    pub(crate) fn pod_names(&self) -> Option<String> {
        let noun = if self.pods.len() == 1 { "pod" } else { "pods" };
        (!self.pods.is_empty()).then(|| format!("{noun} {}", list(self.pods.iter().map(String::as_str))))
    }

    /// Returns a predicate such as `is overloaded in us-east; us-west serves 24 %`.
    pub(crate) fn describe(&self) -> String {
        let destinations = shares(&self.spilled).map(|text| format!("; {text}")).unwrap_or_default();
        format!("{} in {}{destinations}", self.condition.verb(), self.location())
    }
}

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
        summary.traffic.flows().map(move |(key, counts)| Flow { from, key, counts, per_second })
    })
}
