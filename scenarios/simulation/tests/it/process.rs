//! A simulated process: a Tokio runtime whose clock moves only when the simulation lets it run. Dropping it is a crash.

use std::time::Duration;

use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
};
use tracing::Span;

/// The virtual time of one turn. A message between processes takes at least one turn.
pub const TICK: Duration = Duration::from_millis(25);

pub struct Process {
    runtime: Runtime,
    span: Span,
}

impl Process {
    pub fn new(name: &str) -> Self {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        Self { runtime, span: tracing::error_span!(target: "isthmus", "process", name) }
    }

    /// Calls `setup` with the clock and the sockets of this process.
    pub fn enter<T>(&self, setup: impl FnOnce() -> T) -> T {
        let _runtime = self.runtime.enter();
        setup()
    }

    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Runs the tasks for one [`TICK`].
    pub fn tick(&self) {
        let _span = self.span.enter();
        self.runtime.block_on(async {
            // This reads the sockets before the clock moves.
            tokio::task::yield_now().await;
            tokio::time::sleep(TICK).await;
        });
    }
}
