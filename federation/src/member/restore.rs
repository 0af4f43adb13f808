//! Backups of the federation, restores, and what members of two generations tell each other ([`Generation`]).
//!
//! [`Generation`]: crate::state::Generation

use std::{sync::Arc, time::SystemTime};

use isthmus_wire::federation::{MemberRecord, MembershipHistory, SessionFrame, session_frame::Body};
use prost::Message;

use super::{Member, MemberIdentity};
use crate::{
    backup,
    error::Refusal,
    session::SessionHandle,
    state::{Blob, Command, MembershipChange, State},
    token,
};

impl Member {
    /// Returns the file of a backup: the replicated state, and what this member knows beyond it.
    ///
    /// # Errors
    /// Fails if this member belongs to no mesh.
    pub(crate) fn backup(&self) -> Result<Vec<u8>, Refusal> {
        let mut state = self.with_state(State::clone)?;
        let statements = self.store.statements().iter().map(|statement| Blob(statement.encode_to_vec())).collect();
        state.apply(Command::Statements { statements });
        for (cluster, key) in self.local_ejections.lock().clone() {
            state.apply(MembershipChange::Eject { cluster, key }.sign(&self.mesh(), self.cluster(), &self.key));
        }
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        backup::encode(&state, self.cluster(), now).map_err(|error| {
            Refusal::new(format!("the backup cannot be written: {error}"), "see the log of the member")
        })
    }

    /// Restores a backup. This member begins a new generation of the federation, as its only voter. Returns the clusters
    /// that have to join it.
    ///
    /// # Errors
    /// Fails if this member belongs to a mesh, if the backup is damaged or of another mesh, or if the local cluster is not
    /// an operator in it.
    pub(crate) async fn restore(self: &Arc<Self>, file: &[u8]) -> Result<Vec<String>, Refusal> {
        let _guard = self.adoption_lock.lock().await;
        if self.is_joined() {
            let error = format!("this member already belongs to mesh {}", self.mesh());
            let remedy = "if its voters are lost for good, stop the federation server, move its state directory away, start \
                          it, and restore the backup then; otherwise no restore is needed";
            return Err(Refusal::new(error, remedy));
        }
        let mut state = backup::decode(file)?;
        let record = self.check_restorable(&state)?;
        let failed =
            |error: String| Refusal::new(format!("the backup is not restored: {error}"), "see the log of the member");
        let generation = token::to_hex(&token::random_bytes(8)?);
        state.begin_generation(record, generation, &self.key).map_err(failed)?;
        let members = state.members().filter(|member| !member.ejected && member.cluster != self.cluster());
        let waiting = members.map(|member| member.cluster.clone()).collect();
        let identity = MemberIdentity {
            raft_id: state.member(self.cluster()).map(|member| member.raft_id).unwrap_or_default(),
            mesh: state.mesh().to_owned(),
            members: state.members().map(|member| Blob(member.encode_to_vec())).collect(),
            membership_history: state.membership_history().to_vec(),
        };
        self.adopt(identity, Some(state)).await.map_err(|error| failed(error.to_string()))?;
        if let Some(raft) = self.raft() {
            // It is the only voter, so nobody else can be elected.
            raft.trigger().elect(false).await.map_err(|error| failed(error.to_string()))?;
        }
        tracing::warn!(?waiting, "the federation is restored from a backup; the other clusters have to join it");
        Ok(waiting)
    }

    /// Returns the join entry with which the local cluster begins a generation.
    fn check_restorable(&self, state: &State) -> Result<MemberRecord, Refusal> {
        let mesh = &self.config.common.mesh;
        let cluster = self.cluster();
        if state.mesh() != mesh.as_str() {
            let error = format!("the backup is of mesh {:?}, and this cluster is configured for {mesh}", state.mesh());
            return Err(Refusal::new(error, "use a backup of this mesh"));
        }
        let operators: Vec<_> = state.members().filter(|member| member.operator && !member.ejected).collect();
        let Some(earlier) = operators.iter().find(|member| member.cluster == cluster) else {
            let names: Vec<_> = operators.iter().map(|member| member.cluster.as_str()).collect();
            let error = format!("{cluster} is not an operator of the mesh in the backup");
            return Err(Refusal::new(error, format!("restore it in one of these clusters: {}", names.join(", "))));
        };
        if earlier.federation_key != self.key.public() {
            let error = format!("{cluster} has another federation key than in the backup");
            return Err(Refusal::new(
                error,
                "restore its federation key first, or restore the backup in another operator cluster",
            ));
        }
        let mut record = self.local_record(cluster, 0);
        if record.addresses.is_empty() {
            record.addresses.clone_from(&earlier.addresses);
        }
        Ok(record)
    }

    /// Tells a member of another generation the membership changes and the trusted certificates that this one knows.
    pub(super) fn inform_other_generation(&self, cluster: &str, session: &SessionHandle) {
        if !self.is_of_other_generation(cluster) {
            return;
        }
        let history = self.with_state(|state| state.membership_history().to_vec()).unwrap_or_default();
        let changes = history.iter().map(|command| serde_json::to_vec(command).unwrap_or_default()).collect();
        let bundles = self.store.statements().into_iter().filter(|statement| statement.key == crate::store::BUNDLE_KEY);
        let frames = std::iter::once(Body::History(MembershipHistory { changes })).chain(bundles.map(Body::Delta));
        for body in frames {
            let _ = session.sender().try_send(SessionFrame { id: 0, body: Some(body) });
        }
    }

    /// Ejects the clusters that were ejected after the backup was made, according to a member of the generation before.
    pub(super) fn merge_history(&self, from: &str, history: &MembershipHistory) {
        let changes: Result<Vec<Command>, _> =
            history.changes.iter().map(|change| serde_json::from_slice(change)).collect();
        let Ok(changes) = changes else { return };
        if !self.is_operator() {
            return;
        }
        let missing = self.with_state(|state| state.missing_ejections(&changes)).unwrap_or_default();
        for (cluster, key) in missing {
            tracing::warn!(cluster, from, "the cluster was ejected after the backup was made, and is ejected again");
            if let Err(error) = self.store_local_ejection(&cluster, key) {
                tracing::error!(%error, cluster, "the ejection is not stored");
            }
        }
    }
}
