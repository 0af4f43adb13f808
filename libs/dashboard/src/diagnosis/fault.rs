//! An application that hangs, is overloaded, fails or is slow in one cluster.

use std::collections::BTreeSet;

use isthmus_mesh::name::ClusterName;

use crate::{
    api::overview::ProblemKind,
    state::declines::finding::{Condition, Finding},
};

pub(super) struct Fault<'a> {
    pub(super) kind: ProblemKind,
    pub(super) service: &'a str,
    pub(super) cluster: &'a ClusterName,
    /// A cluster whose clients suffer from it.
    pub(super) client: &'a ClusterName,
    /// What is wrong, without what the mesh does about it.
    pub(super) text: String,
    /// `None`: it shows only in the results of requests.
    pub(super) declines: Option<&'a Finding>,
    pub(super) must_last_ms: u64,
}

impl<'a> Fault<'a> {
    pub(super) fn of_declines(finding: &'a Finding) -> Option<Self> {
        let Finding { service, cluster, condition, clients, .. } = finding;
        let kind = match condition {
            Condition::Hanging => ProblemKind::Hanging,
            Condition::Overloaded => ProblemKind::Overloaded,
            Condition::Failing => ProblemKind::Errors,
        };
        let caller = finding.caller.as_ref().map(|caller| format!(" for requests of {caller}")).unwrap_or_default();
        let text = format!("{service} {} in {}{caller}", condition.verb(), finding.location());
        let client = clients.first()?;
        Some(Self { kind, service, cluster, client, text, declines: Some(finding), must_last_ms: 0 })
    }

    /// Returns true if other pods of the cluster are known to be well.
    pub(super) fn is_partial(&self) -> bool {
        self.declines.is_some_and(|finding| finding.is_partial)
    }

    /// Returns true if it is the cause of the other faults of its service in its cluster.
    fn explains_others(&self) -> bool {
        self.declines.is_some() || self.kind == ProblemKind::Hanging
    }
}

/// Drops the faults that follow from others. An overloaded service is also slow, and its requests time out. Declines say
/// most about the cause, and missing answers say more than slow ones.
pub(super) fn without_consequences(mut faults: Vec<Fault<'_>>) -> Vec<Fault<'_>> {
    let places = |matches: fn(&Fault<'_>) -> bool| -> BTreeSet<_> {
        faults.iter().filter(|fault| matches(fault)).map(|fault| (fault.service, fault.cluster)).collect()
    };
    let declining = places(|fault| fault.declines.is_some());
    let explained = places(|fault| fault.explains_others());
    faults.retain(|fault| {
        let causes = if fault.explains_others() { &declining } else { &explained };
        fault.declines.is_some() || !causes.contains(&(fault.service, fault.cluster))
    });
    faults
}
