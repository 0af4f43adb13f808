//! Removes expired tokens from the membership history, which would otherwise grow with every token that a pipeline creates.
//! What remains grows only with joins, ejections, revocations and other decisions.

use std::collections::BTreeSet;

use isthmus_wire::federation::SignedMembershipChange;

use super::{Command, Pruning, State, generation, history, membership::verify_envelope};

impl State {
    /// Returns true if the history has been pruned.
    pub(crate) fn is_pruned(&self) -> bool {
        history::expired_before(&self.membership_history) > 0
    }

    /// Returns the number of changes that a pruning with this time would remove.
    pub(crate) fn count_prunable(&self, expired_before: u64) -> usize {
        self.prunable(expired_before).len()
    }

    /// Returns the indexes of the entries that a pruning removes.
    fn prunable(&self, expired_before: u64) -> BTreeSet<usize> {
        let mut used = BTreeSet::new();
        for command in &self.membership_history {
            if let Command::Join { token, .. } = command {
                // A join with a shared token names a token that is derived from it.
                used.extend([token.as_str(), token.split('/').next().unwrap_or(token)]);
            }
        }
        let is_unused = |command: &Command| command.expired_token(expired_before).is_none_or(|id| !used.contains(&*id));
        // The history before a generation stays as it is, because the survivors of a takeover have signed its digest.
        let first = generation::find_last(&self.membership_history).map_or(0, |(at, _)| at);
        let entries = self.membership_history.iter().enumerate().skip(first);
        entries
            .filter(|(_, command)| command.is_removable(expired_before) && is_unused(command))
            .map(|(at, _)| at)
            .collect()
    }

    /// Verifies a pruning. Returns false if it repeats an earlier one.
    pub(super) fn check_pruning(&self, signed: &SignedMembershipChange, pruning: Pruning) -> Result<bool, String> {
        verify_envelope(signed, &self.mesh, &self.active_member(&signed.cluster)?.federation_key)?;
        self.check_operator(&signed.cluster)?;
        if pruning.expired_before <= history::expired_before(&self.membership_history) {
            return Ok(false);
        }
        if pruning.next_raft_id != self.next_raft_id() {
            return Err("a cluster has joined meanwhile, whose release may not know pruning".into());
        }
        Ok(true)
    }

    /// Applies the pruning in `command`.
    pub(super) fn prune(
        &mut self,
        command: Command,
        signed: &SignedMembershipChange,
        pruning: Pruning,
    ) -> Result<(), String> {
        if !self.check_pruning(signed, pruning)? {
            return Ok(());
        }
        let removed = self.prunable(pruning.expired_before);
        let mut kept = vec![];
        for (at, entry) in self.membership_history.iter().enumerate() {
            match entry.gap().or(removed.contains(&at).then_some(1)) {
                Some(changes) => history::push_gap(&mut kept, changes),
                None => kept.push(entry.clone()),
            }
        }
        kept.push(command);
        // The replay makes this the very state that a member gets from a snapshot.
        let pruned = Self::from_history(&kept)?;
        *self = Self { statements: std::mem::take(&mut self.statements), ..pruned };
        Ok(())
    }
}
