//! Serves `isthmus tap`: the requests of this workload as they end, one JSON object in each line. Without a tap, a request
//! costs one atomic load.

use std::{
    borrow::Cow,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::post,
};
use isthmus_mesh::telemetry::{
    attribute::Attribute,
    format::timestamp,
    tap::{Direction, Event, Filter, Peer},
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    labels::PeerLabels,
    record::{Record, Reporter},
};

/// Taps of one sidecar at a time.
const MAX_TAPS: usize = 8;
/// Events that may wait for a slow reader.
const QUEUE: usize = 256;
/// Bytes of a text that a client chose.
const MAX_TEXT: usize = 1024;
/// Time without events after which an empty line is sent, so that both sides notice a broken connection.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// The open taps.
#[derive(Default)]
pub(crate) struct Taps {
    is_active: AtomicBool,
    open: Mutex<Vec<Tap>>,
}

struct Tap {
    filter: Filter,
    events: mpsc::Sender<Event>,
    skipped: u64,
}

impl Taps {
    /// Returns the route `POST /tap`, whose body is the filter.
    pub(crate) fn routes(self: &Arc<Self>) -> Router {
        Router::new().route("/tap", post(serve)).with_state(Arc::clone(self))
    }

    fn subscribe(&self, filter: Filter) -> Option<mpsc::Receiver<Event>> {
        let mut open = self.open.lock();
        open.retain(|tap| !tap.events.is_closed());
        (open.len() < MAX_TAPS).then(|| {
            let (events, receiver) = mpsc::channel(QUEUE);
            open.push(Tap { filter, events, skipped: 0 });
            self.is_active.store(true, Ordering::Relaxed);
            receiver
        })
    }

    pub(super) fn offer(&self, record: &Record) {
        if self.is_active.load(Ordering::Relaxed) {
            self.send(&event(record));
        }
    }

    fn send(&self, event: &Event) {
        let mut open = self.open.lock();
        open.retain(|tap| !tap.events.is_closed());
        self.is_active.store(!open.is_empty(), Ordering::Relaxed);
        for tap in open.iter_mut().filter(|tap| tap.filter.selects(event)) {
            match tap.events.try_reserve() {
                Ok(slot) => slot.send(Event { skipped: std::mem::take(&mut tap.skipped), ..event.clone() }),
                Err(_) => tap.skipped += 1,
            }
        }
    }
}

async fn serve(State(taps): State<Arc<Taps>>, Json(filter): Json<Filter>) -> Response {
    let Some(events) = taps.subscribe(filter) else {
        let reason = format!("this sidecar has {MAX_TAPS} taps already; end one of them\n");
        return (StatusCode::TOO_MANY_REQUESTS, reason).into_response();
    };
    let lines = futures_util::stream::unfold(events, |mut events| async {
        let line = match tokio::time::timeout(KEEPALIVE, events.recv()).await {
            Ok(event) => serde_json::to_string(&event?).ok()?,
            Err(_) => String::new(),
        };
        Some((Ok::<_, Infallible>(line + "\n"), events))
    });
    ([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

fn event(record: &Record) -> Event {
    let shorten = |text: Cow<'_, str>| text.get(..text.floor_char_boundary(MAX_TEXT)).map(str::to_owned);
    let text = |attribute| record.text(&attribute).and_then(shorten);
    let mut start_time = String::new();
    timestamp(&mut start_time, record.start_time());
    Event {
        start_time,
        direction: if record.reporter == Reporter::Source { Direction::Outbound } else { Direction::Inbound },
        source: peer(&record.source),
        destination: peer(&record.destination),
        service: record.destination_service.host.to_string(),
        protocol: record.protocol.into(),
        method: text(Attribute::Method),
        path: text(Attribute::UrlPath),
        status: (record.code != 0).then_some(record.code),
        grpc_status: record.grpc_status.as_str().parse().ok(),
        response_flag: record.flag.map(|flag| flag.as_str().into()),
        duration_us: record.duration.as_micros().try_into().unwrap_or(u64::MAX),
        bytes_received: record.received,
        bytes_sent: record.sent,
        gateway_path: text(Attribute::GatewayPath),
        trace_id: record.trace_id().map(|id| format!("{id:032x}")),
        skipped: 0,
    }
}

fn peer(labels: &PeerLabels) -> Peer {
    let [workload, namespace, app, cluster] =
        [&labels.workload, &labels.namespace, &labels.app, &labels.cluster].map(ToString::to_string);
    Peer { workload, namespace, app, cluster }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reader_learns_what_it_missed_and_closed_taps_cost_nothing() {
        let taps = Taps::default();
        let mut readers: Vec<_> = (0..=MAX_TAPS).filter_map(|_| taps.subscribe(Filter::default())).collect();
        assert_eq!(readers.len(), MAX_TAPS);
        (0..QUEUE + 3).for_each(|_| taps.send(&Event::default()));
        while readers[0].try_recv().is_ok() {}
        taps.send(&Event::default());
        assert_eq!(readers[0].try_recv().unwrap().skipped, 3);
        drop(readers);
        taps.send(&Event::default());
        assert!(!taps.is_active.load(Ordering::Relaxed));
    }
}
