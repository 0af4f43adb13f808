//! Writes commands to the Raft log. Any member accepts a command and forwards it to the leader.

use std::time::Duration;

use isthmus_wire::federation::ProposeResponse;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::time::Instant;

use super::Member;
use crate::{
    error::Refusal,
    raft::timeouts,
    state::{Command, CommandResponse, State},
};

/// The pause between two attempts of a write.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

enum Attempt {
    Done(CommandResponse),
    NoLeader,
}

impl Member {
    /// Proposes a command, forwarding it to the leader if necessary. This member may not have applied it yet when
    /// this returns.
    ///
    /// # Errors
    /// Fails if the state machine refuses the command, if there is no quorum, or if this member is excluded.
    pub async fn write(&self, command: Command) -> Result<(), Refusal> {
        if let Some(reason) = self.local_exclusion() {
            return Err(Refusal::new(reason, "traffic is not affected"));
        }
        let deadline = Instant::now() + self.write_timeout();
        while Instant::now() < deadline {
            let remaining = deadline - Instant::now();
            match tokio::time::timeout(remaining, self.try_write(command.clone(), remaining)).await {
                Ok(Attempt::Done(CommandResponse::Applied)) => return Ok(()),
                Ok(Attempt::Done(CommandResponse::Refused(reason))) => {
                    return Err(Refusal::new(reason, "check the members with `isthmus clusters`"));
                }
                Ok(Attempt::NoLeader) => tokio::time::sleep(RETRY_INTERVAL).await,
                Err(_) => break,
            }
        }
        Err(self.write_failure())
    }

    /// Waits until `find` finds something in the state. A member applies a committed command a moment after the leader.
    pub(crate) async fn wait_for_state<T>(&self, find: impl Fn(&State) -> Option<T>) -> Result<T, Refusal> {
        self.wait_for(|| self.with_state(&find)).await
    }

    /// Waits until the store has the operators of the state. Commands read the store, which follows the state a moment later.
    pub(crate) async fn wait_for_operators(&self) -> Result<(), Refusal> {
        self.wait_for(|| {
            let stored = self.store.members();
            self.with_state(|state| {
                let mut members = stored.iter().filter(|record| !record.ejected);
                members.all(|record| record.operator == state.is_operator(&record.cluster)).then_some(())
            })
        })
        .await
    }

    async fn wait_for<T>(&self, find: impl Fn() -> Result<Option<T>, Refusal>) -> Result<T, Refusal> {
        let deadline = Instant::now() + self.write_timeout();
        while Instant::now() < deadline {
            if let Some(found) = find()? {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let error = format!("the change is committed, but {} has not applied it yet", self.cluster());
        Err(Refusal::new(error, "run the same command again"))
    }

    /// Returns the time in which a write has to be committed.
    pub(crate) fn write_timeout(&self) -> Duration {
        let voters = self.voters();
        let round_trips = voters.iter().filter_map(|(_, cluster)| self.sessions.round_trip(cluster));
        timeouts::write_timeout(round_trips.max().unwrap_or_default())
    }

    async fn try_write(&self, command: Command, timeout: Duration) -> Attempt {
        let Some(raft) = self.raft() else { return Attempt::NoLeader };
        match raft.client_write(command.clone()).await {
            Ok(written) => Attempt::Done(written.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let Some(leader) = to.leader_node.filter(|node| node.cluster != self.cluster()) else {
                    return Attempt::NoLeader;
                };
                let bytes = serde_json::to_vec(&command).unwrap_or_default();
                match self.sessions.propose(&leader.cluster, bytes, timeout).await {
                    Ok(ProposeResponse { error, .. }) if error.is_empty() => Attempt::Done(CommandResponse::Applied),
                    Ok(ProposeResponse { error, leader, .. }) if leader.is_empty() => {
                        Attempt::Done(CommandResponse::Refused(error))
                    }
                    _ => Attempt::NoLeader,
                }
            }
            Err(_) => Attempt::NoLeader,
        }
    }
}
