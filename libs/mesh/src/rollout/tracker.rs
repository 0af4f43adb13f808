//! The rollout of one service in the local cluster: what must survive a restart, and the decision that follows from it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    gate::{Gate, Peer, Successes, Verdict},
    history::{Gated, History, Observation},
    plan::{InvalidPlan, Plan},
    status::{MAX_LISTED, MAX_REVISIONS, Obstacle, Skip, State, Status, Wait},
};
use crate::name::ClusterName;

/// What a decision depends on.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    /// The local cluster.
    pub cluster: &'a ClusterName,
    /// Its Canary or Rollout.
    pub observed: &'a Observation,
    /// What the annotations of its ServiceExport say.
    pub plan: &'a Result<Option<Plan>, InvalidPlan>,
    /// The other clusters.
    pub peers: BTreeMap<ClusterName, Peer<'a>>,
}

impl Inputs<'_> {
    pub(super) fn valid_plan(&self) -> Option<&Plan> {
        self.plan.as_ref().ok()?.as_ref()
    }
}

/// What the local cluster publishes and answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// For the other clusters.
    pub status: Status,
    /// For the controller.
    pub verdict: Verdict,
}

/// The state of one service's rollout. It is stored, and the active replica of control sends it to the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracker {
    history: History,
    successes: Successes,
    /// The oldest first.
    skips: Vec<Skip>,
    /// The skips that were taken back, the newest first. An older status does not restore them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    undone: Vec<Skip>,
}

impl Tracker {
    /// Takes note of the inputs, and decides. `now_ms` is the local cluster's clock, in Unix milliseconds.
    pub fn advance(&mut self, inputs: &Inputs<'_>, now_ms: u64) -> Decision {
        let observed = inputs.observed;
        self.successes.observe(&inputs.peers, now_ms);
        let obstacle = match (&observed.revision, inputs.plan) {
            (None, _) => Some(Obstacle::NoRevision),
            (_, Err(_)) => Some(Obstacle::InvalidPlan),
            _ => None,
        };
        let mut waits = self.waits(inputs, now_ms);
        let verdict = Verdict::new(observed.revision.as_deref().unwrap_or_default(), obstacle, &waits);
        // Without waves no controller has a reason to ask, so a missing answer holds nothing back.
        let is_held = !verdict.may_start && inputs.plan != &Ok(None);
        self.history.observe(observed, Gated { is_held, must_abort: verdict.must_abort }, now_ms);
        let revisions = self.history.revisions.clone();
        // Otherwise every service would publish anew whenever a cluster fails or returns.
        if revisions.first().is_some_and(|current| current.state == State::Succeeded) {
            waits.clear();
        }
        waits.truncate(MAX_LISTED);
        let status = Status {
            tool: observed.tool,
            wave: inputs.valid_plan().map(|plan| plan.waves.of(inputs.cluster)),
            weight: observed.weight,
            revisions,
            obstacle,
            waits,
            skips: self.skips.clone(),
        };
        Decision { status, verdict }
    }

    /// Returns the clusters that hold the observed revision back, first those that abort it.
    fn waits(&self, inputs: &Inputs<'_>, now_ms: u64) -> Vec<Wait> {
        let Some(revision) = &inputs.observed.revision else { return vec![] };
        let plan = inputs.valid_plan();
        let gate = Gate { cluster: inputs.cluster, revision, plan, successes: &self.successes, now_ms };
        let waits = inputs.peers.iter().filter_map(|(cluster, peer)| gate.wait_for(cluster, peer));
        let mut waits: Vec<_> = waits.filter(|wait| !self.is_skipped(inputs, &wait.cluster)).collect();
        waits.sort_by_key(|wait| !wait.cause.aborts());
        waits
    }

    /// Returns true if the observed revision does not wait for a cluster, by a skip of this cluster or of an operator.
    pub(super) fn is_skipped(&self, inputs: &Inputs<'_>, cluster: &ClusterName) -> bool {
        let operators = inputs.peers.values().filter(|peer| peer.is_operator).filter_map(|peer| peer.status);
        let mut skips = self.skips.iter().chain(operators.flat_map(|status| &status.skips));
        skips.any(|skip| skip.cluster == *cluster && Some(&skip.revision) == inputs.observed.revision.as_ref())
    }

    /// Adds a skip. Beyond the limit, the oldest one is forgotten.
    pub fn skip(&mut self, skip: Skip) {
        self.skips.retain(|known| *known != skip);
        self.undone.retain(|known| *known != skip);
        self.skips.push(skip);
        if self.skips.len() > MAX_LISTED {
            self.skips.remove(0);
        }
    }

    /// Removes the skips of a cluster, and returns them.
    pub fn undo_skips(&mut self, cluster: &ClusterName) -> Vec<Skip> {
        let undone: Vec<_> = self.skips.extract_if(.., |skip| skip.cluster == *cluster).collect();
        self.undone = undone.iter().chain(&self.undone).take(MAX_LISTED).cloned().collect();
        undone
    }

    /// Adds the skips and the revisions of a status that the local cluster has published, as far as they are missing.
    pub fn restore(&mut self, published: &Status) {
        for skip in &published.skips {
            if !self.skips.contains(skip) && !self.undone.contains(skip) {
                self.skip(skip.clone());
            }
        }
        let revisions = &mut self.history.revisions;
        for revision in &published.revisions {
            if revisions.iter().all(|known| known.name != revision.name) {
                // The current revision stays the first.
                let newer = revisions.iter().skip(1).take_while(|known| known.since_ms >= revision.since_ms).count();
                revisions.insert((newer + 1).min(revisions.len()), revision.clone());
            }
        }
        revisions.truncate(MAX_REVISIONS);
    }
}
