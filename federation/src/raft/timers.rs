//! The timers of heartbeats and elections.
//!
//! openraft fixes its timeouts at the start, and allows a heartbeat only one interval for its answer. A leader whose
//! voters are farther away than that would never have its lease, and accept no write. So openraft's timers are off, and
//! this task triggers heartbeats and elections with limits that follow the round trip.

use std::time::Duration;

use openraft::{
    Instant, Raft, RaftState, ServerState, alias::InstantOf, errors::Fatal, storage::RaftStateMachine,
    type_config::TypeConfigExt,
};

use super::{MeshTypeConfig, network::Transport, timeouts::quorum_round_trip};
use crate::config::Timing;

/// What a member has to do in its present role.
enum Duty<I> {
    /// A leader sends heartbeats.
    Lead,
    /// The only voter elects itself.
    ElectItself,
    /// One of several voters starts an election when it has heard nothing for too long.
    Watch { last_heard: Option<I>, has_leader: bool, quorum_round_trip: Duration },
    /// A learner does nothing, and neither does the only voter while it stores its own vote.
    Wait,
}

fn duty<C: MeshTypeConfig>(state: &RaftState<C>, id: u64, transport: &impl Transport) -> Duty<InstantOf<C>> {
    let effective = state.membership_state.effective().membership();
    // A voter that is being removed may be the only one with the entry that removes it.
    let mut voters = effective.voter_ids().chain(state.membership_state.committed().membership().voter_ids());
    match state.server_state {
        ServerState::Leader => {
            transport.set_learners(effective.learner_ids().collect());
            Duty::Lead
        }
        ServerState::Candidate if effective.voter_ids().eq([id]) => Duty::Wait,
        _ if effective.voter_ids().eq([id]) => Duty::ElectItself,
        _ if voters.any(|voter| voter == id) => Duty::Watch {
            last_heard: state.vote_last_modified(),
            has_leader: state.vote_ref().committed,
            quorum_round_trip: quorum_round_trip(effective, id, |cluster| transport.round_trip(cluster)),
        },
        _ => Duty::Wait,
    }
}

/// Triggers heartbeats and elections until Raft stops.
pub async fn run<C, SM>(raft: Raft<C, SM>, timing: Timing, transport: impl Transport)
where
    C: MeshTypeConfig,
    SM: RaftStateMachine<C>,
{
    // The member learns the reason from the metrics of Raft.
    let _ = run_until_stopped(&raft, timing, transport).await;
}

async fn run_until_stopped<C, SM>(raft: &Raft<C, SM>, timing: Timing, transport: impl Transport) -> Result<(), Fatal<C>>
where
    C: MeshTypeConfig,
    SM: RaftStateMachine<C>,
{
    let id = *raft.node_id();
    let mut random = fastrand::f64();
    // A pre-vote leaves no trace in the state of Raft.
    let mut last_attempt = C::now();
    loop {
        let transport = transport.clone();
        let mut pause = timing.heartbeat_interval();
        match raft.with_raft_state(move |state| duty(state, id, &transport)).await? {
            Duty::Lead => raft.trigger().heartbeat().await?,
            Duty::ElectItself => raft.trigger().elect(false).await?,
            Duty::Watch { last_heard, has_leader, quorum_round_trip } => {
                let remaining = |since: InstantOf<C>, had_leader| {
                    timing.election_timeout(had_leader, quorum_round_trip, random).saturating_sub(since.elapsed())
                };
                let after_silence = last_heard.map_or(Duration::ZERO, |heard| remaining(heard, has_leader));
                let until_election = after_silence.max(remaining(last_attempt, false));
                if until_election.is_zero() {
                    raft.trigger().elect(true).await?;
                    last_attempt = C::now();
                    random = fastrand::f64();
                } else {
                    pause = pause.min(until_election);
                }
            }
            Duty::Wait => {}
        }
        C::sleep(pause).await;
    }
}
