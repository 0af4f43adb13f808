//! The sidecars that are connected to this replica and send a traced request when it asks them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::pending::Pending;
use isthmus_wire::feed::{FeedResponse, TraceRequest, TraceResult};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tonic::Status;

/// The time in which a sidecar has to return the hops.
pub const TRACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest JSON of hops, in bytes.
const MAX_RESULT_SIZE: usize = 32 << 10;

type Stream = mpsc::Sender<Result<FeedResponse, Status>>;

/// One sidecar.
pub struct Tracer {
    /// The name of its workload.
    pub name: String,
    /// The identity in its certificate.
    pub identity: SpiffeId,
    stream: Stream,
    pending: Pending<Vec<u8>>,
}

impl Tracer {
    /// Returns the hops of a request as JSON, or `None` if the sidecar does not return them in time.
    pub async fn trace(&self, request: TraceRequest) -> Option<Vec<u8>> {
        let (id, hops) = self.pending.begin()?;
        let message = FeedResponse { trace: Some(TraceRequest { id, ..request }), ..FeedResponse::default() };
        let traced = async {
            self.stream.send(Ok(message)).await.ok()?;
            hops.await.ok()
        };
        tokio::time::timeout(TRACE_TIMEOUT, traced).await.ok()?
    }
}

/// The sidecars by the id of their feed stream.
#[derive(Default)]
pub struct Tracers(Mutex<BTreeMap<u64, Arc<Tracer>>>);

impl Tracers {
    pub(crate) fn add(&self, id: u64, name: String, identity: SpiffeId, stream: Stream) {
        self.0.lock().insert(id, Arc::new(Tracer { name, identity, stream, pending: Pending::default() }));
    }

    pub(crate) fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    pub(crate) fn complete(&self, id: u64, result: TraceResult) {
        if let Some(tracer) = self.0.lock().get(&id).filter(|_| result.hops.len() <= MAX_RESULT_SIZE) {
            tracer.pending.complete(result.id, result.hops);
        }
    }

    /// Returns the matching sidecar that connected last.
    pub fn find(&self, matches: impl Fn(&Tracer) -> bool) -> Option<Arc<Tracer>> {
        self.0.lock().values().rev().find(|tracer| matches(tracer)).cloned()
    }
}
