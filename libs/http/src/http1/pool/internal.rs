//! What only the proxy needs of a pool and its connections.

use std::{future::poll_fn, time::Duration};

use super::{Connection, NextHop, Pool};
use crate::Exchange;

#[doc(hidden)]
impl<P> Pool<P> {
    /// Returns a pool for connections to any server, which hides from the clients that they share connections.
    ///
    /// `on_idle` is called whenever a connection becomes idle, so that the program can close it for the sake of a request
    /// that waits for a worker of the server.
    #[must_use]
    pub fn to_server(on_idle: Box<dyn Fn()>) -> Self {
        Self::new(NextHop::Server, on_idle)
    }
}

#[doc(hidden)]
impl<P: 'static> Pool<P> {
    /// As [`Self::take`], but also takes a connection that is kept for the client of this request.
    #[must_use]
    pub fn take_for(&self, exchange: &Exchange, max_idle: Duration, is_repeatable: bool) -> Option<Connection<P>> {
        let is_allowed = |connection: &Connection<P>| match &connection.owner {
            Some(owner) => exchange.own_connection().is_some_and(|own| own.ptr_eq(owner)),
            None => true,
        };
        self.take_matching(max_idle, is_repeatable, is_allowed)
    }

    /// Takes the connection that has been idle for the longest time.
    #[must_use]
    pub fn take_oldest(&self) -> Option<Connection<P>> {
        let mut connections = self.0.connections.borrow_mut();
        (!connections.is_empty()).then(|| connections.remove(0))
    }
}

#[doc(hidden)]
impl<P: 'static> Connection<P> {
    /// Closes an idle connection, and completes once the server has closed its half too.
    pub async fn close(self) {
        if poll_fn(|context| self.buffered.borrow_mut().poll_shutdown(context)).await.is_ok() {
            // Bytes instead of the end also say that the server has seen the close.
            let _ = poll_fn(|context| self.buffered.borrow_mut().poll_fill(context)).await;
        }
    }

    /// Tells that the server [closes the connection in order](crate::Service::closes_idle_in_order) only while it is idle.
    /// A request that meets such a close can be sent again, whatever its method and the distance.
    pub fn expect_orderly_close(&mut self) {
        self.expects_orderly_close = true;
    }

    /// Returns true if it has carried a request before.
    #[must_use]
    pub fn is_reused(&self) -> bool {
        self.idle_since.is_some()
    }
}
