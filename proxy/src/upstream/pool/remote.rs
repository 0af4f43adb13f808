//! The inner connections to remote clusters (docs/architecture/decisions.md, 17).
//!
//! An HTTP/1.1 request has a connection for itself, which costs less than HTTP/2 and keeps the message as it is. Beyond
//! [`MAX_CONNECTIONS`], and while one is being opened, such requests share HTTP/2 connections, as HTTP/2 requests do.
//!
//! HTTP/2 requests are spread over connections too, so that none waits behind the lost packet or the large body of
//! another. While there is neither, they fill one connection before the next, which halves their cost.
//!
//! The remote gateway picks the endpoint of each connection. So that every endpoint gets its share, connections are
//! opened until they reach as many endpoints as there are, and requests are balanced over endpoints and not over
//! connections. If there is no room for a connection to a new endpoint, one to another endpoint makes room.
//!
//! A connection over a draining gateway, local or remote, takes requests only until a replacement is open. So no
//! request waits for a handover. A connection over an overdue tunnel is used only if no other is free. One over a
//! suspect tunnel leaves the pool, and stays open for the requests that it has.

mod affinity;
mod connection;
mod hash_table;
mod selection;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use isthmus_mesh::{
    model::{ConnectionPool, HashTableKind},
    name::{ClusterName, EndpointId, ServiceName},
    request::priority::RemoteSelector,
};
use tokio::sync::Notify;

use self::{
    affinity::{HashSelection, Search},
    hash_table::RemoteTable,
};
pub(crate) use self::{
    connection::{Carrier, RemoteConnection, RequestGuard},
    hash_table::TableOpening,
    selection::{Selection, SelectionContext},
};
use crate::{
    clock::now,
    seeded_map::SeededMap,
    upstream::{
        endpoint_stats::EndpointStats,
        path::{PathChange, PathState},
    },
};

/// Limit of the inner connections of each protocol for each (proxy, service, cluster), over all workers.
pub(crate) const MAX_CONNECTIONS: usize = 32;
/// Limit for waiting on a connection that another request opens.
const MAX_OPENING_WAIT: Duration = Duration::from_secs(2);

/// The protocol of pooled remote connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Protocol {
    /// One request at a time.
    Http1,
    /// Many requests at a time.
    Http2,
}

/// The destination of pooled remote connections.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct RemotePoolKey {
    pub(crate) service: ServiceName,
    pub(crate) port: u16,
    pub(crate) selector: Option<Arc<RemoteSelector>>,
    pub(crate) settings: Option<Arc<ConnectionPool>>,
    /// True if requests select their connection by a hash. Each endpoint then has one.
    pub(crate) is_hashed: bool,
    pub(crate) cluster: ClusterName,
    pub(crate) protocol: Protocol,
    /// The pod that the client has chosen. `None`: the remote gateway picks an endpoint.
    pub(crate) endpoint: Option<EndpointId>,
}

/// The connections with one key.
#[derive(Default)]
pub(crate) struct ConnectionSet {
    connections: Vec<Rc<RemoteConnection>>,
    opening: usize,
    /// Wakes requests that wait for a connection being opened.
    opening_ended: Rc<Notify>,
    /// When opening a connection last failed, and why.
    last_failure: Option<(Duration, String)>,
    /// When one of the connections was last seen to carry a large body.
    bulk_seen_at: Option<Duration>,
    search: Search,
    table: RemoteTable,
}

/// The remote connections of a worker.
#[derive(Default)]
pub(crate) struct RemotePool(RefCell<SeededMap<RemotePoolKey, ConnectionSet>>);

impl RemotePool {
    /// Selects a connection for a request.
    pub(crate) fn select(&self, key: &RemotePoolKey, context: &SelectionContext<'_>) -> Selection {
        let mut sets = self.0.borrow_mut();
        let set = sets.entry(key.clone()).or_default();
        set.connections.retain(|connection| connection.is_alive() && context.accepts(connection));
        set.select(key.protocol, context)
    }

    /// Selects the connection for a request with a hash. Without a table, rendezvous hashing ranks the endpoints.
    pub(crate) fn select_by_hash(
        &self,
        key: &RemotePoolKey,
        hash: u64,
        table: Option<HashTableKind>,
        may_wait: bool,
        context: &SelectionContext<'_>,
    ) -> HashSelection {
        let mut sets = self.0.borrow_mut();
        let set = sets.entry(key.clone()).or_default();
        set.connections.retain(|connection| connection.is_usable() && context.accepts(connection));
        set.select_by_hash(hash, table, may_wait, context)
    }

