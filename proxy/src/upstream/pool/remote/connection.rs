//! One inner connection to an endpoint of a remote cluster.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{Body, Exchange, RequestHead, Response, SendError, http1, http2};
use isthmus_mesh::{
    model::ConnectionPool,
    request::{hash_table::Member, response_flag::is_safe},
};
use isthmus_wire::tunnel::{Accept, HashMembers};

use crate::{
    clock::now,
    upstream::{
        endpoint_stats::{EndpointStats, RequestGuard as EndpointGuard},
        lifetime::MAX_IDLE,
        path::{CurrentPath, PathState},
        pool::Peer,
    },
};

/// Maximum age of a connection, so that the load moves to new tunnels and gateways.
const MAX_LIFETIME: Duration = Duration::from_secs(600);

/// What carries the requests of a connection.
pub(crate) enum Carrier {
    /// The connection is in this pool while it is idle.
    Http1(http1::Pool<()>),
    Http2(http2::Connection<()>),
}

/// An inner connection to an endpoint of a remote cluster.
pub(crate) struct RemoteConnection {
    carrier: Carrier,
    pub(crate) accept: Accept,
    /// The gateway, path and tunnel that it depends on.
    pub(crate) path: CurrentPath,
    pub(crate) peer: Rc<Peer>,
    /// The statistics of its endpoint.
    pub(crate) endpoint_stats: Arc<EndpointStats>,
    /// What names its endpoint in a hash table.
    pub(super) seed: u64,
    /// The members that the remote gateway has listed, until the pool has taken them.
    pub(super) members: Cell<HashMembers>,
    pub(super) active_requests: Cell<u32>,
    settings: Option<Arc<ConnectionPool>>,
    expires_at: Duration,
    /// The worst state that the path has had, overdue acknowledgements aside. A connection whose path became suspect
    /// gets no further request, even if the path recovers.
    pub(super) path_state: Cell<PathState>,
    is_silent: Cell<bool>,
    /// True if it belongs to a client that has logged in on it. No limit of a pool ends it then.
    is_dedicated: Cell<bool>,
}

/// Counts an open request of a connection and of its endpoint until it is dropped.
pub(crate) struct RequestGuard(
    Rc<RemoteConnection>,
    #[expect(dead_code, reason = "counts while it lives")] EndpointGuard,
);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.active_requests.set(self.0.active_requests.get().saturating_sub(1));
    }
}

impl RemoteConnection {
    pub(crate) fn new(
        carrier: Carrier,
        mut accept: Accept,
        path: CurrentPath,
        (peer, endpoint_stats): (Peer, Arc<EndpointStats>),
        settings: Option<Arc<ConnectionPool>>,
    ) -> Rc<Self> {
        let expires_at = now() + MAX_LIFETIME.mul_f64(0.8 + 0.2 * fastrand::f64());
        let state = path.state();
        // The stream has just been answered, so the update that ends a silence is probably on its way.
        let is_silent = matches!(state, PathState::Overdue | PathState::Suspect);
        let path_state = if is_silent { PathState::Up } else { state };
        Rc::new(Self {
            carrier,
            seed: Member::seed_of(&accept.endpoint_id),
            members: Cell::new(accept.members.take().unwrap_or_default()),
            accept,
            path,
            peer: Rc::new(peer),
            endpoint_stats,
            active_requests: Cell::new(0),
            settings,
            expires_at,
            path_state: Cell::new(path_state),
            is_silent: Cell::new(is_silent),
            is_dedicated: Cell::new(false),
        })
    }

    pub(crate) fn start_request(self: &Rc<Self>) -> RequestGuard {
        self.active_requests.set(self.active_requests.get() + 1);
        self.peer.usage.count(self.settings.as_deref());
        RequestGuard(Rc::clone(self), self.endpoint_stats.start_request())
    }

    pub(crate) fn is_multiplexed(&self) -> bool {
        matches!(self.carrier, Carrier::Http2(_))
    }

    /// Sends a request with additional fields.
    pub(crate) async fn send(
        &self,
        head: &RequestHead,
        additional: &[(&str, &[u8])],
        body: Body,
        exchange: &Exchange,
    ) -> Result<Response, SendError> {
        match &self.carrier {
            Carrier::Http2(connection) => connection.send(head, additional, body, exchange).await,
            Carrier::Http1(pool) => match pool.take(self.max_idle(), is_safe(head.method.as_str())) {
                Some(mut connection) => {
                    if self.peer.speaks_http1_v3 {
                        connection.expect_orderly_close();
                    }
                    connection.send(head, additional, body, exchange).await
                }
                None => Err(SendError::never("the connection has closed")),
            },
        }
    }

    /// Gives the connection to a client that logs in on it.
    pub(in crate::upstream::pool) fn dedicate(&self) {
        self.is_dedicated.set(true);
    }

    /// Returns true if a dedicated connection can take the next request of its client.
    pub(crate) fn can_continue(&self) -> bool {
        // No pool tells it of changes, and a path that has recovered must not end the login.
        self.path_state.set(PathState::Up);
        self.apply(self.path.state());
        self.is_free() && self.is_usable()
    }

    fn max_idle(&self) -> Duration {
        if self.is_dedicated.get() { Duration::MAX } else { MAX_IDLE }
    }

    /// Returns true if it can take another request now.
    pub(super) fn is_free(&self) -> bool {
        match &self.carrier {
            Carrier::Http1(_) => self.active_requests.get() == 0,
            Carrier::Http2(connection) => connection.has_room(),
        }
    }

    /// Returns true if it has carried a large body over HTTP/2 since the last call.
    pub(super) fn take_has_carried_bulk(&self) -> bool {
        matches!(&self.carrier, Carrier::Http2(connection) if connection.take_has_carried_bulk())
    }

    pub(super) fn is_alive(&self) -> bool {
        self.is_usable() && !self.is_old()
    }

    pub(super) fn is_old(&self) -> bool {
        now() >= self.expires_at
    }

    /// Returns true if it can carry further requests, whatever its age.
    pub(super) fn is_usable(&self) -> bool {
        let is_open = match &self.carrier {
            Carrier::Http1(_) if self.active_requests.get() > 0 => true,
            Carrier::Http1(pool) => {
                pool.remove_unusable(self.max_idle());
                !pool.is_empty()
            }
            // Without credit it would hold up new requests, so it leaves its place in the pool to another one.
            Carrier::Http2(connection) => connection.is_open() && connection.has_credit(),
        };
        let settings = self.settings.as_deref().filter(|_| !self.is_dedicated.get());
        let is_spent = self.peer.usage.is_spent(settings, self.active_requests.get() == 0);
        is_open && !is_spent && self.path_state.get() < PathState::Suspect
    }

    /// Applies a new state of its gateway, path or tunnel.
    pub(super) fn apply(&self, state: PathState) {
        if state != PathState::Overdue {
            self.path_state.set(self.path_state.get().max(state));
        }
        self.is_silent.set(self.path.state() >= PathState::Overdue);
    }

    /// Returns true if its path was overdue or worse at the last change. It takes no lock, unlike [`CurrentPath::state`].
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.get()
    }

    pub(super) fn is_path_up(&self) -> bool {
        self.path_state.get() == PathState::Up
    }

    pub(crate) fn leads_to(&self, stats: &Arc<EndpointStats>) -> bool {
        Arc::ptr_eq(&self.endpoint_stats, stats)
    }
}
