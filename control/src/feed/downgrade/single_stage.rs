//! Finds the workloads at which a proxy of wire version 1 would allow too much.
//!
//! Such a proxy knows no stages, and puts the policies of a waypoint into one set with all others. That is safe unless
//! both sides have ALLOW policies, or the tokens that one side accepts could satisfy a rule of the other.

use isthmus_mesh::model::security::{
    Security, Target,
    authorization::{Action, AuthorizationPolicy},
};

/// With more targets than this, each is taken to select every bound workload. That bounds the comparisons.
const MAX_COMPARED: usize = 256;

/// What some policies enforce.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Effects {
    allows: bool,
    restricts: bool,
    verifies_tokens: bool,
}

impl Effects {
    pub(super) const JWT: Self = Self { allows: false, restricts: false, verifies_tokens: true };

    pub(super) fn of_policy(policy: &AuthorizationPolicy) -> Self {
        match policy.action {
            _ if policy.dry_run => Self::default(),
            Action::Audit => Self::default(),
            Action::Allow => Self { allows: true, ..Self::default() },
            Action::Deny | Action::Custom(_) => Self { restricts: true, ..Self::default() },
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            allows: self.allows || other.allows,
            restricts: self.restricts || other.restricts,
            verifies_tokens: self.verifies_tokens || other.verifies_tokens,
        }
    }

    pub(super) fn is_enforced(self) -> bool {
        self != Self::default()
    }

    fn mixes_with(self, other: Self) -> bool {
        self.allows && other.allows
            || self.verifies_tokens && other.is_enforced()
            || other.verifies_tokens && self.is_enforced()
    }
}

/// The policies of a namespace and of the mesh that are not for waypoints.
pub(super) struct Others {
    /// `None`: there are too many to compare.
    targets: Option<Vec<(Target, Effects)>>,
    all: Effects,
}

impl Others {
    pub(super) fn new(namespace: &str, mesh: Option<&Security>, own: &Security) -> Self {
        let mut found: Vec<(&Target, Effects)> = vec![];
        for security in mesh.into_iter().chain([own]) {
            for one in &security.authorization {
                found.extend(one.targets.iter().map(|target| (target, Effects::of_policy(&one.policy))));
            }
            found.extend(security.jwt.iter().flat_map(|one| &one.targets).map(|target| (target, Effects::JWT)));
        }
        found.retain(|(target, _)| target.namespace.as_deref().is_none_or(|other| other == namespace));
        let all = found.iter().fold(Effects::default(), |all, (_, effects)| all.and(*effects));
        let copy = || found.iter().map(|(target, effects)| (Target::clone(target), *effects)).collect();
        Self { targets: (found.len() <= MAX_COMPARED).then(copy), all }
    }

    /// Returns true if one set with these and the policies of a waypoint could allow more at some workload of `bound`.
    pub(super) fn would_mix(&self, of_waypoint: Effects, bound: &Target) -> bool {
        let mixes = |(target, effects): &(Target, Effects)| of_waypoint.mixes_with(*effects) && overlap(target, bound);
        of_waypoint.mixes_with(self.all) && self.targets.as_ref().is_none_or(|targets| targets.iter().any(mixes))
    }
}

/// Returns true if some workload could have the labels of both. Ports do not count, which errs towards a denial.
fn overlap(one: &Target, other: &Target) -> bool {
    one.labels.iter().all(|(name, value)| other.labels.get(name).is_none_or(|own| own == value))
}
