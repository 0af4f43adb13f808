//! The connection pools of a worker: [`Pools`] for destinations in reach, and [`remote`] connections to other clusters.
//!
//! | module | purpose |
//! | --- | --- |
//! | `peer`, `key` | the other end of a connection, and what tells destinations apart |
//! | `shared`, `accept_queue` | the idle HTTP/1.1 connections, which give way at a server with few workers |
//! | `login` | the connections that belong to one client, because it has logged in on them |
//! | `checkout` | the choice among those for one request |
//! | `remote` | the connections through the gateways |

mod accept_queue;
mod checkout;
mod key;
mod login;
mod peer;
pub(crate) mod remote;
mod shared;

use std::{cell::RefCell, rc::Rc};

use futures_util::{
    FutureExt as _,
    future::{LocalBoxFuture, Shared},
};
use isthmus_http::{Exchange, RequestHead, http2};

use self::{checkout::Checkout, shared::SharedPool};
pub(crate) use self::{
    key::PoolKey,
    login::Login,
    peer::{Connected, Peer},
};
use crate::{seeded_map::SeededMap, upstream::lifetime::max_idle};

/// New HTTP/2 connections that take no request, after which a request fails. The first may have met a restart.
const MAX_UNUSABLE: usize = 2;

pub(crate) type Http2Connection = http2::Connection<Rc<Peer>>;
/// Opens an HTTP/2 connection. The error says why that failed.
pub(crate) type Opening = LocalBoxFuture<'static, Result<Rc<Http2Connection>, Rc<str>>>;

/// The HTTP/2 connections to one destination. There is more than one if the server allows fewer streams than are needed,
/// or if uploads that it does not read fill the window of a connection.
#[derive(Default)]
struct Http2Pool {
    connections: Vec<Rc<Http2Connection>>,
    /// The connection that is being opened. All requests that need one wait for it.
    opening: Option<Shared<Opening>>,
}

/// The connections of a worker to the application, to local endpoints, and to destinations outside the mesh.
#[derive(Default)]
pub(crate) struct Pools {
    http1: RefCell<SeededMap<PoolKey, Rc<SharedPool>>>,
    http2: RefCell<SeededMap<PoolKey, Http2Pool>>,
}

impl Pools {
    /// Returns the HTTP/1.1 connections to a destination that a request may use.
    pub(crate) fn http1<'a>(
        &self,
        key: PoolKey,
        head: &'a RequestHead,
        exchange: &'a Exchange,
        login: Option<Login<'a>>,
    ) -> Checkout<'a> {
        let mut pools = self.http1.borrow_mut();
        let pool = match pools.get(&key) {
            Some(pool) => Rc::clone(pool),
            None => Rc::clone(pools.entry(key.clone()).or_insert_with_key(SharedPool::new)),
        };
        Checkout::new(pool, key, head, exchange, login)
    }

    /// Returns an HTTP/2 connection that takes another request now, and opens one if there is none.
    pub(crate) async fn http2(&self, key: PoolKey, open: impl Fn() -> Opening) -> Result<Rc<Http2Connection>, Rc<str>> {
        let mut unusable = 0;
        while unusable < MAX_UNUSABLE {
            let opening = {
                let mut pools = self.http2.borrow_mut();
                let pool = pools.entry(key.clone()).or_default();
                let settings = key.settings().map(AsRef::as_ref);
                pool.connections.retain(|one| one.is_open() && !one.peer.usage.is_spent(settings, one.is_idle()));
                if let Some(connection) = pool.connections.iter().find(|connection| connection.has_room()) {
                    connection.peer.usage.count(settings);
                    return Ok(Rc::clone(connection));
                }
                pool.opening.get_or_insert_with(|| open().shared()).clone()
            };
            let opened = opening.clone().await;
            let mut pools = self.http2.borrow_mut();
            let pool = pools.entry(key.clone()).or_default();
            // Only the first one to wake up finds it here.
            if pool.opening.take_if(|current| current.ptr_eq(&opening)).is_some()
                && let Ok(connection) = &opened
            {
                pool.connections.push(Rc::clone(connection));
            }
            let opened = opened?;
            unusable += usize::from(!opened.is_open() || opened.is_idle() && !opened.has_room());
        }
        Err("the server takes no request on a new HTTP/2 connection; it may speak only HTTP/1.1".into())
    }

    /// Drops the connections that are closed, and those that idled for too long.
    pub(crate) fn remove_unusable(&self) {
        self.http1.borrow_mut().retain(|key, pool| {
            pool.idle.remove_unusable(max_idle(key.settings().map(AsRef::as_ref)));
            !pool.idle.is_empty() || Rc::strong_count(pool) > 1
        });
        self.http2.borrow_mut().retain(|_, pool| {
            pool.connections.retain(|connection| connection.is_open() && !connection.is_idle());
            !pool.connections.is_empty() || pool.opening.is_some()
        });
    }
}
