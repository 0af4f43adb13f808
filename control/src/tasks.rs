//! Starts the tasks that run as long as the process.

use futures_util::FutureExt;
use tokio::task::JoinSet;

/// Tokio's code for a task is compiled once for each type of future. Behind a pointer, all futures have one type.
pub(crate) trait SpawnBoxed {
    /// Starts a task in this set.
    fn spawn_boxed(&mut self, task: impl Future<Output = ()> + Send + 'static);
}

impl SpawnBoxed for JoinSet<()> {
    fn spawn_boxed(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task.boxed());
    }
}
