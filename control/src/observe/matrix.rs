//! Answers `GET readiness`. Trying every cluster of a large mesh takes seconds, so it happens beside the collector, and
//! all who ask share the result.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_dashboard::{Error, Snapshot};
use tokio::{sync::Mutex, task::spawn_blocking};

/// An answer is kept this many times as long as it took, so that an open page cannot keep control busy.
const REUSE_FACTOR: u32 = 10;
const MAX_AGE: Duration = Duration::from_secs(30);

/// The last answer as JSON, and when it expires. Clones share it.
#[derive(Clone, Default)]
pub(super) struct MatrixCache(Arc<Mutex<Option<(String, Instant)>>>);

impl MatrixCache {
    /// Awaits the snapshot only if the last answer has expired.
    pub(super) async fn json(&self, snapshot: impl Future<Output = Result<Snapshot, Error>>) -> Result<String, Error> {
        let mut last = Arc::clone(&self.0).lock_owned().await;
        if let Some((json, _)) = last.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return Ok(json.clone());
        }
        let snapshot = snapshot.await?;
        // The thread has the lock, so a caller that gives up leaves the result to the next.
        let compute = move || {
            let began = Instant::now();
            let json = serde_json::to_string(&snapshot.readiness()).map_err(unavailable)?;
            *last = Some((json.clone(), Instant::now() + MAX_AGE.min(began.elapsed() * REUSE_FACTOR)));
            Ok(json)
        };
        spawn_blocking(compute).await.map_err(unavailable)?
    }
}

fn unavailable(error: impl std::error::Error) -> Error {
    Error::Unavailable(format!("the readiness cannot be computed: {error}"))
}
