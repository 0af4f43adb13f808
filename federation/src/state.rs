//! The replicated state of the federation: a pure state machine. It applies the commands of the Raft log, and equal
//! logs produce equal states on every member.
//!
//! The state machine does not trust the Raft leader. It verifies every statement, join entry and membership change with
//! keys that the log itself established (docs/architecture/decisions.md, 9), and a command that fails changes nothing. A snapshot
//! gets the same treatment: it contains the signed messages, and loading it applies them again (`snapshot`).

mod apply;
mod command;
mod describe;
mod generation;
pub(crate) mod history;
mod key_change;
mod membership;
mod plan;
mod pruning;
mod pruning_entry;
mod rotation;
mod shared;
mod shared_tokens;
mod snapshot;
mod statements;
mod takeover;
mod tokens;
mod verified;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_types::statement::{
    Version,
    lww_map::{self, Outcome},
};
use isthmus_wire::federation::{MemberRecord, SignedStatement};
use serde::Deserialize;

use self::pruning_entry::Pruning;
pub(crate) use self::shared_tokens::SharedToken;
pub use self::{
    command::{Blob, Command, CommandResponse},
    generation::Generation,
    key_change::{KeyChange, KeyStep},
    membership::MembershipChange,
    plan::{Agreement, Plan},
    statements::{verified_write, version_of},
    verified::verify_ahead,
};
pub(crate) use self::{
    shared::{Hash, Verified},
    statements::{ClusterStatements, Update, is_summary_key},
    verified::{is_extension_signed_with, verify_extensions_ahead},
};

/// What tests of this crate need. It is no interface for other programs.
#[doc(hidden)]
pub mod internal {
    pub use crate::state::pruning_entry::Pruning;
}

/// A join token as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRecord {
    /// The cluster that may redeem it.
    pub cluster: String,
    /// SHA-256 of its secret.
    pub hash: Blob,
    /// The expiry in Unix seconds.
    pub expires: u64,
    /// The cluster that issued it.
    pub issuer: String,
    /// The federation key that redeemed it.
    pub redeemed_by: Option<Blob>,
}

/// The members, tokens and statements of a mesh.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "snapshot::StateSnapshot")]
pub struct State {
    mesh: String,
    /// Every command that changed the membership, in order. All other fields but `statements` follow from it.
    membership_history: Vec<Command>,
    members: BTreeMap<String, MemberRecord>,
    tokens: BTreeMap<String, TokenRecord>,
    shared_tokens: shared_tokens::SharedTokens,
    /// The federation keys of ejected clusters.
    ejected_keys: BTreeSet<Blob>,
    /// The federation keys that rotations have replaced.
    retired_keys: BTreeSet<Vec<u8>>,
    /// The positions in the history at which each cluster has changed the key of its current installation.
    key_changes: BTreeMap<String, Vec<usize>>,
    /// Counts the changes of the operators.
    operators_generation: u64,
    last_raft_id: u64,
    statements: BTreeMap<String, statements::ClusterStatements>,
}

/// What a command changed.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// A member joined, changed or was ejected.
    Member(MemberRecord),
    /// A token with this id was issued.
    Token(String),
    /// A statement was added.
    Statement(SignedStatement),
}

impl State {
    /// Returns the domain of the mesh, which is empty before the bootstrap.
    #[must_use]
    pub fn mesh(&self) -> &str {
        &self.mesh
    }

    /// Returns all members, including ejected ones.
    pub fn members(&self) -> impl Iterator<Item = &MemberRecord> {
        self.members.values()
    }

    /// Returns the member of a cluster.
    #[must_use]
    pub fn member(&self, cluster: &str) -> Option<&MemberRecord> {
        self.members.get(cluster)
    }

    /// Returns true if this federation key was ejected.
    #[must_use]
    pub fn is_ejected(&self, key: &Blob) -> bool {
        self.ejected_keys.contains(key)
    }

    /// Returns true if a cluster is an operator of the mesh.
    pub(crate) fn is_operator(&self, cluster: &str) -> bool {
        self.member(cluster).is_some_and(|member| member.operator)
    }

