//! `GET stream`: server-sent events with the answers that changed. All streams share one encoding of each answer, and a
//! slow reader skips versions.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Query, State, rejection::QueryRejection},
    response::{IntoResponse, Response},
    routing::get,
};
use isthmus_dashboard::api::Range;
use isthmus_runtime::drain::Drain;
use serde::Deserialize;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::refusal::Refusal;
use crate::observe::Observer;

const TOPICS: [&str; 3] = ["mesh", "services", "events"];
const MAX_STREAMS: usize = 64;
/// A stream ends after this time. The browser opens the next one, for which its permission is checked again.
const LIFETIME: Duration = Duration::from_secs(300);
/// A larger topic is renewed less often than every second.
const BYTES_PER_SECOND: usize = 1 << 20;
/// The most seconds that are skipped for that reason. After 5 s, a page says that its data is late.
const MAX_PAUSE_SECONDS: u64 = 2;

type Sender = mpsc::Sender<Result<Bytes, Infallible>>;

struct Streams {
    observer: Observer,
    drain: Drain,
    slots: Arc<Semaphore>,
    topics: [Topic; 3],
}

struct Topic {
    name: &'static str,
    /// The last event, and the version of the observer that it is from.
    latest: Mutex<Option<(u64, Bytes)>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    /// Names, separated by commas.
    topics: Option<String>,
}

pub(super) fn routes(observer: Observer, drain: Drain) -> Router {
    let topics = TOPICS.map(|name| Topic { name, latest: Mutex::default() });
    let streams = Streams { observer, drain, slots: Arc::new(Semaphore::new(MAX_STREAMS)), topics };
    Router::new().route("/stream", get(open)).with_state(Arc::new(streams))
}

async fn open(
    State(streams): State<Arc<Streams>>,
    query: Result<Query<Selection>, QueryRejection>,
) -> Result<Response, Refusal> {
    let names = query?.0.topics.unwrap_or_else(|| TOPICS.join(","));
    if let Some(unknown) = names.split(',').find(|name| !TOPICS.contains(name)) {
        return Err(Refusal::invalid(format!("there is no topic {unknown:?}, only {}", TOPICS.join(", "))));
    }
    let slot = Arc::clone(&streams.slots).try_acquire_owned();
    let slot = slot.map_err(|_| Refusal::unavailable(format!("{MAX_STREAMS} pages are open")).remedy("close one"))?;
    let (out, events) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            _ = tokio::time::timeout(LIFETIME, streams.send(&names, &out)) => {}
            () = out.closed() => {}
            () = streams.drain.draining() => {}
        }
        drop(slot);
    });
    let head = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    Ok((head, Body::from_stream(ReceiverStream::new(events))).into_response())
}

impl Streams {
    async fn send(&self, names: &str, out: &Sender) -> Option<Infallible> {
        let wanted = self.topics.iter().filter(|topic| names.split(',').any(|name| name == topic.name));
        let mut sent: Vec<_> = wanted.zip(std::iter::repeat(Bytes::new())).collect();
        let mut changes = self.observer.changes();
        out.send(Ok("retry: 1000\n\n".into())).await.ok()?;
        loop {
            let version = *changes.borrow_and_update();
            for (topic, last) in &mut sent {
                if let Some(event) = topic.event(&self.observer, version).await.filter(|event| event != last) {
                    *last = event.clone();
                    out.send(Ok(event)).await.ok()?;
                }
            }
            changes.changed().await.ok()?;
        }
    }
}

impl Topic {
    async fn event(&self, observer: &Observer, version: u64) -> Option<Bytes> {
        let mut latest = self.latest.lock().await;
        if latest.as_ref().is_none_or(|(known, event)| {
            *known + ((event.len() / BYTES_PER_SECOND) as u64).min(MAX_PAUSE_SECONDS) < version
        }) {
            let json = match self.name {
                "mesh" => serde_json::to_string(&observer.overview(Range::Hour).await.ok()?),
                "services" => Ok(observer.services_json().await.ok()?),
                _ => serde_json::to_string(&observer.events(0).await.ok()?),
            };
            *latest = Some((version, format!("event: {}\ndata: {}\n\n", self.name, json.ok()?).into()));
        }
        latest.as_ref().map(|(_, event)| event.clone())
    }
}
