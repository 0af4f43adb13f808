//! Counts the open client connections of the process. A drain ends when there are none.

use std::sync::{Arc, OnceLock};

use axum::{Json, Router, routing::get};
use serde_json::json;
use tokio::sync::watch;

/// The counter. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct InFlight(Arc<watch::Sender<usize>>);

/// Counts one connection until it is dropped.
pub(crate) struct Guard(InFlight);

impl Default for InFlight {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl InFlight {
    /// Counts one more connection.
    pub(crate) fn enter(&self) -> Guard {
        self.0.send_modify(|count| *count += 1);
        Guard(self.clone())
    }

    /// Completes when no connection is open.
    pub(crate) async fn idle(&self) {
        // Cannot fail, because `self` keeps the sender alive.
        let _ = self.0.subscribe().wait_for(|count| *count == 0).await;
    }
}

/// Returns `/in_flight` for the admin port, which is served before the counter exists. After an upgrade, a machine
/// replaces a sidecar once that has no connection.
pub(crate) fn routes(counter: Arc<OnceLock<InFlight>>) -> Router {
    let count = move || {
        let connections = counter.get().map_or(0, |in_flight| *in_flight.0.borrow());
        std::future::ready(Json(json!({ "connections": connections })))
    };
    Router::new().route("/in_flight", get(count))
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count = count.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_is_idle_once_the_last_connection_has_ended() {
        let in_flight = InFlight::default();
        let (first, second) = (in_flight.enter(), in_flight.enter());
        drop(first);
        let waiting = tokio::spawn({
            let in_flight = in_flight.clone();
            async move { in_flight.idle().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(second);
        waiting.await.unwrap();
    }
}