    /// Returns a token by its id.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<&TokenRecord> {
        self.tokens.get(id)
    }

    /// Returns the Raft id for the next member. Ids are never reused.
    #[must_use]
    pub fn next_raft_id(&self) -> u64 {
        self.last_raft_id.saturating_add(1)
    }

    /// Returns the generation for the next list of operators.
    #[must_use]
    pub fn next_operators_generation(&self) -> u64 {
        self.operators_generation + 1
    }

    /// Returns every command that changed the membership, in order. One entry may stand for a run of expired tokens.
    #[must_use]
    pub fn membership_history(&self) -> &[Command] {
        &self.membership_history
    }

    /// Returns the statements that are in force.
    pub fn active_statements(&self) -> impl Iterator<Item = SignedStatement> + '_ {
        self.statements.values().flat_map(statements::ClusterStatements::active).filter_map(Verified::decode)
    }

    /// Returns true if the log has this statement or a newer one under its key, signed with the current key of its
    /// cluster. The statements of a reinstalled cluster do not count until its new join entry has been applied.
    #[must_use]
    pub fn contains(&self, statement: &SignedStatement) -> bool {
        self.statements.get(&statement.cluster).is_some_and(|statements| {
            statements.contains(statement) && (statements.has_exactly(statement) || self.verify(statement).is_some())
        })
    }

    /// Returns the highest version among a cluster's statements.
    #[must_use]
    pub fn highest_version(&self, cluster: &str) -> Version {
        self.statements.get(cluster).map(statements::ClusterStatements::highest_version).unwrap_or_default()
    }

    /// Returns everything that a new member needs: the statements that began the epochs, those in force, and the
    /// deletions, which keep older statements out.
    pub fn all_statements(&self) -> impl Iterator<Item = SignedStatement> + '_ {
        self.statements
            .values()
            .flat_map(statements::ClusterStatements::all)
            .filter_map(|(_, statement)| statement.decode())
    }

    /// Returns true if the log has a statement in force under this key, and the cluster still signs with the same
    /// federation key.
    pub(crate) fn has_with_current_key(&self, cluster: &str, key: &str) -> bool {
        let Some(member) = self.member(cluster) else { return false };
        let latest = self.statements.get(cluster).and_then(|latest| latest.get(key));
        // The check of the signer hashes the statement, and only a rotation leaves statements of another key.
        let is_current =
            |latest: &Verified| member.second_key().is_none() || latest.is_signed_by(&member.federation_key);
        latest.is_some_and(|latest| !latest.is_deletion && is_current(latest))
    }

    /// Returns a copy of the members and tokens.
    pub(crate) fn without_statements(&self) -> Self {
        Self { statements: BTreeMap::new(), ..self.clone() }
    }

    /// Returns a digest that is equal on all members that have applied the same log.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let of_member = |member: &MemberRecord| {
            let key = Hash::of([&member.federation_key]).fingerprint();
            let statements = self.statements.get(&member.cluster).map_or(0, ClusterStatements::digest);
            [member.raft_id, key, member.ejected.into(), member.operator.into(), statements]
        };
        let numbers = self.members().flat_map(of_member).chain([history::length(&self.membership_history) as u64]);
        Hash::of(numbers.map(u64::to_be_bytes)).fingerprint()
    }

    /// Applies a command. Returns its result and what it changed.
    pub fn apply(&mut self, command: Command) -> (CommandResponse, Vec<Change>) {
        if let Some((signed, pruning)) = command.pruning() {
            let pruned = self.prune(command, &signed, pruning);
            return (pruned.map_or_else(CommandResponse::Refused, |()| CommandResponse::Applied), vec![]);
        }
        let applied = match &command {
            Command::Bootstrap { mesh, record } => self.bootstrap(mesh, record),
            Command::Join { token, record } => self.join(token, record),
            Command::ChangeMembership { change } => match command.key_change() {
                Some((signed, step)) => self.change_key(&signed, step),
                None => self.apply_membership_change(change),
            },
            Command::Statements { statements } => return (CommandResponse::Applied, self.apply_statements(statements)),
        };
        match applied {
            Ok(changes) => {
                if !changes.is_empty() {
                    self.account_for(&command, &changes);
                    self.membership_history.push(command);
                }
                (CommandResponse::Applied, changes)
            }
            Err(reason) => (CommandResponse::Refused(reason), vec![]),
        }
    }

    fn apply_statements(&mut self, statements: &[Blob]) -> Vec<Change> {
        let mut changes = vec![];
        let decoded: Vec<_> =
            statements.iter().filter_map(|encoded| Some((encoded, statements::decode(encoded)?))).collect();
        verify_ahead(decoded.iter().filter_map(|(_, statement)| Some((statement, self.key_of_signer(statement)?))));
        for (encoded, statement) in decoded {
            let update = self.key_of_signer(&statement).and_then(|key| Update::verify(&statement, &encoded.0, key));
            let Some(update) = update else { continue };
            let latest = self.statements.entry(statement.cluster.clone()).or_default();
            if latest.apply(&statement, update) == Outcome::Applied {
                changes.push(Change::Statement(statement));
            }
        }
        changes
    }

    /// Returns what a statement writes, if its own cluster signed it and is a member.
    #[must_use]
    pub fn verify(&self, statement: &SignedStatement) -> Option<lww_map::Write<()>> {
        verified_write(statement, self.key_of_signer(statement)?)
    }

    fn key_of_signer(&self, statement: &SignedStatement) -> Option<&[u8]> {
        let member = self.member(&statement.cluster).filter(|member| !member.ejected && statement.mesh == self.mesh)?;
        Some(member.key_for(statement))
    }
}
