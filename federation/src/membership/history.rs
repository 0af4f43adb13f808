//! The membership as a history of signed commands, which peers, backups and takeovers need in order to verify it.

use isthmus_wire::federation::MemberRecord;

use super::{Ahead, Effect, Membership};
use crate::state::{Command, MembershipChange, State, history};

/// The result of [`Membership::merge`].
pub(crate) struct Merged {
    committed: State,
    changes: Ahead,
    records: Vec<MemberRecord>,
}

impl Membership {
    /// Begins with the history that this member was given, and with the changes ahead that an earlier run has stored. These
    /// changes count once they are merged.
    pub(crate) fn start(&mut self, history: &[Command], changes_ahead: Ahead) {
        self.history_at_start = history.into();
        self.changes_ahead = changes_ahead;
    }

    pub(crate) fn changes_ahead(&self) -> &Ahead {
        &self.changes_ahead
    }

    /// Returns the committed history. A new member knows more of it than its log has.
    pub(crate) fn committed_history<'a>(&'a self, log: &'a State) -> &'a [Command] {
        if self.has_caught_up(log) { log.membership_history() } else { &self.history_at_start }
    }

    /// Returns true once the log has brought all changes with which this member has started.
    pub(crate) fn has_caught_up(&self, log: &State) -> bool {
        history::length(log.membership_history()) >= history::length(&self.history_at_start)
    }

    /// Returns the changes for a peer that knows the first `known` committed changes.
    pub(crate) fn changes_after<'a>(&'a self, log: &'a State, known: usize) -> impl Iterator<Item = &'a Command> {
        let committed = history::after(self.committed_history(log), known);
        committed.chain(self.changes_ahead.commands()).take(Ahead::MAX_OFFERED)
    }

    /// Applies the known and the offered changes on top of the committed ones, as [`Ahead::merge`] does. Verifying them
    /// takes long, so this is a step of its own before [`Membership::adopt`].
    ///
    /// # Errors
    /// Fails if the history with which this member has started is not valid.
    pub(crate) fn merge(&self, log: State, offered: Vec<Command>, witness: Option<&str>) -> Result<Merged, String> {
        let committed = self.committed_state(log)?;
        let mut changes = self.changes_ahead.clone();
        let records = changes.merge(&committed, offered, witness);
        Ok(Merged { committed, changes, records })
    }

    /// Puts merged changes in force.
    pub(crate) fn adopt(&mut self, merged: Merged) -> Vec<Effect> {
        self.changes_ahead = merged.changes;
        self.set_ahead(&merged.committed, merged.records)
    }

    /// Returns a state with the changes of all sources, with which a backup, a restore or a takeover begins. `sign` signs a
    /// local ejection as the local cluster.
    ///
    /// # Errors
    /// As [`Membership::merge`].
    pub(crate) fn to_state(&self, log: State, sign: impl Fn(MembershipChange) -> Command) -> Result<State, String> {
        let mut state = self.committed_state(log)?;
        for command in self.changes_ahead.commands() {
            state.apply(command.clone());
        }
        for (cluster, key) in self.local_ejections.clone() {
            state.apply(sign(MembershipChange::Eject { cluster, key }));
        }
        Ok(state)
    }

    fn committed_state(&self, log: State) -> Result<State, String> {
        if self.has_caught_up(&log) { Ok(log) } else { State::from_history(&self.history_at_start) }
    }
}