    /// Returns true if there is a connection over a path that is up.
    pub(crate) fn has_connection(&self, key: &RemotePoolKey) -> bool {
        let sets = self.0.borrow();
        let is_usable = |connection: &Rc<RemoteConnection>| connection.is_path_up() && connection.is_alive();
        sets.get(key).is_some_and(|set| set.connections.iter().any(is_usable))
    }

    /// Returns true if there is no connection and none is being opened. The caller must then open one, as for
    /// [`Selection::open_avoiding`].
    pub(crate) fn reserve_first(&self, key: &RemotePoolKey) -> bool {
        let mut sets = self.0.borrow_mut();
        let set = sets.entry(key.clone()).or_default();
        set.connections.retain(|connection| connection.is_alive());
        let is_first = set.connections.is_empty() && set.opening == 0;
        set.opening += usize::from(is_first);
        is_first
    }

    /// Adds a connection that a selection asked for, or records why it could not be opened.
    pub(crate) fn finish_opening(
        &self,
        key: &RemotePoolKey,
        table_opening: Option<TableOpening>,
        result: Result<Rc<RemoteConnection>, String>,
    ) {
        if let Some(set) = self.0.borrow_mut().get_mut(key) {
            set.opening = set.opening.saturating_sub(1);
            if let Some(opening) = table_opening {
                let reached = result.as_ref().ok().map(|connection| (connection.seed, connection.members.take()));
                set.table.finish(opening, reached, now());
            }
            match result {
                Ok(connection) => {
                    set.connections.retain(|other| !key.is_hashed || !other.leads_to(&connection.endpoint_stats));
                    set.connections.push(connection);
                }
                Err(reason) => set.last_failure = Some((now(), reason)),
            }
            set.opening_ended.notify_waiters();
        }
    }

    /// Waits for a connection that another request opens, so that many simultaneous requests do not open one each.
    /// Returns the reason if that fails.
    pub(crate) async fn wait_for_opening(&self, key: &RemotePoolKey) -> Result<(), String> {
        let began = now();
        let opening_ended = self.0.borrow().get(key).map(|set| Rc::clone(&set.opening_ended));
        if let Some(opening_ended) = opening_ended {
            let _ = tokio::time::timeout(MAX_OPENING_WAIT, opening_ended.notified()).await;
        }
        let sets = self.0.borrow();
        let failed = sets.get(key).filter(|set| set.connections.is_empty()).and_then(|set| set.last_failure.clone());
        match failed {
            Some((at, reason)) if at >= began => Err(reason),
            _ => Ok(()),
        }
    }

    /// Drops closed connections, and forgets destinations that have none.
    pub(crate) fn remove_unusable(&self) {
        self.0.borrow_mut().retain(|_, set| {
            set.connections.retain(|connection| connection.is_alive());
            !set.connections.is_empty() || set.opening > 0
        });
    }

    /// Applies a change of a path to the connections over it.
    pub(crate) fn apply(&self, change: &PathChange) {
        self.for_each(|key, connection| {
            if connection.path.is_affected_by(change, &key.cluster) {
                connection.apply(change.state);
            }
        });
    }

    /// Reads the state of all paths anew, after missed changes or when a request noticed a loss first.
    pub(crate) fn refresh(&self) {
        self.for_each(|_, connection| connection.apply(connection.path.state()));
    }

    /// Releases the connections whose path is in this state or a worse one. Each closes with its last request.
    pub(crate) fn retire(&self, state: PathState) {
        for set in self.0.borrow_mut().values_mut() {
            set.connections.retain(|connection| connection.path_state.get() < state);
        }
    }

    /// Releases the connections of a service to an endpoint. Each closes with its last request.
    pub(crate) fn release_endpoint(&self, service: &ServiceName, stats: &Arc<EndpointStats>) {
        for (key, set) in self.0.borrow_mut().iter_mut() {
            if key.service == *service {
                set.connections.retain(|connection| !connection.leads_to(stats));
            }
        }
    }

    fn for_each(&self, visit: impl Fn(&RemotePoolKey, &RemoteConnection)) {
        for (key, set) in self.0.borrow().iter() {
            set.connections.iter().for_each(|connection| visit(key, connection));
        }
    }
}
