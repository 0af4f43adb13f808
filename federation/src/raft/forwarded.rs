//! Writes a command that another member has forwarded to the leader.

use std::time::Duration;

use openraft::{
    Instant, Raft,
    errors::{ClientWriteError, RaftError},
    raft::ClientWriteResponse,
    storage::RaftStateMachine,
    type_config::TypeConfigExt,
};

use super::MeshTypeConfig;
use crate::state::Command;

/// The longest time that a command waits for the leader's lease, and the pause between two attempts.
const MAX_WAIT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Writes a command. Returns `None` if this member is not the leader, or has no quorum.
///
/// With very distant voters, the lease lapses between two answers to heartbeats. The sender of a refused command would try
/// again one round trip later, and so always meet the same gap. The command therefore waits here.
pub async fn write<C, SM>(raft: &Raft<C, SM>, command: Command) -> Option<ClientWriteResponse<C>>
where
    C: MeshTypeConfig,
    SM: RaftStateMachine<C>,
{
    let start = C::now();
    loop {
        match raft.client_write(command.clone()).await {
            Ok(written) => return Some(written),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))
                if raft.is_leader() && start.elapsed() < MAX_WAIT => {}
            Err(_) => return None,
        }
        C::sleep(RETRY_INTERVAL).await;
    }
}
