//! The pods of the node that have a sidecar, and what is due for each. It has no I/O and no clock: the time is an argument.
//!
//! ```text
//!           found             rules active
//! waiting ─────────► check ─────────────────► captured ──► check again after 30 s
//!    ▲                 └────────────────────► failed ────► check again after 1 s, 2 s, … 30 s
//!    └── the process by which the sandbox is known has ended
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::model::{NodePod, node_pod::Mode};
use serde::Serialize;

use crate::{namespace::Outcome, procfs::Sandbox};

/// The time between two checks of a pod's rules.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The time after a first failure. It doubles up to [`CHECK_INTERVAL`].
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// The time between two searches while a pod is about to get its sandbox.
pub(crate) const FAST_SEARCH: Duration = Duration::from_millis(50);
/// After this time a pod waits for something else, such as a volume, and is looked for less often.
pub(crate) const FAST_SEARCH_PERIOD: Duration = Duration::from_secs(10);
/// The time between two searches otherwise. Each also notices the sandboxes that are gone.
pub(crate) const SLOW_SEARCH: Duration = Duration::from_secs(1);
/// A search is followed by a pause this many times as long, so that it takes a tenth of a core even among many processes.
pub(crate) const SEARCH_PAUSE_FACTOR: u32 = 9;

/// The state of a pod's capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// It has no sandbox, or its sandbox has not been checked yet.
    Waiting,
    /// Its rules were active at the last check.
    Captured,
    /// Its rules cannot be checked or written.
    Failed,
    /// It is ambient and has listeners, but the proxy does not serve all of its traffic yet.
    Enrolling,
    /// It is no longer ambient, and the proxy still has connections of it.
    Leaving,
    /// Another generation of the agent looks after it.
    Elsewhere,
}

impl State {
    pub(crate) const ALL: [Self; 6] =
        [Self::Waiting, Self::Captured, Self::Failed, Self::Enrolling, Self::Leaving, Self::Elsewhere];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Captured => "captured",
            Self::Failed => "failed",
            Self::Enrolling => "enrolling",
            Self::Leaving => "leaving",
            Self::Elsewhere => "elsewhere",
        }
    }
}

/// A pod in `GET /pods`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    namespace: String,
    name: String,
    uid: String,
    pub(crate) state: State,
    pub(crate) error: Option<String>,
    mode: &'static str,
    /// The connections of an ambient pod that were open before its rules.
    pub(crate) older_connections: usize,
}

impl Row {
    pub(crate) fn new(pod: &NodePod, state: State, error: Option<String>) -> Self {
        let mode = match pod.mode {
            Mode::Sidecar => "sidecar",
            Mode::Ambient(_) => "ambient",
            Mode::Outside { .. } => "outside",
        };
        let NodePod { namespace, name, uid, .. } = pod;
        Self {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: uid.clone(),
            state,
            error,
            mode,
            older_connections: 0,
        }
    }

    /// Shows that another generation checks this pod.
    pub(crate) fn leave_to_leader(&mut self) {
        self.state = State::Elsewhere;
        self.error = None;
    }
}

/// The order to make the rules of a pod active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) pod: Arc<NodePod>,
    pub(crate) sandbox: Sandbox,
}

/// What a check has shown, if it is worth telling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A sandbox has got its rules.
    Captured,
    /// A sandbox has got its rules while the CNI plugin waited.
    CapturedByPlugin,
    /// A sandbox had lost its rules, and has them again.
    Repaired,
    /// A check has failed.
    Failed {
        cause: String,
        /// False if the previous check failed for the same cause.
        is_new: bool,
    },
}

#[derive(Debug)]
enum Phase {
    Searching { since: Duration },
    Found(Found),
}

#[derive(Debug)]
struct Found {
    sandbox: Sandbox,
    /// `None` while a check runs.
    check_at: Option<Duration>,
    /// True once its rules have been active.
    was_captured: bool,
    /// The cause if the last check has failed, and the time until the next.
    failure: Option<(String, Duration)>,
}

#[derive(Debug)]
struct Entry {
    pod: Arc<NodePod>,
    phase: Phase,
}

/// The pods by UID.
#[derive(Debug, Default)]
pub(crate) struct Pods(BTreeMap<String, Entry>);

