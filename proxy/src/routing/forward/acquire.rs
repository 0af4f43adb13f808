//! Finds the connection for an attempt at a remote cluster: a pooled one, or a new one.

use std::{rc::Rc, time::Duration};

use isthmus_http::{RequestHead, Version, http2};
use isthmus_mesh::{name::ClusterName, request::balance::Choice};

use super::{
    Candidates, OutgoingRequest, PriorityOrder, RemoteHashing, StreamOpener, TriedUpstreams,
    order::{Turn, last_resort_timeout},
};
use crate::{
    clock::now,
    upstream::{
        connect::ConnectError,
        pool::{
            Login,
            remote::{MAX_CONNECTIONS, Protocol, RemoteConnection, RemotePoolKey, SelectionContext},
        },
    },
    worker::Worker,
};

/// Time after which a request with a hash takes the best of the endpoints that have been found.
const MAX_SEARCH_WAIT: Duration = Duration::from_secs(2);

/// Returns a connection, and may open others in the background. Returns `None` if all endpoints are ejected.
pub(super) async fn connection(
    worker: &Rc<Worker>,
    candidates: &Candidates<'_>,
    cluster: &ClusterName,
    tried: &TriedUpstreams,
    order: &PriorityOrder<'_>,
    request: &OutgoingRequest,
) -> Result<Option<Rc<RemoteConnection>>, ConnectError> {
    let head = &*request.head;
    let Candidates { target, priority, .. } = *candidates;
    let has_path = &|| worker.shared.has_path(cluster);
    let ignores_ejections = target.is_below_min_health();
    let lookup = RemotePoolLookup {
        worker,
        candidates,
        cluster,
        tried,
        order,
        has_path,
        ignores_ejections,
        choice: candidates.choice(),
    };
    // Only the outlier detection of a DestinationRule forbids an ejected endpoint. By default such an endpoint is still
    // better than none.
    let excludes_ejected = target.policy.outlier_detection.rules.is_some() && !ignores_ejections;
    let is_allowed = |connection: &Rc<RemoteConnection>| !excludes_ejected || !connection.endpoint_stats.is_ejected();
    // Over HTTP/2, the server's sidecar lets a login last for one request only.
    if let Some(login) = request.login().filter(|_| head.version != Version::Http2) {
        return Ok(Some(Box::pin(lookup.dedicated(login, &is_allowed)).await?).filter(is_allowed));
    }
    let mut connection = lookup.best_connection(head).await?;
    // The pool knows only the endpoints to which it has connections. If all of those have failed this request, a new
    // connection asks the remote gateway for another endpoint. Without one, the pooled connection is still worth a try.
    if lookup.repeats_needlessly(&connection) {
        connection = lookup.single_use(head).await.unwrap_or(connection);
    } else if lookup.may_be_replaced(&connection) {
        // Requests share the pool's next connection, so they do not open one each while the only endpoint is down.
        worker.remote_pool.release_endpoint(target.remote_service(), &connection.endpoint_stats);
        connection = lookup.best_connection(head).await.unwrap_or(connection);
    }
    // The pool has offered an ejected endpoint although the cluster has others. A new connection asks the remote
    // gateway to avoid the ejected endpoints.
    if !is_allowed(&connection) && target.state.remote_endpoints.ejected_count(cluster) < priority.usable as usize {
        connection = lookup.single_use(head).await?;
    }
    Ok(Some(connection).filter(is_allowed))
}

/// The search for the connection of one attempt in the worker's pool.
struct RemotePoolLookup<'a> {
    worker: &'a Rc<Worker>,
    candidates: &'a Candidates<'a>,
    cluster: &'a ClusterName,
    tried: &'a TriedUpstreams,
    order: &'a PriorityOrder<'a>,
    has_path: &'a dyn Fn() -> bool,
    ignores_ejections: bool,
    choice: Choice,
}

