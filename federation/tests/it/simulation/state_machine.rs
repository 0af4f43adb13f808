//! Wraps the production state machine: reports what it applies to the checker, and injects bugs.

use std::{collections::BTreeMap, io};

use futures_util::{Stream, TryStreamExt, stream};
use isthmus_federation::{
    raft::state_machine::StateMachine,
    state::{Blob, Command, MembershipChange, version_of},
};
use isthmus_types::statement::Version;
use isthmus_wire::federation::{MemberRecord, SignedStatement};
use openraft::{
    Entry, EntryPayload, OptionalSend,
    alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
    storage::{EntryResponder, RaftStateMachine},
};
use prost::Message;

use crate::simulation::{
    bug::Bug,
    checker::{Checker, TraceEvent},
    context::Keys,
    disk::Disk,
    fixtures::MESH,
    types::SimTypeConfig,
};

/// The production state machine with its checks.
pub struct CheckedStateMachine {
    /// The production state machine.
    pub inner: StateMachine,
    /// The cluster of the member.
    pub cluster: String,
    /// The disk of the member. Commands applied after a power cut are not reported.
    pub disk: Disk,
    /// The boot of the disk in which the member started.
    pub boot: u64,
    /// Receives the events of the run.
    pub checker: Checker,
    /// The injected bug.
    pub bug: Option<Bug>,
    /// The keys of all clusters. Some bugs need what no member has.
    pub keys: Keys,
    /// For [`Bug::OldKeyVersionsKept`]: the highest version that each reinstalled cluster had before.
    pub old_key_versions: BTreeMap<String, Version>,
}

/// The effect of a bug on a command.
enum BugEffect {
    /// The command may have been changed.
    Changed,
    /// The command is skipped.
    Skipped,
    /// This command is applied before it.
    After(Command),
}

impl CheckedStateMachine {
    async fn apply_one(&mut self, mut entry: EntryResponder<SimTypeConfig>) -> Result<(), io::Error> {
        let log_id = entry.0.log_id;
        let command = match &entry.0.payload {
            EntryPayload::Normal(command) => Some(command.clone()),
            _ => None,
        };
        let mut entries = vec![];
        if let (Some(bug), EntryPayload::Normal(command)) = (self.bug, &mut entry.0.payload) {
            match self.apply_bug(bug, command, log_id.index) {
                BugEffect::Changed => {}
                BugEffect::Skipped => entry.0.payload = EntryPayload::Blank,
                BugEffect::After(first) => entries.push((Entry { log_id, payload: EntryPayload::Normal(first) }, None)),
            }
        }
        entries.push(entry);
        RaftStateMachine::<SimTypeConfig>::apply(&mut self.inner, stream::iter(entries.into_iter().map(Ok))).await?;
        if self.disk.boot() == self.boot {
            self.inner.with_state(|state| {
                self.checker.record(&TraceEvent::Applied {
                    cluster: &self.cluster,
                    index: log_id.index,
                    term: log_id.leader_id.term,
                    command: command.as_ref(),
                    state,
                });
            });
        }
        Ok(())
    }

    /// Changes a command as the bug would.
    fn apply_bug(&mut self, bug: Bug, command: &mut Command, index: u64) -> BugEffect {
        match (bug, command) {
            (Bug::CommandSkipped, Command::Statements { .. }) if index % 7 == self.boot % 7 => {
                return BugEffect::Skipped;
            }
            (Bug::OldKeyVersionsKept, Command::Statements { statements }) => {
                let is_newer = |encoded: &Blob| {
                    SignedStatement::decode(encoded.0.as_slice()).is_ok_and(|statement| {
                        let old = self.old_key_versions.get(&statement.cluster);
                        old.is_none_or(|old| version_of(&statement) > *old)
                    })
                };
                statements.retain(is_newer);
            }
            (Bug::OldKeyVersionsKept, Command::Join { record, .. }) => {
                let Ok(record) = MemberRecord::decode(record.0.as_slice()) else { return BugEffect::Changed };
                let highest = self.inner.with_state(|state| {
                    let statements = state.all_statements().filter(|statement| statement.cluster == record.cluster);
                    statements.map(|statement| version_of(&statement)).max()
                });
                self.old_key_versions.extend(highest.map(|highest| (record.cluster, highest)));
            }
            (Bug::TokenReusable, Command::Join { token, record }) => {
                let Ok(record) = MemberRecord::decode(record.0.as_slice()) else { return BugEffect::Changed };
                if let Some((copy, command)) = self.copy_of_used_token(token, &record.federation_key) {
                    *token = copy;
                    return BugEffect::After(command);
                }
            }
            _ => {}
        }
        BugEffect::Changed
    }

    /// Issues a copy of a token that another key has used, as if it had not been used.
    fn copy_of_used_token(&self, used: &str, key: &[u8]) -> Option<(String, Command)> {
        let token = self.inner.with_state(|state| state.token(used).cloned());
        let token = token.filter(|token| token.redeemed_by.as_ref().is_some_and(|redeemer| redeemer.0 != key))?;
        let id = format!("{used}, again");
        let issuer_key = self.keys.lock().get(&token.issuer).cloned()?;
        let cluster = token.cluster;
        let hash = token.hash;
        let expires = token.expires;
        let change = MembershipChange::IssueToken { id: id.clone(), cluster, hash, expires };
        Some((id, change.sign(MESH, &token.issuer, &issuer_key)))
    }
}

impl RaftStateMachine<SimTypeConfig> for CheckedStateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<SimTypeConfig>>, StoredMembershipOf<SimTypeConfig>), io::Error> {
        RaftStateMachine::<SimTypeConfig>::applied_state(&mut self.inner).await
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<SimTypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.try_next().await? {
            self.apply_one(entry).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.inner.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<SimTypeConfig>,
        bytes: Vec<u8>,
    ) -> Result<(), io::Error> {
        RaftStateMachine::<SimTypeConfig>::install_snapshot(&mut self.inner, meta, bytes).await?;
        if self.disk.boot() == self.boot {
            let index = meta.last_log_id.map_or(0, |id| id.index);
            self.inner.with_state(|state| {
                self.checker.record(&TraceEvent::SnapshotInstalled { cluster: &self.cluster, index, state })
            });
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<SimTypeConfig, Vec<u8>>>, io::Error> {
        RaftStateMachine::<SimTypeConfig>::get_current_snapshot(&mut self.inner).await
    }
}
