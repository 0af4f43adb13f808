//! A running member: its configuration, sessions, statement store and Raft, and the tasks that join them.

mod addresses;
mod admission;
mod ahead;
mod background;
mod bootstrap;
mod compaction;
mod departure;
mod details;
mod dial;
mod exclusion;
mod first_state;
mod heartbeats;
mod intervals;
mod introduction;
mod keys;
mod local_ejection;
mod own_statements;
mod progress;
mod propose;
mod pruning;
mod quorum;
mod raft_membership;
mod relocate;
mod repair;
mod requests;
mod restore;
mod revoke;
mod rotation;
mod standing;
mod start;
mod statements;
mod status;
mod succession;
mod summaries;
mod takeover;
mod transfer_vote;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use isthmus_base::{drain::Drain, errors::root_cause, federation_key::KeyRing, identity::Identity};
use isthmus_wire::{federation::MemberDetails, signing::FederationKey};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(crate) use self::{
    local_ejection::EjectionStatus,
    takeover::{TakeoverProgress, TakeoverRequest},
};
use crate::{
    address_hints::AddressHints,
    batch::Pending,
    config::Config,
    dialer::DialErrors,
    error::{Error, Refusal},
    exchange::{calls::Controls, summaries::Summaries},
    log_check::LogCheck,
    problems::Problems,
    raft::{Raft, TypeConfig, snapshot_transfer::IncomingSnapshot, state_machine::StateMachine},
    session::Sessions,
    state::{Blob, Command, MembershipChange, State},
    store::StatementStore,
    voters::lag::Lag,
};

/// The identity of a member, fixed when it bootstraps or joins a mesh, and stored in `member.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberIdentity {
    /// The Raft id.
    pub raft_id: u64,
    /// The domain of the mesh.
    pub mesh: String,
    /// The members at that time, as encoded `MemberRecord`s. The member dials them until it has the log.
    pub members: Vec<Blob>,
    /// The membership history at that time. A log with another history belongs to another mesh.
    #[serde(rename = "deeds")]
    pub membership_history: Vec<Command>,
}

/// A federation member. All its tasks share it.
pub struct Member {
    /// The configuration.
    pub config: Config,
    /// The certificate of the member, and the roots that it trusts.
    pub identity: Identity,
    /// The federation key with which the member was opened. [`Member::signing_key`] follows rotations.
    pub key: FederationKey,
    /// The sessions with other members.
    pub sessions: Sessions,
    /// The members and statements that this member knows.
    pub store: StatementStore,
    /// The latest summary of each cluster.
    pub summaries: Summaries,
    /// The replicas of the local control plane that accept calls.
    pub controls: Controls,
    /// The federation as the dashboard shows it, once a second.
    pub details: tokio::sync::watch::Sender<MemberDetails>,
    /// What this member finds wrong.
    pub problems: Problems,
    /// The addresses to advertise if the configuration has none.
    default_advertise: Mutex<Vec<String>>,
    address_hints: AddressHints,
    keys: Mutex<KeyRing>,
    /// What is wrong with the local federation key.
    key_problem: Mutex<Option<Refusal>>,
    /// Allows one step of a rotation at a time.
    last_key_change: tokio::sync::Mutex<Option<rotation::AppliedChange>>,
    /// Why dialling has failed, by cluster.
    dial_errors: Mutex<BTreeMap<String, DialErrors>>,
    /// When the last heartbeat of the local control went to the other members.
    last_heartbeat: Mutex<Option<Instant>>,
    waiting_heartbeats: heartbeats::WaitingHeartbeats,
    /// True once control has sent the roots of the local trust domain. It is locked while the trusted roots change.
    has_roots_from_control: Mutex<bool>,
    /// True once the store has what the other members hold under this cluster's name.
    has_own_statements: std::sync::atomic::AtomicBool,
    /// The keys of the summaries that control has published through this process.
    published_summaries: Mutex<BTreeSet<String>>,
    /// Locked after the replicated state.
    pending_statements: Mutex<Pending>,
    replication: Mutex<status::Replication>,
    repairs: repair::Repairs,
    /// Held while the changes ahead of the log or the local ejections change, so that their files change in the same order.
    membership_files: Mutex<()>,
    /// When a caller without a certificate last had changes of the membership verified.
    last_introduced_changes: Mutex<Option<Instant>>,
    /// Allows one bootstrap or join at a time, because the first decides what the member is.
    pub(crate) adoption_lock: tokio::sync::Mutex<()>,
    /// Lets this member admit one cluster at a time, because concurrent joins would compete for one Raft id.
    pub(crate) admission_lock: tokio::sync::Mutex<()>,
    /// Allows one change of the Raft voters at a time, because each takes two steps.
    membership_lock: tokio::sync::Mutex<()>,
    raft: tokio::sync::OnceCell<(Raft, StateMachine, MemberIdentity)>,
    /// Set before `raft`.
    log_check: OnceLock<Arc<LogCheck>>,
    incoming_snapshot: IncomingSnapshot,
    first_state: first_state::FirstState,
    lag: Mutex<Lag>,
    opened_at: Instant,
    started: tokio::sync::Notify,
    admission: admission::Admission,
    takeover: Mutex<takeover::Takeover>,
    /// Cancelled when this member has left a new log to its successor.
    superseded: tokio_util::sync::CancellationToken,
    drain: Drain,
}