impl Pods {
    /// Adds a pod. One that is known as it is keeps its state.
    pub(crate) fn insert(&mut self, pod: NodePod, now: Duration) {
        if self.get(&pod.uid).is_none_or(|known| **known != pod) {
            self.0.insert(pod.uid.clone(), Entry { pod: Arc::new(pod), phase: Phase::Searching { since: now } });
        }
    }

    /// Forgets a pod. Its rules end with its sandbox.
    pub(crate) fn remove(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    pub(crate) fn get(&self, uid: &str) -> Option<&Arc<NodePod>> {
        self.0.get(uid).map(|entry| &entry.pod)
    }

    /// Goes back to searching for the pods whose sandbox no longer exists.
    pub(crate) fn retain_sandboxes(&mut self, exists: impl Fn(Sandbox) -> bool, now: Duration) {
        for entry in self.0.values_mut() {
            if matches!(&entry.phase, Phase::Found(found) if !exists(found.sandbox)) {
                entry.phase = Phase::Searching { since: now };
            }
        }
    }

    /// Returns the UIDs of the pods without a sandbox.
    pub(crate) fn wanted(&self) -> BTreeSet<String> {
        let searching = self.0.iter().filter(|(_, entry)| matches!(entry.phase, Phase::Searching { .. }));
        searching.map(|(uid, _)| uid.clone()).collect()
    }

    /// Records the sandbox of a pod, which is checked at once.
    pub(crate) fn found(&mut self, uid: &str, sandbox: Sandbox, now: Duration) {
        if let Some(entry) = self.0.get_mut(uid) {
            entry.phase = Phase::Found(Found { sandbox, check_at: Some(now), was_captured: false, failure: None });
        }
    }

    /// Returns the time from one search to the next.
    pub(crate) fn search_interval(&self, now: Duration) -> Duration {
        let is_new =
            |entry: &Entry| matches!(entry.phase, Phase::Searching { since } if now < since + FAST_SEARCH_PERIOD);
        if self.0.values().any(is_new) { FAST_SEARCH } else { SLOW_SEARCH }
    }

    /// Returns the checks that are due. Each is due again only after [`Self::checked`].
    pub(crate) fn take_checks(&mut self, now: Duration) -> Vec<Check> {
        let due = |entry: &mut Entry| {
            let Phase::Found(found) = &mut entry.phase else { return None };
            found.check_at.take_if(|at| *at <= now)?;
            Some(Check { pod: Arc::clone(&entry.pod), sandbox: found.sandbox })
        };
        self.0.values_mut().filter_map(due).collect()
    }

    /// Records that a check has not found the process by which its sandbox is known.
    pub(crate) fn lost(&mut self, check: &Check, now: Duration) {
        self.retain_sandboxes(|sandbox| sandbox != check.sandbox, now);
    }

    /// Records the result of a check. It is ignored if the pod has lost that sandbox meanwhile.
    pub(crate) fn checked(&mut self, check: &Check, result: Result<Outcome, String>, now: Duration) -> Option<Event> {
        let Phase::Found(found) = &mut self.0.get_mut(&check.pod.uid)?.phase else { return None };
        if found.sandbox != check.sandbox {
            return None;
        }
        let previous = found.failure.take();
        match result {
            Ok(outcome) => {
                found.check_at = Some(now + CHECK_INTERVAL);
                let was_captured = std::mem::replace(&mut found.was_captured, true);
                match outcome {
                    Outcome::WasActive => None,
                    Outcome::Captured if !was_captured => Some(Event::Captured),
                    // A sidecar that is restarting does not show that its pod has run.
                    Outcome::Captured | Outcome::Repaired => Some(Event::Repaired),
                }
            }
            Err(cause) => {
                let delay = previous.as_ref().map_or(FIRST_RETRY, |(_, delay)| (*delay * 2).min(CHECK_INTERVAL));
                found.check_at = Some(now + delay);
                found.failure = Some((cause.clone(), delay));
                Some(Event::Failed { is_new: previous.is_none_or(|(known, _)| known != cause), cause })
            }
        }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let row = |Entry { pod, phase }: &Entry| {
            let (state, error) = match phase {
                Phase::Found(Found { failure: Some((cause, _)), .. }) => (State::Failed, Some(cause.clone())),
                Phase::Found(Found { was_captured: true, .. }) => (State::Captured, None),
                Phase::Found(_) | Phase::Searching { .. } => (State::Waiting, None),
            };
            Row::new(pod, state, error)
        };
        self.0.values().map(row).collect()
    }
}

#[cfg(test)]
mod tests;
