//! What a member finds wrong and cannot mend by itself. `isthmus status`, `isthmus check` and the dashboard show it.

use std::collections::BTreeMap;

use isthmus_wire::federation::MemberProblem;
use parking_lot::Mutex;

use crate::error::Refusal;

/// The number of problems that a member keeps. Those of the first kinds stay.
const MAX_PROBLEMS: usize = 256;

/// The kind of a problem. Causes come before their consequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The other clusters have gone on without this one.
    TakenOver,
    /// The member has lost its state, although its cluster belongs to a mesh.
    LostMesh,
    /// The member cannot start or join the mesh that its configuration names.
    JoinFailing,
    /// A copy of a cluster runs beside it.
    Copied,
    /// The state of another member has differed from this one's for some time.
    Diverged,
}

impl Kind {
    /// Returns the name in `isthmus status -o json`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::TakenOver => "takenOver",
            Self::LostMesh => "lostMesh",
            Self::JoinFailing => "joinFailing",
            Self::Copied => "copied",
            Self::Diverged => "diverged",
        }
    }
}

/// The current problems, by their kind and the cluster that they concern.
#[derive(Debug, Default)]
pub struct Problems(Mutex<BTreeMap<(Kind, String), Refusal>>);

impl Problems {
    /// Reports a problem until it is cleared. Raising it again replaces its text, and logs nothing.
    pub fn raise(&self, kind: Kind, cluster: &str, problem: Refusal) {
        let mut problems = self.0.lock();
        let key = (kind, cluster.to_owned());
        if !problems.contains_key(&key) && problems.len() < MAX_PROBLEMS {
            tracing::warn!(kind = kind.name(), cluster, "{problem}");
        }
        problems.insert(key, problem);
        if problems.len() > MAX_PROBLEMS {
            problems.pop_last();
        }
    }

    /// Returns a problem if it is raised.
    pub(crate) fn get(&self, kind: Kind, cluster: &str) -> Option<Refusal> {
        self.0.lock().get(&(kind, cluster.to_owned())).cloned()
    }

    /// Ends a problem, if it was raised.
    pub fn clear(&self, kind: Kind, cluster: &str) {
        if self.0.lock().remove(&(kind, cluster.to_owned())).is_some() {
            tracing::info!(kind = kind.name(), cluster, "the problem has ended");
        }
    }

    /// Returns the problems, the most fundamental first.
    #[must_use]
    pub fn list(&self) -> Vec<MemberProblem> {
        let problems = self.0.lock();
        let rows = problems.iter().map(|((kind, cluster), problem)| MemberProblem {
            kind: kind.name().to_owned(),
            cluster: cluster.clone(),
            text: problem.error.clone(),
            remedy: problem.remedy.clone(),
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_other_clusters_do_not_displace_a_more_fundamental_one() {
        let problems = Problems::default();
        for number in 0..2 * MAX_PROBLEMS {
            problems.raise(Kind::Diverged, &format!("c{number}"), Refusal::new("it differs", ""));
        }
        problems.raise(Kind::TakenOver, "east", Refusal::new("first", ""));
        problems.raise(Kind::TakenOver, "east", Refusal::new("second", ""));
        assert_eq!(problems.list().len(), MAX_PROBLEMS);
        assert_eq!(problems.list()[0].text, "second");
        problems.clear(Kind::TakenOver, "east");
        assert_eq!(problems.list()[0].kind, "diverged");
    }
}
