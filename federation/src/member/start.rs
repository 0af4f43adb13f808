//! Starts Raft: with the identity on disk, or with the new one of a member that bootstraps or joins a mesh.

use std::{io, sync::Arc};

use isthmus_base::disk;
use isthmus_wire::federation::MemberRecord;
use prost::Message;
use tokio::sync::mpsc;

use super::{Member, MemberIdentity, background, exclusion::CheckedSessions};
use crate::{
    error::{Error, Refusal},
    log_check::{LogCheck, Owner},
    problems::Kind,
    raft::{
        self, Node, Raft,
        log::Log,
        network::Network,
        state_machine::{StateEvent, StateMachine},
    },
    state::{Generation, State},
};

/// The format of `member.json`.
const FORMAT_VERSION: u32 = 2;

/// The open files of Raft.
struct Storage {
    log: Log,
    machine: StateMachine,
    changes: mpsc::UnboundedReceiver<StateEvent>,
}

impl Storage {
    /// Replaces what an interrupted restore may have left.
    fn reset(&self, raft_id: u64, cluster: &str, restored: Option<State>) -> io::Result<()> {
        let start = match restored {
            Some(state) => Some(self.machine.restore(state, raft_id, Node { cluster: cluster.to_owned() })?),
            None => self.machine.clear().map(|()| None)?,
        };
        self.log.reset(start, raft_id)
    }
}

impl Member {
    /// Continues with the identity on disk, if there is one.
    pub(super) async fn resume(self: &Arc<Self>) -> Result<(), Error> {
        let identity = disk::load_and_migrate::<MemberIdentity>(self.file("member.json"), FORMAT_VERSION);
        match (identity.map_err(Error::from_state_file)?, self.load_succession()?) {
            (stored, Some(succession)) => self.succeed(succession, stored).await,
            (Some(identity), None) => self.resume_as(identity).await,
            (None, None) => {
                if let Err(problem) = self.check_had_no_mesh() {
                    self.problems.raise(Kind::LostMesh, self.cluster(), problem);
                }
                Ok(())
            }
        }
    }

    pub(super) async fn resume_as(self: &Arc<Self>, identity: MemberIdentity) -> Result<(), Error> {
        let storage = self.open_storage(&identity, false)?;
        self.start(identity, storage).await?;
        self.finish_bootstrap()
            .await
            .unwrap_or_else(|refusal: Refusal| tracing::error!(%refusal, "no mesh was started"));
        Ok(())
    }

    /// Stores a new identity and starts Raft with it.
    ///
    /// The log exists before the identity. A process that ends in between leaves a member without a mesh, which can
    /// bootstrap or join again; an identity without a log looks like lost data.
    pub(crate) async fn adopt_identity(self: &Arc<Self>, identity: MemberIdentity) -> Result<(), Error> {
        self.adopt(identity, None).await
    }

    /// As [`Member::adopt_identity`]. With a restored state, the log begins with it, and this member is the only voter.
    pub(super) async fn adopt(
        self: &Arc<Self>,
        identity: MemberIdentity,
        restored: Option<State>,
    ) -> Result<(), Error> {
        let storage = self.open_storage(&identity, true)?;
        let reset = storage.reset(identity.raft_id, self.cluster(), restored);
        reset.map_err(|error| Error::Raft(error.to_string()))?;
        disk::store_versioned(self.file("member.json"), FORMAT_VERSION, &identity)?;
        self.start(identity, storage).await
    }

    fn open_storage(&self, identity: &MemberIdentity, is_new: bool) -> Result<Storage, Error> {
        let (events, changes) = mpsc::unbounded_channel();
        let log = Log::open(&self.file("log.redb"), is_new)?;
        let machine = StateMachine::open(&self.file("state.redb"), identity.membership_history.clone(), events)?;
        if !is_new {
            log.check_follows(machine.applied(), &self.file("state.redb"))?;
        }
        Ok(Storage { log, machine, changes })
    }

    async fn start(self: &Arc<Self>, identity: MemberIdentity, storage: Storage) -> Result<(), Error> {
        let Storage { log, machine, changes } = storage;
        self.start_membership(&identity).map_err(Error::from_state_file)?;
        let config = raft::config(&identity.mesh, self.config.timing)?;
        let owner = Owner {
            mesh: identity.mesh.clone(),
            cluster: self.cluster().to_owned(),
            raft_id: identity.raft_id,
            generation: Generation::of(&identity.membership_history),
        };
        let check = LogCheck::open(log.clone(), machine.clone(), owner);
        let check = Arc::new(check.map_err(|error| Error::Raft(error.to_string()))?);
        let _ = self.log_check.set(Arc::clone(&check));
        let transport = CheckedSessions { sessions: self.sessions.clone(), check };
        let network = Network { transport: transport.clone(), timing: self.config.timing };
        let raft = Raft::new(identity.raft_id, config, network, log, machine.clone()).await;
        let raft = raft.map_err(|error| Error::Raft(error.to_string()))?;
        tokio::spawn(raft::timers::run(raft.clone(), self.config.timing, transport));
        let at_join = State::from_history(&identity.membership_history).ok();
        for encoded in &identity.members {
            if let Ok(mut record) = MemberRecord::decode(encoded.0.as_slice()) {
                // The issuer's entry also has the roots of the token. Control accepts an entry only as it was signed.
                let signed = at_join.as_ref().and_then(|state| state.member(&record.cluster));
                if let Some(signed) = signed.filter(|signed| signed.roots != record.roots) {
                    let given = std::mem::replace(&mut record.roots, signed.roots.clone());
                    self.store.set_roots_at_join(record.raft_id, given);
                }
                self.store.update_member(&identity.mesh, record);
            }
        }
        machine.with_state(|state| self.store.load_state(state));
        self.update_trust();
        let _ = self.raft.set((raft, machine, identity));
        self.problems.clear(Kind::LostMesh, self.cluster());
        self.merge_ahead(vec![], None);
        background::spawn(self, changes);
        self.started.notify_waiters();
        Ok(())
    }
}
