//! The movable streams that a workload serves. A new leg may arrive at any worker, and finds its stream here.

use std::{collections::HashMap, net::TcpStream, sync::Arc};

use isthmus_wire::{
    movable::{Position, StreamId, StreamKey},
    tunnel::Resume,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Clone, Default)]
pub(crate) struct Registry(Arc<Mutex<HashMap<StreamId, Entry>>>);

struct Entry {
    key: StreamKey,
    newest_leg: u64,
    /// A newer leg replaces a leg that still waits, because the client has given that up.
    waiting: Option<Arrival>,
    has_arrived: Arc<Notify>,
}

/// A leg whose request is verified. Its socket belongs to no runtime.
pub(crate) struct Arrival {
    pub(crate) socket: TcpStream,
    pub(crate) number: u64,
    pub(crate) client: Position,
    pub(crate) is_lane: bool,
}

/// Receives the legs of one stream until it is dropped.
pub(crate) struct Registration {
    registry: Registry,
    pub(crate) key: StreamKey,
    has_arrived: Arc<Notify>,
}

impl Registry {
    pub(crate) fn register(&self, key: StreamKey) -> Registration {
        let has_arrived = Arc::new(Notify::new());
        let entry = Entry { key: key.clone(), newest_leg: 0, waiting: None, has_arrived: Arc::clone(&has_arrived) };
        self.0.lock().insert(key.id(), entry);
        Registration { registry: self.clone(), key, has_arrived }
    }

    /// Passes a leg to its stream. Gives the socket back for a refusal if the stream is unknown or the request is forged.
    pub(crate) fn deliver(&self, request: &Resume, socket: TcpStream) -> Result<(), TcpStream> {
        let mut streams = self.0.lock();
        if let Ok(id) = StreamId::try_from(request.stream.as_slice())
            && let Some(entry) = streams.get_mut(&id)
            && let Some(client) = entry.key.verify_request(request)
        {
            // A gateway repeats a request on another tunnel if the answer is late, and then waits only for the second copy.
            // A refusal would make the client reset its stream. After a mere close, it asks again with a new number.
            if request.leg <= entry.newest_leg {
                return Ok(());
            }
            entry.newest_leg = request.leg;
            entry.waiting = Some(Arrival { socket, number: request.leg, client, is_lane: request.lane });
            entry.has_arrived.notify_one();
            return Ok(());
        }
        Err(socket)
    }
}

impl Registration {
    pub(crate) async fn next(&self) -> Arrival {
        loop {
            let waiting = self.registry.0.lock().get_mut(&self.key.id()).and_then(|entry| entry.waiting.take());
            match waiting {
                Some(arrival) => return arrival,
                None => self.has_arrived.notified().await,
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.0.lock().remove(&self.key.id());
    }
}
