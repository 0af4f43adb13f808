//! Changes of the membership that a member has learned from its peers before its log has them.
//!
//! They are applied to a copy of the committed state, with all checks of the log, and again whenever the log grows. So
//! they never fork the history, and the log wins every conflict. A peer cannot prove that a change is committed, so a
//! change counts only if an operator has signed it, or if it is a join that a third member passes on. Otherwise a
//! compromised member could admit a cluster that no operator sees. A cluster also vouches for the changes of its own key.

use std::collections::BTreeSet;

use isthmus_wire::federation::MemberRecord;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::state::{Change, Command, KeyChange, State};

/// The changes that are ahead of the log, in the order in which they apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead(Vec<Command>);

impl Ahead {
    /// The most changes that a peer sends at once.
    pub const MAX_OFFERED: usize = 2048;

    /// Returns the changes.
    #[must_use]
    pub fn commands(&self) -> &[Command] {
        &self.0
    }

    /// Adds the changes that a peer offers, and drops those that `committed` has or refuses. `witness` is the cluster of
    /// the peer, if it is authenticated. Returns the join entries that differ from the committed ones.
    pub fn merge(&mut self, committed: &State, offered: Vec<Command>, witness: Option<&str>) -> Vec<MemberRecord> {
        let known = self.0.iter();
        let offered = offered.iter().take(Self::MAX_OFFERED);
        let mut merged = self.replay(committed, known.clone().chain(offered.clone()), witness);
        if !self.0.is_empty() {
            // An earlier peer may have left out a change that has to come first. No order may undo a known change.
            let reordered = self.replay(committed, offered.chain(known), witness);
            if merged.commands.iter().all(|command| reordered.commands.contains(command)) {
                merged = reordered;
            }
        }
        self.0 = merged.commands;
        let is_changed = |record: &&MemberRecord| committed.member(&record.cluster) != Some(*record);
        let mut records: Vec<_> = merged.state.members().filter(is_changed).cloned().collect();
        // Watchers verify a join entry with that of its issuer.
        records.sort_by_key(|record| record.raft_id);
        records
    }

    fn replay<'a>(
        &self,
        committed: &State,
        commands: impl Iterator<Item = &'a Command>,
        witness: Option<&str>,
    ) -> Replayed {
        let mut state = committed.clone();
        let mut applied = vec![];
        let mut redeemed = BTreeSet::new();
        for command in commands {
            if !is_vouched_for(command, &state, witness) && !self.0.contains(command) {
                continue;
            }
            if is_too_far_ahead(command, committed) {
                continue;
            }
            let Some(change) = state.apply(command.clone()).1.pop() else { continue };
            if let Command::Join { token, .. } = command {
                redeemed.insert(token);
            }
            applied.push((command, change));
        }
        // Every member can sign any number of tokens.
        applied.retain(|(_, change)| !matches!(change, Change::Token(id) if !redeemed.contains(id)));
        Replayed { commands: applied.into_iter().map(|(command, _)| command.clone()).collect(), state }
    }
}

/// The commands that had an effect, and the state after them.
struct Replayed {
    commands: Vec<Command>,
    state: State,
}

/// Every member can sign any number of changes of its key.
fn is_too_far_ahead(command: &Command, committed: &State) -> bool {
    command.key_change().is_some_and(|(signed, change)| {
        let known = committed.member(&signed.cluster).map_or(0, |member| member.key_version);
        change.key_version.saturating_sub(known) > KeyChange::MAX_AHEAD as u64
    })
}

fn is_vouched_for(command: &Command, state: &State, witness: Option<&str>) -> bool {
    match command {
        // The state accepts ejections and lists of operators only from operators. A pruning can wait for the log.
        Command::ChangeMembership { .. } => command.pruning().is_none(),
        Command::Join { record, .. } => MemberRecord::decode(record.0.as_slice()).is_ok_and(|record| {
            let is_by_operator = state.member(&record.issuer).is_some_and(|issuer| issuer.operator);
            let is_witnessed = witness.is_some_and(|witness| witness != record.issuer && witness != record.cluster);
            // A cluster that admits itself begins another generation, which no member follows by itself.
            record.issuer != record.cluster && (is_by_operator || is_witnessed)
        }),
        Command::Bootstrap { .. } | Command::Statements { .. } => false,
    }
}
