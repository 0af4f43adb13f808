//! Raft's types in virtual time. They equal those of production, on a runtime whose clock and randomness follow a seed.

use std::{cell::RefCell, future::Future, panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;
use isthmus_federation::{
    raft::{LeaderId, Node},
    state::{Command, CommandResponse},
};
use openraft::rt::{AsyncRuntime, Instant as _};
use openraft_rt_sim::{SimInstant, SimRuntime};

use crate::simulation::state_machine::CheckedStateMachine;

openraft::declare_raft_types!(
    /// The types that openraft uses in the simulation.
    pub SimTypeConfig:
        D = Command,
        R = CommandResponse,
        Node = Node,
        LeaderId = LeaderId,
        AsyncRuntime = SimRuntime,
);

/// A simulated member's Raft.
pub type Raft = openraft::Raft<SimTypeConfig, CheckedStateMachine>;

/// Sleeps in virtual time.
pub async fn sleep(duration: Duration) {
    SimRuntime::sleep(duration).await;
}

/// Sleeps for a number of milliseconds in virtual time.
pub async fn sleep_ms(count: u64) {
    sleep(Duration::from_millis(count)).await;
}

thread_local! {
    /// The message of the last panic in a task of this run.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Starts a task. [`take_panic`] returns its panic, if it has one.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(SimRuntime::spawn(async move {
        if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
            let message = panic.downcast_ref::<String>().cloned();
            let message = message.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
            PANIC.set(Some(message.unwrap_or_else(|| "a panic without a message".into())));
        }
    }));
}

/// Returns the message of a panic since the last call.
pub fn take_panic() -> Option<String> {
    PANIC.take()
}

/// Returns `None` if the task takes longer than `limit`.
pub async fn timeout<T>(limit: Duration, task: impl Future<Output = T> + Send) -> Option<T> {
    SimRuntime::timeout(limit, task).await.ok()
}

/// Returns the virtual time since the start of the run.
pub fn now() -> Duration {
    SimInstant::now().elapsed_since_start()
}
