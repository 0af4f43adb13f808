//! Decides whether a cluster may start a revision, and whether it must abort it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    plan::{Plan, SOAK_ANNOTATION, WAVES_ANNOTATION},
    status::{Cause, Obstacle, Revision, State, Status, VERSION_LABEL, Wait},
};
use crate::name::ClusterName;

/// The most clusters in the reason of a verdict. Further ones are only counted.
const MAX_EXPLAINED: usize = 5;

/// Another cluster that exports the service, or that the waves name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer<'a> {
    /// What it publishes. `None`: it does not export the service, has no rollout for it, or is of an earlier release.
    pub status: Option<&'a Status>,
    /// True if its statements are current.
    pub is_reachable: bool,
    /// True if its skips count here.
    pub is_operator: bool,
}

/// The answer to a controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// True if the revision has succeeded and soaked in all earlier waves, and has failed nowhere.
    pub may_start: bool,
    /// True if the last word of another cluster on the revision is that it has failed, or if an earlier wave has taken it back.
    pub must_abort: bool,
    /// Why, for people.
    pub reason: String,
}

impl Verdict {
    /// Returns the verdict that neither starts nor aborts anything.
    #[must_use]
    pub fn hold(reason: String) -> Self {
        Self { may_start: false, must_abort: false, reason }
    }

    pub(super) fn new(revision: &str, obstacle: Option<Obstacle>, waits: &[Wait]) -> Self {
        let mut reasons = Vec::from_iter(obstacle.map(explain_obstacle));
        reasons.extend(waits.iter().take(MAX_EXPLAINED).map(|wait| explain_wait(wait, revision)));
        if waits.len() > MAX_EXPLAINED {
            reasons.push(format!("{} more clusters hold it back", waits.len() - MAX_EXPLAINED));
        }
        let may_start = reasons.is_empty();
        Self {
            may_start,
            must_abort: waits.iter().any(|wait| wait.cause.aborts()),
            reason: if may_start { format!("no cluster holds {revision} back") } else { reasons.join("; ") },
        }
    }
}

fn explain_obstacle(obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::NoRevision => {
            format!("the Canary or Rollout has no label {VERSION_LABEL}; name the revision in that label")
        }
        Obstacle::InvalidPlan => format!(
            "{WAVES_ANNOTATION} or {SOAK_ANNOTATION} is invalid; the status of the ServiceExport says what to write"
        ),
        Obstacle::Unknown => "its objects have a fault that this release does not know".into(),
    }
}

/// Returns a sentence on why a revision waits.
pub(super) fn explain_wait(wait: &Wait, revision: &str) -> String {
    let cluster = &wait.cluster;
    let remedy = || format!("to go on without it, run `isthmus rollout skip {cluster}`");
    match wait.cause {
        Cause::Failed => format!("{revision} has failed in {cluster}"),
        Cause::Reverted => format!("{cluster} has returned from {revision} to an earlier revision"),
        Cause::OtherWaves => format!(
            "{cluster} waits too, because its {WAVES_ANNOTATION} has another order; give all clusters the same waves"
        ),
        Cause::NotStarted => format!("{cluster} has not rolled {revision} out yet"),
        Cause::Progressing => format!("{cluster} is rolling {revision} out"),
        Cause::Soaking => format!("{revision} has succeeded in {cluster}, and its soak time is not over"),
        Cause::Unreachable => format!("{cluster} cannot be reached; {}", remedy()),
        Cause::Silent => format!(
            "{cluster} publishes no revision, for which it needs a ServiceExport and a Canary or Rollout with the \
             label {VERSION_LABEL}; {}",
            remedy()
        ),
        Cause::Unknown => format!("{cluster} holds {revision} back"),
    }
}

/// When the local cluster first saw each success of its peers. Clusters do not rely on each other's clocks, so the soak
/// time counts from then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Successes(BTreeMap<ClusterName, Vec<Success>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Success {
    /// As the peer publishes it. Its time tells a second success of a revision from the first.
    revision: Revision,
    seen_ms: u64,
}

impl Successes {
    /// Adds the successes that are new, and forgets those that are no longer published.
    pub(super) fn observe(&mut self, peers: &BTreeMap<ClusterName, Peer<'_>>, now_ms: u64) {
        let mut all = BTreeMap::new();
        for (cluster, peer) in peers {
            let Some(status) = peer.status else { continue };
            let succeeded = status.revisions.iter().filter(|revision| revision.state == State::Succeeded);
            let success = |revision: &Revision| Success {
                revision: revision.clone(),
                seen_ms: self.seen_ms(cluster, revision).unwrap_or(now_ms),
            };
            all.insert(cluster.clone(), succeeded.map(success).collect());
        }
        self.0 = all;
    }

    fn seen_ms(&self, cluster: &ClusterName, revision: &Revision) -> Option<u64> {
        self.0.get(cluster)?.iter().find(|success| success.revision == *revision).map(|success| success.seen_ms)
    }
}

/// The question whom a revision waits for in the local cluster.
pub(super) struct Gate<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) revision: &'a str,
    pub(super) plan: Option<&'a Plan>,
    pub(super) successes: &'a Successes,
    pub(super) now_ms: u64,
}

impl Gate<'_> {
    /// Returns why a peer holds the revision back, if it does.
    pub(super) fn wait_for(&self, cluster: &ClusterName, peer: &Peer<'_>) -> Option<Wait> {
        let wait = |cause| Some(Wait { cluster: cluster.clone(), cause, until_ms: None });
        let revision = peer.status.and_then(|status| status.revision(self.revision));
        if revision.is_some_and(|revision| revision.state == State::Failed) {
            return wait(Cause::Failed);
        }
        let plan = self.plan.filter(|plan| plan.waves.of(cluster) < plan.waves.of(self.cluster))?;
        // Also after a success, because the release may be what has brought the cluster down.
        if !peer.is_reachable {
            return wait(Cause::Unreachable);
        }
        let is_not_earlier = peer.status.and_then(|status| status.wave) >= Some(plan.waves.of(self.cluster));
        match revision {
            Some(revision) if revision.state == State::Succeeded => self.soak(cluster, revision, plan.soak),
            Some(revision) if revision.state == State::Progressing => wait(Cause::Progressing),
            Some(revision) if revision.state == State::Reverted => wait(Cause::Reverted),
            Some(revision) if revision.state == State::Waiting && is_not_earlier => wait(Cause::OtherWaves),
            _ if peer.status.and_then(Status::current).is_none() => wait(Cause::Silent),
            _ => wait(Cause::NotStarted),
        }
    }

    fn soak(&self, cluster: &ClusterName, revision: &Revision, soak: Duration) -> Option<Wait> {
        let seen_ms = self.successes.seen_ms(cluster, revision).unwrap_or(self.now_ms);
        let until_ms = seen_ms.saturating_add(u64::try_from(soak.as_millis()).unwrap_or(u64::MAX));
        let wait = || Wait { cluster: cluster.clone(), cause: Cause::Soaking, until_ms: Some(until_ms) };
        (self.now_ms < until_ms && !soak.is_zero()).then(wait)
    }
}
