//! The invariants, one in each file. Each checks every event of a run.

mod committed_writes_survive;
mod latest_statements_replicated;
mod members_agree;
mod no_forged_content;
mod one_entry_per_index;
mod one_leader_per_term;
mod only_older_copies_excluded;
mod token_admits_one_key;
mod versions_never_decrease;
mod watchers_see_every_revision;

use crate::simulation::checker::Invariant;

/// Returns all invariants.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<one_leader_per_term::OneLeaderPerTerm>::default(),
        Box::<one_entry_per_index::OneEntryPerIndex>::default(),
        Box::<committed_writes_survive::CommittedWritesSurvive>::default(),
        Box::<only_older_copies_excluded::OnlyOlderCopiesExcluded>::default(),
        Box::<token_admits_one_key::TokenAdmitsOneKey>::default(),
        Box::<no_forged_content::NoForgedContent>::default(),
        Box::<versions_never_decrease::VersionsNeverDecrease>::default(),
        Box::<watchers_see_every_revision::WatchersSeeEveryRevision>::default(),
        Box::<members_agree::MembersAgree>::default(),
        Box::<latest_statements_replicated::LatestStatementsReplicated>::default(),
    ]
}
