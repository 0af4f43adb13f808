//! Keeps the connections to an HTTP/1.1 server between requests, and decides which request may use them.

mod internal;

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    task::{Context, Waker},
    time::{Duration, Instant},
};

use super::{
    connection::Buffered,
    stray::{self, Start},
};
use crate::{Exchange, Transport, exchange::ClientConnection};

/// Limit of the idle connections to one destination.
const MAX_IDLE_CONNECTIONS: usize = 256;

/// The idle connections to one destination.
pub struct Pool<P>(Rc<Idle<P>>);

struct Idle<P> {
    connections: RefCell<Vec<Connection<P>>>,
    /// The shortest time after which the server was found to have closed an idle connection.
    closes_after: Cell<Duration>,
    /// True once the server has sent bytes that belong to no response.
    has_sent_stray_bytes: Cell<bool>,
    next_hop: NextHop,
    on_idle: Box<dyn Fn()>,
}

/// What the connections of a pool lead to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextHop {
    /// A program that keeps to the protocol, such as another proxy.
    Trusted,
    /// The same behind a relay. A reset says nothing about what that program has read.
    Relayed,
    /// Any server. It may write stray bytes, or wait for an acknowledgement in the middle of a response.
    Server,
}

impl<P> Default for Pool<P> {
    fn default() -> Self {
        Self::new(NextHop::Trusted, Box::new(|| ()))
    }
}

impl<P> Pool<P> {
    /// Returns a pool for connections through a relay, such as a gateway.
    #[must_use]
    pub fn relayed() -> Self {
        Self::new(NextHop::Relayed, Box::new(|| ()))
    }

    fn new(next_hop: NextHop, on_idle: Box<dyn Fn()>) -> Self {
        Self(Rc::new(Idle {
            connections: RefCell::default(),
            closes_after: Cell::new(Duration::MAX),
            has_sent_stray_bytes: Cell::new(false),
            next_hop,
            on_idle,
        }))
    }
}

impl<P: 'static> Pool<P> {
    /// Returns a new connection that comes into this pool when it is idle.
    pub fn connection(&self, transport: Box<dyn Transport>, peer: P) -> Connection<P> {
        Connection {
            buffered: Rc::new(RefCell::new(Buffered::new(transport))),
            peer,
            pool: Rc::downgrade(&self.0),
            next_hop: self.0.next_hop,
            expects_orderly_close: false,
            owner: None,
            idle_since: None,
        }
    }

    /// Adds a new connection, which is idle.
    pub fn add(&self, transport: Box<dyn Transport>, peer: P) {
        let connection = self.connection(transport, peer);
        self.0.connections.borrow_mut().push(connection);
    }

    /// Takes the connection that was used last, if it was within `max_idle`.
    ///
    /// A request that cannot be repeated must not meet the server's close of an idle connection. So it gets a connection only
    /// if that is idle for less than half the time after which the server closes them, and the system does not know of its
    /// end yet.
    #[must_use]
    pub fn take(&self, max_idle: Duration, is_repeatable: bool) -> Option<Connection<P>> {
        self.take_matching(max_idle, is_repeatable, |connection| connection.owner.is_none())
    }

    fn take_matching(
        &self,
        max_idle: Duration,
        is_repeatable: bool,
        is_allowed: impl Fn(&Connection<P>) -> bool,
    ) -> Option<Connection<P>> {
        let max_idle = if is_repeatable { max_idle } else { max_idle.min(self.0.closes_after.get() / 2) };
        loop {
            let connection = {
                let mut connections = self.0.connections.borrow_mut();
                let last = connections.iter().rposition(|one| is_allowed(one) || one.has_lost_owner())?;
                connections.remove(last)
            };
            if connection.has_lost_owner() {
                continue;
            }
            if connection.is_usable(is_repeatable) {
                if connection.idle_time() < max_idle {
                    return Some(connection);
                }
            } else if connection.has_stray_bytes() {
                self.0.has_sent_stray_bytes.set(true);
            } else {
                connection.note_close();
            }
        }
    }

    /// Drops the connections that are closed or were not used within `max_idle`.
    pub fn remove_unusable(&self, max_idle: Duration) {
        let is_kept = |connection: &Connection<P>| {
            connection.idle_time() < max_idle && !connection.has_lost_owner() && connection.is_usable(true)
        };
        self.0.connections.borrow_mut().retain(is_kept);
    }

    /// Returns true if no connection is idle.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.connections.borrow().is_empty()
    }
}

/// A connection to a server. It carries one request at a time, and returns to its pool with the end of the response.
pub struct Connection<P> {
    pub(super) buffered: Rc<RefCell<Buffered>>,
    /// Who answers.
    pub peer: P,
    pool: Weak<Idle<P>>,
    pub(super) next_hop: NextHop,
    pub(super) expects_orderly_close: bool,
    /// The client's connection for which it is kept, because stray bytes may still arrive. `None`: any request may use it.
    owner: Option<Weak<ClientConnection>>,
    /// `None`: it has carried no request yet.
    idle_since: Option<Instant>,
}

impl<P: 'static> Connection<P> {
    /// Keeps the connection from returning to its pool.
    pub fn close_after_response(&mut self) {
        self.pool = Weak::new();
    }

    /// Returns true if the connection is open and has nothing to read. An idle one has that only if the server closed it or
    /// does not speak HTTP/1.1. Only the system knows of a close that has just arrived.
    fn is_usable(&self, is_repeatable: bool) -> bool {
        let mut buffered = self.buffered.borrow_mut();
        buffered.is_open()
            && buffered.poll_fill(&mut Context::from_waker(Waker::noop())).is_pending()
            && (is_repeatable || !buffered.is_closed_by_peer())
    }

    fn has_stray_bytes(&self) -> bool {
        self.next_hop == NextHop::Server && stray::classify(&mut self.buffered.borrow_mut().input) == Start::Stray
    }

    fn has_lost_owner(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.strong_count() == 0)
    }

    /// Returns the time since the last request; zero for a new connection.
    fn idle_time(&self) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Remembers after which time the server closed this connection. A close that a request can meet without harm teaches
    /// nothing.
    pub(super) fn note_close(&self) {
        if let Some(pool) = self.pool.upgrade().filter(|_| self.is_reused() && !self.expects_orderly_close) {
            pool.closes_after.set(pool.closes_after.get().min(self.idle_time()));
        }
    }

    /// Stops sharing the connections of its pool, because any of them may still get stray bytes.
    pub(super) fn note_stray_bytes(&self) {
        if let Some(pool) = self.pool.upgrade() {
            pool.has_sent_stray_bytes.set(true);
            pool.connections.borrow_mut().retain(|connection| connection.owner.is_some());
        }
    }

    /// Returns the connection to its pool after a complete exchange, or closes it.
    pub(super) fn release(mut self, exchange: &Exchange, body_may_follow: bool) {
        let Some(pool) = self.pool.upgrade() else { return };
        self.owner = None;
        // Stray bytes can look like a response, so no other client may read them. Without the proxy, they would reach the
        // connection of this client too.
        if self.next_hop == NextHop::Server && (body_may_follow || pool.has_sent_stray_bytes.get()) {
            let Some(owner) = exchange.own_connection() else { return };
            self.owner = Some(owner);
        }
        (pool.on_idle)();
        self.idle_since = Some(Instant::now());
        let mut connections = pool.connections.borrow_mut();
        if connections.len() < MAX_IDLE_CONNECTIONS {
            connections.push(self);
        }
    }
}
