//! The faults of `isthmus cluster fault` for a user's program. Its sidecar plays them in the program's place, behind the
//! policies and the measurements, so the mesh reacts as to a real fault. The health check is not affected.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{Json, Router, extract::State, routing::post};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};

/// An overloaded program works on so many calls at a time, and on each for this time, as the demo does.
const SLOTS: usize = 2;
const WORK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Fault {
    None,
    Hang,
    Fail,
    Overload,
}

pub(crate) struct Faults {
    current: watch::Sender<Fault>,
    slots: Semaphore,
}

impl Faults {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { current: watch::Sender::new(Fault::None), slots: Semaphore::new(SLOTS) })
    }

    pub(crate) fn routes(self: Arc<Self>) -> Router {
        let set = |State(faults): State<Arc<Self>>, Json(fault): Json<Fault>| async move {
            faults.current.send_replace(fault);
            Json(fault)
        };
        Router::new().route("/fault", post(set)).with_state(self)
    }

    /// Delays a request or a new connection, and returns false if it is to fail.
    pub(crate) async fn admit(&self) -> bool {
        let mut current = self.current.subscribe();
        loop {
            let fault = *current.borrow_and_update();
            if matches!(fault, Fault::None | Fault::Fail) {
                return fault == Fault::None;
            }
            let work = async {
                let _slot = self.slots.acquire().await;
                tokio::time::sleep(WORK).await;
            };
            tokio::select! {
                () = work, if fault == Fault::Overload => return true,
                _ = current.changed() => {}
            }
        }
    }

    /// Copies the bytes of a TCP connection, except during a hang. Returns `None` if the connection is to be reset.
    pub(crate) async fn copy<T>(&self, copying: impl Future<Output = T>) -> Option<T> {
        if !self.admit().await {
            return None;
        }
        let mut copying = pin!(copying);
        let mut current = self.current.subscribe();
        loop {
            let fault = *current.borrow_and_update();
            if fault == Fault::Fail {
                return None;
            }
            tokio::select! {
                biased;
                _ = current.changed() => {}
                copied = &mut copying, if fault != Fault::Hang => return Some(copied),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_beyond_the_slots_wait_in_a_queue() {
        let faults = Faults::new();
        faults.current.send_replace(Fault::Overload);
        let began = Instant::now();
        assert_eq!(tokio::join!(faults.admit(), faults.admit(), faults.admit()), (true, true, true));
        assert_eq!(began.elapsed(), 2 * WORK);
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_connection_hangs_until_the_next_fault_decides() {
        for (next, outcome) in [(Fault::None, Some(())), (Fault::Fail, None)] {
            let faults = Faults::new();
            let mut connection = pin!(faults.copy(sleep(2 * WORK)));
            assert!(timeout(WORK, &mut connection).await.is_err());
            faults.current.send_replace(Fault::Hang);
            assert!(timeout(100 * WORK, &mut connection).await.is_err());
            faults.current.send_replace(next);
            assert_eq!(connection.await, outcome);
        }
    }
}
