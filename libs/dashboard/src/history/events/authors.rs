//! The authors of policy edits. A policy arrives in the federation's log and its author in the summary of its cluster,
//! in either order.

use isthmus_mesh::name::ClusterName;

use crate::{history::journal::Journal, state::State};

/// How long an edit waits for its author. Policies in files and those of older releases have none.
pub(super) const WAIT_MS: u64 = 60_000;
/// The number of edits that wait.
const MAX_WAITING: usize = 200;

/// An edit without an author yet.
#[derive(Debug)]
pub(crate) struct Edit {
    /// The key of its event.
    pub(crate) key: String,
    pub(crate) cluster: ClusterName,
    /// Its key in [`crate::summary::Config::authors`].
    pub(crate) revision: String,
    pub(crate) seen_ms: u64,
}

/// Adds the authors that have arrived to their events, and keeps the other edits.
pub(crate) fn add(edits: &mut Vec<Edit>, state: &State, journal: &mut Journal) {
    edits.truncate(MAX_WAITING);
    edits.retain(|edit| {
        let author = state.last_summary(&edit.cluster).and_then(|summary| summary.config.authors.get(&edit.revision));
        if let Some(author) = author {
            journal.amend(&edit.key, |event| event.by = Some(crate::clip(author, 128)));
        }
        author.is_none() && state.now_ms.saturating_sub(edit.seen_ms) < WAIT_MS
    });
}
