//! How other tasks reach the rehearsal: the collector trades summaries for findings, and calls of other clusters are
//! answered from the last pass. Neither waits for a pass that is running.

use std::{collections::BTreeMap, sync::Arc};

use axum::http::StatusCode;
use isthmus_api::dashboard::refusal::Refusal;
use isthmus_dashboard::{
    Dashboard,
    summary::{Part, Rehearsal},
};
use isthmus_mesh::{failover::token_bucket::TokenBucket, name::ClusterName};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    download::{Download, Listing},
    peer::Announcement,
    protocol::{Request, Response},
    rehearser::{REQUEST_RATE, Summaries},
    responder::Responder,
};

/// The requests a second that one cluster may send. Each of its replicas asks for itself.
const MAX_RATE_OF_PEER: u32 = 4 * REQUEST_RATE;
/// The findings that are fetched, in equal parts from the clusters whose summaries leave some out. A cluster with more
/// than its part counts as not checked, except in its own control plane.
const MAX_FETCHED_FINDINGS: usize = 20_000;

/// A handle to the rehearsal. Clones share it.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(super) started_at: Instant,
    shared: Arc<Mutex<Shared>>,
    /// Held while a request is answered, so that all clusters together take at most one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Shared {
    responder: Option<Responder>,
    summaries: Summaries,
    /// The complete lists that the dashboard has not taken yet.
    downloads: BTreeMap<ClusterName, Download>,
    /// Only members have an entry.
    rates: BTreeMap<ClusterName, TokenBucket>,
}

impl Handle {
    pub(crate) fn new() -> Self {
        Self { started_at: Instant::now(), shared: Arc::default(), turn: Arc::default() }
    }

    /// Returns the part of the local summary. Before the first pass, it says that nothing is checked.
    pub(crate) fn summary(&self) -> Part<Rehearsal> {
        self.shared.lock().responder.as_ref().map(|responder| responder.summary.clone()).unwrap_or_default()
    }

    /// Gives the dashboard the findings that summaries leave out, and takes what the summaries announce.
    pub(crate) fn synchronize(&self, dashboard: &mut Dashboard) {
        let predecessors = dashboard.changed_predecessors();
        let shared = &mut *self.shared.lock();
        if let Some(predecessors) = predecessors {
            shared.summaries.predecessors = Arc::new(predecessors);
        }
        let Some(Responder { inputs, summary, findings, .. }) = &shared.responder else { return };
        if missing(dashboard, &inputs.cluster).is_some_and(|listing| listing.digest == summary.findings_digest) {
            dashboard.set_all_findings(&inputs.cluster, findings.to_vec());
        }
        for (cluster, download) in std::mem::take(&mut shared.downloads) {
            if missing(dashboard, &cluster) == Some(download.listing) {
                dashboard.set_all_findings(&cluster, download.findings);
            }
        }
        let members = &inputs.remote.memberships;
        let incomplete =
            members.keys().filter_map(|cluster| dashboard.rehearsal(cluster)).filter(|part| part.omitted > 0);
        let max_count = MAX_FETCHED_FINDINGS / incomplete.count().max(1);
        let announcement = |cluster: &ClusterName| {
            let revision = dashboard.rehearsal(cluster)?.revision?;
            let missing = missing(dashboard, cluster).filter(|listing| listing.count <= max_count);
            Some((cluster.clone(), Announcement { revision, missing }))
        };
        shared.summaries.announcements = members.keys().filter_map(announcement).collect();
        shared.rates.retain(|cluster, _| members.contains_key(cluster));
    }

    /// Answers another cluster. The federation member has proven `from`.
    pub(crate) async fn respond(&self, from: &str, request: Request) -> Result<Response, Refusal> {
        let from: ClusterName = from.parse().map_err(Refusal::invalid)?;
        let responder = self.admit(&from)?;
        let _turn = self.turn.lock().await;
        let response = spawn_blocking(move || responder.respond(&from, &request)).await;
        response.ok().flatten().ok_or_else(|| Refusal::unavailable("the control plane is stopping"))
    }

    fn admit(&self, from: &ClusterName) -> Result<Responder, Refusal> {
        let now = self.started_at.elapsed();
        let mut shared = self.shared.lock();
        let responder =
            shared.responder.clone().ok_or_else(|| Refusal::unavailable("the control plane is starting"))?;
        if !responder.inputs.remote.memberships.contains_key(from) {
            return Err(Refusal::forbidden(format!("{from} is not known as a member of the mesh")));
        }
        let rate = shared.rates.entry(from.clone()).or_insert_with(|| TokenBucket::new(now, MAX_RATE_OF_PEER.into()));
        if !rate.try_acquire(now) {
            let error = format!("{from} asks more than {MAX_RATE_OF_PEER} times a second");
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, error));
        }
        Ok(responder)
    }

    pub(super) fn summaries(&self) -> Summaries {
        self.shared.lock().summaries.clone()
    }

    pub(super) fn set_responder(&self, responder: Option<Responder>) {
        self.shared.lock().responder = responder;
    }

    /// Makes the cluster count as not checked until the next responder. Its last findings stay.
    pub(super) fn mark_overdue(&self) {
        if let Some(responder) = &mut self.shared.lock().responder {
            let mut summary = Rehearsal::clone(&responder.summary);
            summary.gaps.insert(0, "the latest changes are still being checked; try again in a few seconds".into());
            responder.summary = Part::new(summary);
        }
    }

    pub(super) fn deliver(&self, cluster: ClusterName, download: Download) {
        let mut shared = self.shared.lock();
        // Otherwise the list would be fetched again before the dashboard has taken it.
        if let Some(announcement) = shared.summaries.announcements.get_mut(&cluster) {
            announcement.missing = None;
        }
        shared.downloads.insert(cluster, download);
    }
}

/// Returns the list of a cluster's findings, if the dashboard has only a part of it.
fn missing(dashboard: &Dashboard, cluster: &ClusterName) -> Option<Listing> {
    let part = dashboard.rehearsal(cluster).filter(|_| dashboard.lacks_findings(cluster))?;
    Some(Listing { digest: part.findings_digest, count: part.findings.len().saturating_add(part.omitted) })
}
