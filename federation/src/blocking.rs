//! Waits for the disk on another thread. The member has one thread for everything else, and heartbeats and statements of
//! other clusters need no disk.

use std::io;

use tokio::runtime::Handle;

/// Runs `work` on a thread that may block. The simulation has no Tokio runtime, and its disk takes no time.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    match Handle::try_current() {
        Ok(runtime) => runtime.spawn_blocking(work).await?,
        Err(_) => work(),
    }
}