impl RemotePoolLookup<'_> {
    async fn best_connection(&self, head: &RequestHead) -> Result<Rc<RemoteConnection>, ConnectError> {
        // A pooled connection may be in the same outage as the first attempt. The answer to a new stream proves that
        // its tunnel works.
        if self.order.turn == Turn::Resend {
            return self.single_use(head).await;
        }
        let target = self.candidates.target;
        let shared_key = self.key(Protocol::Http2);
        // An HTTP/1.1 request prefers a connection of its own, and shares an HTTP/2 connection if it gets none. A
        // request with a hash always looks among the shared connections.
        if !target.is_multiplexed(head) {
            let may_share = || target.http2_upgrade() != Some(false) && http2::can_carry(head);
            let can_share = self.worker.remote_pool.has_connection(&shared_key) && may_share();
            if !shared_key.is_hashed
                && let Some(connection) = self.own_connection(&self.key(Protocol::Http1), can_share).await?
            {
                return Ok(connection);
            }
            // The policy or the request itself rules out HTTP/2.
            if !can_share && !may_share() {
                return self.single_use(head).await;
            }
        }
        if shared_key.is_hashed {
            self.connection_by_hash(&shared_key).await
        } else {
            self.shared_connection(&shared_key).await
        }
    }

    /// Returns true if the endpoint of a connection has failed the request, and the cluster has one that has not.
    fn repeats_needlessly(&self, connection: &RemoteConnection) -> bool {
        let tried = &self.tried.remote;
        if self.is_endpoint_excused() || !tried.iter().any(|stats| connection.leads_to(stats)) {
            return false;
        }
        self.candidates.has_untried_in_service(self.cluster, tried) || self.needs_ejected()
    }

    /// Returns true if the first attempt has found no application at the endpoint of this connection. The cluster may have
    /// another endpoint in its place, which the number of usable endpoints does not show.
    fn may_be_replaced(&self, connection: &RemoteConnection) -> bool {
        let is_only_tried = matches!(self.tried.remote.as_slice(), [tried] if connection.leads_to(tried));
        is_only_tried && self.tried.is_last_closed && self.candidates.hash.is_none()
    }

    /// A lost path is not the fault of the endpoint, and fails so many requests at once that they cannot open a
    /// connection each. The connection of a resend is new already.
    fn is_endpoint_excused(&self) -> bool {
        !self.tried.lost_gateways.is_empty() || self.order.turn == Turn::Resend
    }

    /// Returns true if the request has failed at every endpoint in service, and an ejected one is left.
    ///
    /// A retry that the route has asked for returns to an endpoint in service instead, and a declined request spills to
    /// another cluster. Both are better bets than an ejected endpoint.
    fn needs_ejected(&self) -> bool {
        let needs_another = !self.tried.may_repeat && self.tried.declined == 0 && !self.is_endpoint_excused();
        needs_another && self.candidates.has_only_ejected_left(self.cluster, &self.tried.remote)
    }

    fn key(&self, protocol: Protocol) -> RemotePoolKey {
        self.candidates.target.pool_key(self.candidates.priority, self.cluster, protocol)
    }

    fn context(&self, can_share: bool) -> SelectionContext<'_> {
        let Candidates { target, priority, .. } = self.candidates;
        SelectionContext {
            usable_endpoints: priority.usable,
            identities: &priority.identities,
            // The limit is for the whole sidecar, and each worker has a pool of its own.
            max_connections: (MAX_CONNECTIONS / self.worker.shared.config.workers.max(1)).max(1),
            tried: &self.tried.remote,
            lost_gateways: &self.tried.lost_gateways,
            has_path: self.has_path,
            can_share,
            ignores_ejections: self.ignores_ejections,
            choice: self.choice,
            warmup: target.policy.load_balancer.warmup.as_ref(),
        }
    }

    /// Returns the connection on which the client has logged in, or opens one for its login.
    async fn dedicated(
        &self,
        login: Login<'_>,
        is_allowed: &dyn Fn(&Rc<RemoteConnection>) -> bool,
    ) -> Result<Rc<RemoteConnection>, ConnectError> {
        // A change of the DestinationRule must not end the login.
        let key = RemotePoolKey { settings: None, is_hashed: false, ..self.key(Protocol::Http1) };
        let can_continue = |connection: &Rc<RemoteConnection>| {
            let has_failed = self.tried.remote.iter().any(|stats| connection.leads_to(stats));
            !has_failed
                && connection.can_continue()
                && self.context(false).accepts(connection)
                && is_allowed(connection)
        };
        let connection = match login.take_remote(&key).filter(can_continue) {
            Some(connection) => connection,
            None => self.open_unpooled(Protocol::Http1).await?,
        };
        login.keep_remote(key, &connection);
        Ok(connection)
    }

    /// Opens a connection for this request alone.
    async fn single_use(&self, head: &RequestHead) -> Result<Rc<RemoteConnection>, ConnectError> {
        let protocol = if self.candidates.target.is_multiplexed(head) { Protocol::Http2 } else { Protocol::Http1 };
        self.open_unpooled(protocol).await
    }

    async fn open_unpooled(&self, protocol: Protocol) -> Result<Rc<RemoteConnection>, ConnectError> {
        let avoid = self.tried.remote.iter().map(|stats| stats.upstream.to_string()).collect();
        let opener = self.opener(&self.key(protocol), avoid).with_affinity(self.candidates.hash);
        Box::pin(opener.with_ejected(self.needs_ejected()).open_once(self.worker)).await
    }

    async fn connection_by_hash(&self, key: &RemotePoolKey) -> Result<Rc<RemoteConnection>, ConnectError> {
        let pool = &self.worker.remote_pool;
        let began = now();
        // A request that lacks the key of the hash may go to any endpoint.
        let hash = self.candidates.hash.unwrap_or_else(|| fastrand::u64(..));
        let hashing = RemoteHashing::of(self.candidates.target, self.candidates.priority);
        let table = hashing.and_then(|hashing| hashing.kind(self.worker, self.cluster));
        // The pool learns the endpoints from its connections, so it may have to open several before it has the endpoint
        // for this hash.
        loop {
            let waited = now().saturating_sub(began);
            let may_wait = waited < MAX_SEARCH_WAIT;
            let selection = pool.select_by_hash(key, hash, table, may_wait, &self.context(false));
            for opening in selection.open_for_table {
                self.spawn(self.opener(key, vec![]).for_table(opening));
            }
            for avoid in selection.open_avoiding {
                self.open_in_background(key, avoid);
            }
            match selection.connection {
                Some(connection) => return Ok(connection),
                None if may_wait || self.may_wait_as_last_resort(waited) => {
                    pool.wait_for_opening(key).await.map_err(ConnectError::SharedAttempt)?;
                }
                None => return Err(ConnectError::Timeout { to: self.cluster.to_string(), timeout: waited }),
            }
        }
    }

    fn may_wait_as_last_resort(&self, waited: Duration) -> bool {
        waited < last_resort_timeout(self.candidates.target)
            && self.order.is_last_resort(self.cluster)
            && self.worker.shared.has_last_resort(self.cluster)
    }

    fn opener(&self, key: &RemotePoolKey, avoid: Vec<String>) -> StreamOpener {
        StreamOpener::new(self.candidates.target, self.candidates.priority, key, avoid)
            .with_last_resort(self.order.is_last_resort(self.cluster))
    }

    fn open_in_background(&self, key: &RemotePoolKey, avoid: Vec<String>) {
        // Random hashes spread the connections of one search over the endpoints, whatever their load.
        self.spawn(self.opener(key, avoid).with_affinity(key.is_hashed.then(|| fastrand::u64(..))));
    }

    fn spawn(&self, opener: StreamOpener) {
        let worker = Rc::clone(self.worker);
        isthmus_http::task::spawn(async move {
            let _ = opener.open_pooled(&worker).await;
        });
    }

    /// Returns a connection that no other request uses. Returns `None` if the request is to share a connection.
    async fn own_connection(
        &self,
        key: &RemotePoolKey,
        can_share: bool,
    ) -> Result<Option<Rc<RemoteConnection>>, ConnectError> {
        let selection = self.worker.remote_pool.select(key, &self.context(can_share));
        match (selection.connection, selection.open_avoiding) {
            // The request waits for a new connection only if it has no shared connection to use meanwhile.
            (None, Some(avoid)) if !can_share => self.opener(key, avoid).open_pooled(self.worker).await.map(Some),
            (connection, avoid) => {
                if let Some(avoid) = avoid {
                    self.open_in_background(key, avoid);
                }
                Ok(connection)
            }
        }
    }

    async fn shared_connection(&self, key: &RemotePoolKey) -> Result<Rc<RemoteConnection>, ConnectError> {
        loop {
            let selection = self.worker.remote_pool.select(key, &self.context(false));
            match (selection.connection, selection.open_avoiding) {
                (Some(connection), avoid) => {
                    if let Some(avoid) = avoid {
                        self.open_in_background(key, avoid);
                    }
                    return Ok(connection);
                }
                (None, Some(avoid)) => return self.opener(key, avoid).open_pooled(self.worker).await,
                // Another request is opening a connection, and this request shares the result.
                (None, None) => {
                    self.worker.remote_pool.wait_for_opening(key).await.map_err(ConnectError::SharedAttempt)?;
                }
            }
        }
    }
}