impl Member {
    /// Opens a member. It continues with the identity on its disk, or waits until it bootstraps or joins a mesh.
    ///
    /// # Errors
    /// Fails if its state on disk is damaged.
    pub async fn open(
        config: Config,
        identity: Identity,
        key: FederationKey,
        drain: Drain,
    ) -> Result<Arc<Self>, Error> {
        let member = Arc::new(Self {
            address_hints: AddressHints::load(config.common.state_dir.join("addresses.json")),
            config,
            identity,
            keys: Mutex::new(KeyRing::new(key.clone())),
            key,
            key_problem: Mutex::default(),
            last_key_change: tokio::sync::Mutex::default(),
            sessions: Sessions::default(),
            store: StatementStore::default(),
            summaries: Summaries::default(),
            controls: Controls::default(),
            details: Default::default(),
            problems: Problems::default(),
            default_advertise: Mutex::default(),
            dial_errors: Mutex::default(),
            last_heartbeat: Mutex::default(),
            waiting_heartbeats: heartbeats::WaitingHeartbeats::default(),
            has_roots_from_control: Mutex::default(),
            has_own_statements: false.into(),
            published_summaries: Mutex::default(),
            pending_statements: Mutex::default(),
            replication: Mutex::default(),
            repairs: repair::Repairs::default(),
            membership_files: Mutex::default(),
            last_introduced_changes: Mutex::default(),
            adoption_lock: tokio::sync::Mutex::default(),
            admission_lock: tokio::sync::Mutex::default(),
            membership_lock: tokio::sync::Mutex::default(),
            raft: tokio::sync::OnceCell::new(),
            log_check: OnceLock::new(),
            incoming_snapshot: IncomingSnapshot::default(),
            first_state: first_state::FirstState::default(),
            lag: Mutex::default(),
            opened_at: Instant::now(),
            started: tokio::sync::Notify::new(),
            admission: Default::default(),
            takeover: Mutex::default(),
            superseded: Default::default(),
            drain,
        });
        member.check_keys(Duration::ZERO);
        member.load_local_ejections()?;
        member.load_consent()?;
        member.resume().await?;
        tokio::spawn(details::report_until_joined(Arc::clone(&member)));
        tokio::spawn(keys::watch_keys(Arc::clone(&member)));
        Ok(member)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.config.common.state_dir.join(name)
    }

    /// Returns the name of the member's cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        self.config.common.cluster.as_str()
    }

    /// Returns true if the member belongs to a mesh.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.raft.initialized()
    }

    pub(crate) fn state_machine(&self) -> Option<&StateMachine> {
        self.raft.get().map(|(_, machine, _)| machine)
    }

    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get().map(|(raft, _, _)| raft)
    }

    pub(crate) fn mesh(&self) -> String {
        self.raft.get().map_or_else(String::new, |(_, _, identity)| identity.mesh.clone())
    }

    /// Calls `read` with the replicated state.
    ///
    /// # Errors
    /// Fails if this member belongs to no mesh.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> Result<T, Refusal> {
        self.state_machine().ok_or_else(Refusal::not_joined).map(|machine| machine.with_state(read))
    }

    /// Signs a membership change as this cluster, and writes it to the log.
    ///
    /// # Errors
    /// As [`Member::write`].
    pub(crate) async fn change_membership(&self, change: MembershipChange) -> Result<(), Refusal> {
        self.write(change.sign(&self.mesh(), self.cluster(), &self.signing_key())).await
    }

    /// Waits until Raft stops by itself, and returns the reason: the disk failed, or the leader sent data that does not
    /// continue the history of this mesh.
    pub(crate) async fn raft_stopped(&self) -> String {
        let reason = self.raft_ended().await;
        // Raft also reports an orderly shutdown as a fatal error, which control would show as a fault after a restart.
        if self.drain.is_draining() {
            return std::future::pending().await;
        }
        reason
    }

    async fn raft_ended(&self) -> String {
        let raft = loop {
            let started = self.started.notified();
            match self.raft() {
                Some(raft) => break raft,
                None => started.await,
            }
        };
        let mut metrics = raft.metrics();
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return without_type_name(&root_cause(fatal)).to_owned();
            }
            if metrics.changed().await.is_err() {
                return "raft ended".into();
            }
        }
    }
}

fn raft_metrics(raft: &Raft) -> openraft::RaftMetrics<TypeConfig> {
    raft.metrics().borrow_watched().clone()
}

/// openraft puts the Rust type of a storage error before its message, which tells a user nothing.
fn without_type_name(message: &str) -> &str {
    match message.split_once(": ") {
        Some((name, rest)) if name.contains("::") && !name.contains(' ') => rest,
        _ => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storage_error_loses_only_its_rust_type() {
        let full = openraft::AnyError::new(&std::io::Error::other("I/O error: No space left on device"));
        assert_eq!(without_type_name(&full.to_string()), "I/O error: No space left on device");
        assert_eq!(without_type_name("cannot reach [::1]:15012: refused"), "cannot reach [::1]:15012: refused");
    }
}
