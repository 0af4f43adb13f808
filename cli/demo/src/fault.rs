//! Faults on request, to see how the mesh reacts: `POST /fault` with `{"delayMs": 300, "errorShare": 0.5}`,
//! `{"delayMs": 50, "slots": 2}` or `{"hang": true}`. Each request replaces the faults in force, so `{}` ends them.

use std::{sync::Arc, time::Duration};

use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::reply::{self, Reply};

/// The path that sets faults.
pub const PATH: &str = "/fault";
/// Size limit for the body, in bytes.
const MAX_BODY: usize = 4096;

/// The faults to inject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct FaultSettings {
    /// The delay of every response, in milliseconds.
    pub delay_ms: u64,
    /// The part of the responses that are a 500, from 0 to 1.
    pub error_share: f64,
    /// The requests that spend their delay at the same time; the others wait in a queue. 0: there is no limit.
    pub slots: u16,
    /// If true, no request is answered until the faults are replaced.
    pub hang: bool,
}

/// The faults in force.
#[derive(Debug, Default)]
pub(crate) struct Faults(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    settings: FaultSettings,
    /// The fraction of an error that is due.
    error_due: f64,
    slots: Option<Arc<Semaphore>>,
    /// Releases the requests that hang or queue, when the faults are replaced.
    replaced: CancellationToken,
}

impl Faults {
    /// Sets the faults.
    pub(crate) async fn set(&self, request: Request<Incoming>) -> Reply {
        let body = Limited::new(request.into_body(), MAX_BODY).collect().await;
        let settings = body.ok().and_then(|body| serde_json::from_slice::<FaultSettings>(&body.to_bytes()).ok());
        let is_valid = |settings: &FaultSettings| {
            (0.0..=1.0).contains(&settings.error_share) && (settings.slots == 0 || settings.delay_ms > 0)
        };
        let Some(settings) = settings.filter(is_valid) else {
            let usage = r#"write {"delayMs": 300, "errorShare": 0.5}, {"delayMs": 50, "slots": 2} or {"hang": true}, or {} to end it"#;
            return reply::text(StatusCode::BAD_REQUEST, usage);
        };
        self.replace(settings);
        reply::json(StatusCode::OK, &settings)
    }

    fn replace(&self, settings: FaultSettings) {
        let slots = (settings.slots > 0).then(|| Arc::new(Semaphore::new(settings.slots.into())));
        let former = std::mem::replace(&mut *self.0.lock(), State { settings, slots, ..State::default() });
        former.replaced.cancel();
    }

    /// Delays the request, and returns an error response if one is due.
    pub(crate) async fn inject(&self) -> Option<Reply> {
        let (settings, is_due, slots, replaced) = {
            let mut state = self.0.lock();
            // Errors are spread evenly: with a share of a half, every second request fails.
            state.error_due += state.settings.error_share;
            let is_due = state.error_due >= 1.0;
            if is_due {
                state.error_due -= 1.0;
            }
            (state.settings, is_due, state.slots.clone(), state.replaced.clone())
        };
        if settings.hang {
            replaced.cancelled().await;
            return None;
        }
        let _slot = match &slots {
            Some(slots) => Some(replaced.run_until_cancelled(slots.acquire()).await?),
            None => None,
        };
        if settings.delay_ms > 0 {
            tokio::time::sleep(Duration::from_millis(settings.delay_ms)).await;
        }
        is_due.then(|| reply::text(StatusCode::INTERNAL_SERVER_ERROR, "this error was requested at /fault"))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_beyond_the_slots_wait_in_a_queue() {
        let faults = Faults::default();
        faults.replace(FaultSettings { delay_ms: 50, slots: 2, ..FaultSettings::default() });
        let began = Instant::now();
        let request = async |_| {
            faults.inject().await;
            began.elapsed().as_millis()
        };
        assert_eq!(join_all((0..5).map(request)).await, [50, 50, 100, 100, 150]);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_hang_or_queue_are_served_when_the_fault_ends() {
        let hang = FaultSettings { hang: true, ..FaultSettings::default() };
        let queue = FaultSettings { delay_ms: 3_600_000, slots: 1, ..FaultSettings::default() };
        for settings in [hang, queue] {
            let faults = Faults::default();
            faults.replace(settings);
            let mut first = pin!(faults.inject());
            let mut second = pin!(faults.inject());
            assert!(timeout(Duration::from_secs(60), &mut first).await.is_err());
            assert!(timeout(Duration::from_secs(60), &mut second).await.is_err());
            faults.replace(FaultSettings::default());
            assert!(timeout(Duration::from_secs(1), second).await.unwrap().is_none());
        }
    }
}
