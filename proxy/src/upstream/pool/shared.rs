//! The HTTP/1.1 connections to one destination that all clients of a worker share.

use std::{
    cell::Cell,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use isthmus_http::{http1, task};
use tokio::task::JoinHandle;

use super::{
    accept_queue::{AcceptQueue, Room},
    key::PoolKey,
    peer::Peer,
};

/// How much longer than usual a request on a new connection may take before it counts as waiting for a worker.
const TOLERANCE: Duration = Duration::from_millis(2);
/// The time in which a server answers the close of an idle connection.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Lets the usual latency grow from nearly nothing.
const MIN_STEP: Duration = Duration::from_micros(250);
/// Idle connections are looked at this often within the `idleTimeout` of a `connectionPool`.
const CHECKS_PER_TIMEOUT: u32 = 4;
/// The shortest time between two such looks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct SharedPool {
    pub(super) idle: http1::Pool<Rc<Peer>>,
    /// `None` if the destination is a sidecar, which accepts every connection at once.
    pub(super) accept_queue: Option<Arc<AcceptQueue>>,
    /// About the median of the time until the head of a response. `None`: there has been no response.
    latency: Cell<Option<Duration>>,
    /// They close idle connections.
    tasks: Vec<JoinHandle<()>>,
}

impl SharedPool {
    pub(super) fn new(key: &PoolKey) -> Rc<Self> {
        let accept_queue = key.accept_queue();
        let idle = match accept_queue.clone() {
            Some(queue) => http1::Pool::to_server(Box::new(move || queue.remind())),
            None => http1::Pool::default(),
        };
        let idle_timeout = key.settings().and_then(|settings| settings.http_idle_timeout);
        Rc::new_cyclic(|pool| {
            let giving_way = accept_queue.clone().map(|queue| task::spawn(give_way_on_request(pool.clone(), queue)));
            let expiring = idle_timeout.map(|timeout| task::spawn(expire(pool.clone(), timeout)));
            Self {
                idle,
                accept_queue,
                latency: Cell::new(None),
                tasks: giving_way.into_iter().chain(expiring).collect(),
            }
        })
    }

    /// Closes an idle connection for each request that asks for room.
    pub(super) fn give_way(&self) {
        let Some(queue) = self.accept_queue.as_ref().filter(|queue| queue.has_requests()) else { return };
        // Closing a connection that the server has closed already would free no worker.
        self.idle.remove_unusable(Duration::MAX);
        while !self.idle.is_empty() && queue.take_request() {
            let Some(connection) = self.idle.take_oldest() else { return };
            // The connection keeps its slot until the server has closed it. Before that, a server with a limit of its own
            // would refuse the next connection.
            task::spawn(tokio::time::timeout(CLOSE_TIMEOUT, connection.close()));
        }
    }

    /// Returns the time after which a request on a new connection may be waiting for a worker.
    pub(super) fn patience(&self) -> Duration {
        self.latency.get().unwrap_or_default() + TOLERANCE
    }

    /// Moves the usual latency a step towards that of a response. `room` is `None` on a reused connection.
    pub(super) fn record_latency(&self, latency: Duration, room: Option<Room>) {
        self.latency.set(Some(self.latency.get().map_or(latency, |usual| next_latency(usual, latency, room))));
    }
}

fn next_latency(usual: Duration, latency: Duration, room: Option<Room>) -> Duration {
    let highest = match room {
        // The server has a free worker, and is slower than it was. Until the estimate follows, connections close in vain.
        Some(Room::NotNeeded) => usual * 8,
        // This time may include a wait in the accept queue. It still counts a little, or else a server that has become
        // slower could go on losing the connection of each request to the next one.
        Some(Room::Given) => usual * 9 / 8,
        None => usual * 4 / 3,
    };
    latency.clamp(usual * 3 / 4, highest + MIN_STEP)
}

impl Drop for SharedPool {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Gives way whenever a request asks for room, or a connection becomes idle while one does.
async fn give_way_on_request(pool: Weak<SharedPool>, queue: Arc<AcceptQueue>) {
    loop {
        let next_request = queue.next_request();
        if let Some(pool) = pool.upgrade() {
            pool.give_way();
        }
        next_request.await;
    }
}

/// Closes the connections that have been idle for `timeout`.
async fn expire(pool: Weak<SharedPool>, timeout: Duration) {
    loop {
        tokio::time::sleep((timeout / CHECKS_PER_TIMEOUT).max(MIN_CHECK_INTERVAL)).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.idle.remove_unusable(timeout);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_latency_follows_a_server_that_becomes_slower_but_not_a_queue() {
        let service_time = Duration::from_millis(50);
        for (room, responses) in [(Room::NotNeeded, 2), (Room::Given, 30)] {
            let step = |usual, _| next_latency(usual, service_time, Some(room));
            assert_eq!((0..responses).fold(Duration::from_millis(1), step), service_time, "{room:?}");
        }
        // Of each burst, a third is served at once.
        let mut usual = service_time;
        for turn in [1, 2, 3].repeat(20) {
            let room = (turn > 1).then_some(Room::Given);
            usual = next_latency(usual, service_time * turn, room);
            assert!(usual < service_time * 3 / 2);
        }
    }
}
