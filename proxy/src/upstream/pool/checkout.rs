//! Gives one request an HTTP/1.1 connection to a destination in reach: an idle one, its client's own, or a new one.

use std::{
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use isthmus_http::{Body, Exchange, RequestHead, Response, SendError, http1};
use isthmus_mesh::{model::ConnectionPool, request::response_flag::is_safe};

use super::{
    accept_queue::Slot,
    key::PoolKey,
    login::{Dedicated, Login},
    peer::{Connected, Peer},
    shared::SharedPool,
};
use crate::{clock::now, upstream::lifetime::max_idle};

/// The time after which a connection that is still being opened may be waiting for a worker of its server: with a full
/// accept queue, or in a TLS handshake. It is longer than a handshake at any distance.
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) type Http1Connection = http1::Connection<Rc<Peer>>;

/// One request's use of the connections to a destination.
pub(crate) struct Checkout<'a> {
    pool: Rc<SharedPool>,
    settings: Option<Arc<ConnectionPool>>,
    head: &'a RequestHead,
    exchange: &'a Exchange,
    /// It is boxed, because it is rare.
    own: Option<Box<Own<'a>>>,
}

/// The dedicated connection of a login.
struct Own<'a> {
    login: Login<'a>,
    key: PoolKey,
    connection: Dedicated,
}

impl<'a> Checkout<'a> {
    pub(super) fn new(
        pool: Rc<SharedPool>,
        key: PoolKey,
        head: &'a RequestHead,
        exchange: &'a Exchange,
        login: Option<Login<'a>>,
    ) -> Self {
        let settings = key.settings().cloned();
        let own = login.map(|login| {
            // A client that is logged in holds a worker of the server without the mesh too, so it does not give way.
            let empty = || match pool.accept_queue {
                Some(_) => Dedicated::to_server(Box::new(|| ())),
                None => Dedicated::default(),
            };
            // A change of the `connectionPool` must not end the login.
            let key = key.with_settings(None);
            let connection = login.take_local(&key).unwrap_or_else(empty);
            Box::new(Own { login, key, connection })
        });
        Self { pool, settings, head, exchange, own }
    }

    /// Takes an idle connection that the request may use.
    pub(crate) fn idle(&self) -> Option<Http1Connection> {
        if let Some(own) = &self.own {
            // The limits of a pool do not apply, because they would end the login.
            return own.connection.take_for(self.exchange, Duration::MAX, false);
        }
        // Under steady load, new requests would otherwise keep all workers of the server from those that wait.
        self.pool.give_way();
        let settings = self.settings.as_deref();
        let is_repeatable = is_safe(self.head.method.as_str());
        let mut idle = std::iter::from_fn(|| self.pool.idle.take_for(self.exchange, max_idle(settings), is_repeatable));
        idle.find(|connection| !connection.peer.usage.is_spent(settings, false))
    }

    /// Waits until fewer than `limit` connections to the server are open, in all pools and threads.
    pub(crate) async fn reserve(&self, limit: Option<u32>) -> Option<Slot> {
        let limit = limit.map_or(usize::MAX, |limit| limit as usize);
        Some(self.pool.accept_queue.as_ref()?.reserve(limit).await)
    }

    /// Waits for a new connection, which keeps the slot.
    pub(crate) async fn open<E>(
        &self,
        slot: Option<Slot>,
        connecting: Pin<&mut dyn Future<Output = Result<Connected, E>>>,
    ) -> Result<Http1Connection, E> {
        let (stream, mut peer) = match &self.pool.accept_queue {
            Some(queue) => queue.wait(CONNECT_PATIENCE, connecting).await.0?,
            None => connecting.await?,
        };
        peer.slot = slot;
        let closes_in_order = peer.speaks_http1_v3;
        let pool = self.own.as_ref().map_or(&self.pool.idle, |own| &own.connection);
        let mut connection = pool.connection(stream, Rc::new(peer));
        if closes_in_order {
            connection.expect_orderly_close();
        }
        Ok(connection)
    }

    /// Sends the request with additional fields, and waits for the head of the response.
    pub(crate) async fn send(
        self,
        mut connection: Http1Connection,
        additional: &[(&str, &[u8])],
        body: Body,
    ) -> Result<Response, SendError> {
        let settings = self.settings.as_deref().filter(|_| self.own.is_none());
        connection.peer.usage.count(settings);
        if connection.peer.usage.is_spent(settings, false) {
            connection.close_after_response();
        }
        let is_new = !connection.is_reused();
        let sending = pin!(connection.send(self.head, additional, body, self.exchange));
        let response = match &self.pool.accept_queue {
            None => sending.await?,
            Some(queue) => {
                let began = now();
                let (sent, room) = if is_new {
                    // It is boxed, so that requests on open connections reserve no room for the timers.
                    let (sent, room) = Box::pin(queue.wait(self.pool.patience(), sending)).await;
                    (sent, Some(room))
                } else {
                    (sending.await, None)
                };
                let response = sent?;
                self.pool.record_latency(now().saturating_sub(began), room);
                response
            }
        };
        if let Some(own) = self.own {
            own.login.keep_local(own.key, own.connection, response.status);
        }
        Ok(response)
    }
}
