//! Ejections without a quorum. They take effect in the local cluster at once, also after a restart, and in the rest of
//! the mesh when they are committed.

use std::collections::BTreeMap;

use isthmus_base::disk;

use super::Member;
use crate::{
    error::{Error, Refusal},
    state::{Blob, MembershipChange},
};

/// The format of `shunned.json`.
const FORMAT_VERSION: u32 = 1;

/// Clusters that are ejected here and not in the log yet, each with its federation key.
pub(super) type LocalEjections = BTreeMap<String, Blob>;

/// The progress of an ejection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EjectionStatus {
    /// The ejection is in the log.
    Committed,
    /// The ejection is in effect in the local cluster only. It will be committed when there is a quorum. Contains the
    /// reason for the delay.
    Uncommitted(String),
}

impl Member {
    /// Ejects a cluster from the mesh. Without a quorum, ejects it locally until the log has it.
    ///
    /// # Errors
    /// Fails if there is no such member, if the local cluster is not an operator, or if the disk fails. Without `force`,
    /// it also fails if the quorum needs that member.
    pub(crate) async fn eject(&self, cluster: &str, force: bool) -> Result<EjectionStatus, Refusal> {
        let member = self.with_state(|state| state.member(cluster).cloned())?;
        let unknown = || Refusal::new(format!("{cluster} is not a member of this mesh"), "check `isthmus clusters`");
        let member = member.filter(|member| !member.ejected).ok_or_else(unknown)?;
        if cluster == self.cluster() {
            self.check_other_operator()?;
        }
        if self.is_operator() && !force {
            self.check_quorum_without(cluster).map_err(|Refusal { error, remedy }| {
                Refusal::new(error, format!("{remedy}; to cut off a compromised cluster at once, add --force"))
            })?;
        }
        // A compromised cluster must not escape by rotating its key.
        let key = Blob(member.installation_key().to_vec());
        let change = MembershipChange::Eject { cluster: cluster.to_owned(), key: key.clone() };
        let refusal = match self.change_membership(change).await {
            Ok(()) => return Ok(EjectionStatus::Committed),
            Err(refusal) => refusal,
        };
        if self.status().quorum || cluster == self.cluster() || !self.is_operator() {
            return Err(refusal);
        }
        let failed =
            |error: disk::DiskError| Refusal::new(error.to_string(), "free some disk space, then eject it again");
        self.store_local_ejection(cluster, key).map_err(failed)?;
        tracing::warn!(cluster, "cluster ejected locally; the rest of the mesh follows when there is a quorum");
        Ok(EjectionStatus::Uncommitted(refusal.error))
    }

    /// Ejects a cluster with this federation key locally, until the log has the ejection.
    pub(super) fn store_local_ejection(&self, cluster: &str, key: Blob) -> Result<(), disk::DiskError> {
        self.update_local_ejections(|ejections| drop(ejections.insert(cluster.to_owned(), key.clone())))?;
        self.eject_locally(cluster, key);
        Ok(())
    }

    /// Restores the local ejections of an earlier run.
    pub(super) fn load_local_ejections(&self) -> Result<(), Error> {
        let remedy = "it has the ejections that were made here without a quorum, and no other member has them: remove \
                      it, start the member, and repeat each such `isthmus cluster eject` at once";
        let stored = disk::load_and_migrate::<LocalEjections>(self.file("shunned.json"), FORMAT_VERSION);
        let stored = stored.map_err(|error| Error::from_state_file(error.with_remedy(remedy)))?;
        for (cluster, key) in stored.iter().flatten() {
            self.eject_locally(cluster, key.clone());
        }
        *self.local_ejections.lock() = stored.unwrap_or_default();
        Ok(())
    }

    fn eject_locally(&self, cluster: &str, key: Blob) {
        self.store.set_local_ejection(cluster, Some(key.0));
        self.sessions.close(cluster);
        self.update_trust();
    }

    /// Forgets a local ejection that was committed. The store may keep it, because an ejected key never joins again.
    pub(super) fn on_ejection_committed(&self, cluster: &str) {
        if self.local_ejections.lock().contains_key(cluster) {
            self.remove_local_ejection(cluster);
        }
    }

    /// Writes local ejections to the log once there is a quorum. Reverts them if the local cluster is no longer an
    /// operator.
    pub(super) async fn propose_local_ejections(&self) {
        let waiting = self.local_ejections.lock().clone();
        if waiting.is_empty() || !self.status().quorum {
            return;
        }
        let is_operator = self.is_operator();
        for (cluster, key) in waiting {
            // A takeover or a snapshot has brought the ejection.
            if self.with_state(|state| state.is_ejected(&key)).unwrap_or(false) {
                self.remove_local_ejection(&cluster);
            } else if !is_operator {
                tracing::warn!(cluster, "local ejection reverted: this cluster is no longer an operator of the mesh");
                self.store.set_local_ejection(&cluster, None);
                self.remove_local_ejection(&cluster);
                self.update_trust();
            } else if let Err(refusal) =
                self.change_membership(MembershipChange::Eject { cluster: cluster.clone(), key }).await
            {
                tracing::debug!(%refusal, cluster, "an ejection is not committed yet");
            }
        }
    }

    pub(super) fn is_operator(&self) -> bool {
        self.with_state(|state| state.member(self.cluster()).is_some_and(|member| member.operator)).unwrap_or(false)
    }

    fn remove_local_ejection(&self, cluster: &str) {
        if let Err(error) = self.update_local_ejections(|ejections| drop(ejections.remove(cluster))) {
            tracing::warn!(%error, cluster, "the file of local ejections is out of date; the ejection is checked again");
        }
    }

    fn update_local_ejections(&self, change: impl FnOnce(&mut LocalEjections)) -> Result<(), disk::DiskError> {
        let mut ejections = self.local_ejections.lock();
        let mut changed = ejections.clone();
        change(&mut changed);
        disk::store_versioned(self.file("shunned.json"), FORMAT_VERSION, &changed)?;
        *ejections = changed;
        Ok(())
    }
}
