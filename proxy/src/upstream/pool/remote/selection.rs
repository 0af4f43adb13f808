//! Selects the connection of a request, and decides whether to open another one.

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use isthmus_mesh::{model::Warmup, name::SpiffeId, request::balance::Choice};

use super::{ConnectionSet, Protocol, RemoteConnection};
use crate::{clock::now, upstream::endpoint_stats::EndpointStats};

/// Connections that each worker keeps open to a service in use, so that a request has another one if one closes.
const MIN_WARM: usize = 2;
/// Pause after a failed attempt to open an additional connection.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The small requests that share an HTTP/2 connection on a path without loss, before another connection is opened.
const SHARED_REQUESTS: u32 = 32;
/// Requests do not share a connection for this time after a large body, because the next one is likely to be large too.
const BULK_MEMORY: Duration = Duration::from_secs(30);

/// What the selection of a connection depends on.
pub(crate) struct SelectionContext<'a> {
    /// Usable endpoints in the remote cluster.
    pub(crate) usable_endpoints: u32,
    /// The identities that an endpoint of the service may have now.
    pub(crate) identities: &'a BTreeSet<SpiffeId>,
    /// Limit of the connections of this worker.
    pub(crate) max_connections: usize,
    /// Endpoints that already failed the request. They are used only if there is no other.
    pub(crate) tried: &'a [Arc<EndpointStats>],
    /// Remote gateways to which the path was lost during the request. They are used only if there is no other.
    pub(crate) lost_gateways: &'a [String],
    /// Returns true if a new connection can be opened. Called only if all existing ones are about to go.
    pub(crate) has_path: &'a dyn Fn() -> bool,
    /// True if the request can share another connection if none is free here.
    pub(crate) can_share: bool,
    /// True if ejected endpoints are used like the others.
    pub(crate) ignores_ejections: bool,
    pub(crate) choice: Choice,
    pub(crate) warmup: Option<&'a Warmup>,
}

impl SelectionContext<'_> {
    /// Returns true if the endpoint's identity is still one of the service.
    pub(crate) fn accepts(&self, connection: &RemoteConnection) -> bool {
        connection.peer.identity().is_none_or(|identity| self.identities.contains(identity))
    }

    /// Returns true if the path of the connection was not lost during the request.
    pub(super) fn is_unaffected(&self, connection: &RemoteConnection) -> bool {
        !self.lost_gateways.contains(&connection.accept.gateway)
    }

    /// Returns true if the path of the connection is unaffected, and is not silent either.
    fn is_responsive(&self, connection: &RemoteConnection) -> bool {
        self.is_unaffected(connection) && !connection.is_silent()
    }

    /// Returns true if the endpoint is not ejected and has not failed the request.
    pub(super) fn is_suitable(&self, stats: &Arc<EndpointStats>) -> bool {
        (self.ignores_ejections || !stats.is_ejected()) && !self.tried.iter().any(|known| Arc::ptr_eq(known, stats))
    }
}

/// The connection for a request, and whether to open another one.
pub(crate) struct Selection {
    /// `None`: wait for a connection that is being opened, or open one.
    pub(crate) connection: Option<Rc<RemoteConnection>>,
    /// Open a connection, to an endpoint that is not in this list if possible.
    pub(crate) open_avoiding: Option<Vec<String>>,
}

impl ConnectionSet {
    pub(super) fn select(&mut self, protocol: Protocol, context: &SelectionContext<'_>) -> Selection {
        let has_lasting = self.connections.iter().any(|connection| connection.is_path_up());
        if has_lasting || !(context.has_path)() {
            self.connections.retain(|connection| connection.is_path_up());
        }
        let preferred = self.preferred_endpoint(context);
        let group_size = if protocol == Protocol::Http2 { self.requests_per_connection() } else { 1 };
        let connection = self.connection_to(preferred.as_ref(), protocol, group_size, context);
        // Connections that are about to go do not count when deciding whether to open another one.
        let (open, covered) =
            if has_lasting { (self.connections.len(), distinct_endpoints(&self.connections)) } else { (0, vec![]) };
        let is_uncovered =
            covered.len() + self.opening < (context.usable_endpoints as usize).min(context.max_connections);
        let is_cold = open + self.opening < MIN_WARM;
        let is_busy = match (&connection, protocol) {
            // Requests that can share a connection do not open one each.
            (None, _) => self.opening == 0 || protocol == Protocol::Http1 && !context.can_share,
            (Some(connection), Protocol::Http2) => {
                (connection.active_requests.get() >= group_size || !connection.is_free()) && self.opening == 0
            }
            // The endpoint that should get the request has no free connection.
            (Some(connection), Protocol::Http1) => {
                self.opening == 0 && preferred.as_ref().is_some_and(|preferred| !connection.leads_to(preferred))
            }
        };
        let failed_recently = self.last_failure.as_ref().is_some_and(|(at, _)| now() < *at + RETRY_DELAY);
        let is_wanted = (is_uncovered || is_cold || is_busy) && (connection.is_none() || !failed_recently);
        let has_room = open + self.opening < context.max_connections
            || is_wanted && self.opening == 0 && self.make_room(is_uncovered, preferred.as_ref(), connection.as_ref());
        let open_avoiding = (is_wanted && has_room).then(|| {
            // Once all endpoints are covered, the connection is for the one that should get more requests.
            let is_avoided = |stats: &&Arc<EndpointStats>| {
                let is_preferred = preferred.as_ref().is_some_and(|preferred| Arc::ptr_eq(preferred, stats));
                is_uncovered || stats.is_ejected() || protocol == Protocol::Http1 && !is_preferred
            };
            let avoided = covered.iter().filter(is_avoided).chain(context.tried);
            avoided.map(|stats| stats.upstream.to_string()).collect()
        });
        self.opening += usize::from(open_avoiding.is_some());
        Selection { connection, open_avoiding }
    }

    /// Returns how many HTTP/2 requests a connection takes before the next one is preferred.
    fn requests_per_connection(&mut self) -> u32 {
        let mut is_loss_free = true;
        for connection in &self.connections {
            is_loss_free &= connection.path.is_loss_free();
            if connection.take_has_carried_bulk() {
                self.bulk_seen_at = Some(now());
            }
        }
        let has_bulk = self.bulk_seen_at.is_some_and(|at| now() < at + BULK_MEMORY);
        if is_loss_free && !has_bulk { SHARED_REQUESTS } else { 1 }
    }

    /// Releases a connection to the endpoint that has most of them, for one to a new endpoint or to one that should get
    /// more requests. It closes with its last request. Returns false if there is no reason to.
    fn make_room(
        &mut self,
        is_uncovered: bool,
        preferred: Option<&Arc<EndpointStats>>,
        chosen: Option<&Rc<RemoteConnection>>,
    ) -> bool {
        let count = |stats: &Arc<EndpointStats>| {
            self.connections.iter().filter(|connection| connection.leads_to(stats)).count()
        };
        let most = distinct_endpoints(&self.connections).into_iter().max_by_key(count);
        let Some(most) = most.filter(|most| count(most) > 1) else { return false };
        let is_unbalanced = preferred.is_some_and(|preferred| count(preferred) + 1 < count(&most));
        if !is_uncovered && !is_unbalanced {
            return false;
        }
        let is_chosen = |connection: &Rc<RemoteConnection>| chosen.is_some_and(|chosen| Rc::ptr_eq(chosen, connection));
        let candidates = self.connections.iter().enumerate();
        let candidates = candidates.filter(|(_, connection)| connection.leads_to(&most) && !is_chosen(connection));
        let released =
            candidates.min_by_key(|(_, connection)| connection.active_requests.get()).map(|(index, _)| index);
        released.map(|index| self.connections.swap_remove(index)).is_some()
    }

    /// Returns the endpoint that the algorithm picks among those with a connection.
    fn preferred_endpoint(&self, context: &SelectionContext<'_>) -> Option<Arc<EndpointStats>> {
        let mut covered =
            distinct_endpoints(self.connections.iter().filter(|connection| context.is_responsive(connection)));
        if covered.is_empty() {
            covered = distinct_endpoints(&self.connections);
        }
        let suitable: Vec<_> = covered.iter().filter(|stats| context.is_suitable(stats)).cloned().collect();
        let mut candidates = suitable;
        if candidates.is_empty() {
            let is_any_in_service = covered.iter().any(|stats| !stats.is_ejected());
            candidates.extend(covered.into_iter().filter(|stats| !is_any_in_service || !stats.is_ejected()));
        }
        if matches!(context.choice, Choice::Turn(_)) {
            candidates.sort_by(|a, b| a.upstream.cmp(&b.upstream));
        }
        let load = |index: usize| candidates.get(index).map(|stats| stats.load(1, context.warmup)).unwrap_or_default();
        context.choice.pick(candidates.len(), load).and_then(|index| candidates.get(index).cloned())
    }

    /// Returns the first of the least used connections to an endpoint, where requests count in groups of `group_size`. An
    /// HTTP/1.1 request takes a connection to another endpoint if that endpoint has none that is free.
    fn connection_to(
        &self,
        preferred: Option<&Arc<EndpointStats>>,
        protocol: Protocol,
        group_size: u32,
        context: &SelectionContext<'_>,
    ) -> Option<Rc<RemoteConnection>> {
        let preferred = preferred?;
        let is_usable = |connection: &&Rc<RemoteConnection>| match protocol {
            Protocol::Http2 => connection.leads_to(preferred),
            Protocol::Http1 if !connection.is_free() => false,
            Protocol::Http1 => connection.leads_to(preferred) || context.is_suitable(&connection.endpoint_stats),
        };
        let order = |connection: &&Rc<RemoteConnection>| {
            let is_affected = !context.is_responsive(connection);
            let groups = connection.active_requests.get() / group_size;
            (is_affected, !connection.leads_to(preferred), !connection.is_free(), groups)
        };
        self.connections.iter().filter(is_usable).min_by_key(order).cloned()
    }
}

/// Returns each endpoint that the connections lead to once.
fn distinct_endpoints<'a>(connections: impl IntoIterator<Item = &'a Rc<RemoteConnection>>) -> Vec<Arc<EndpointStats>> {
    let mut endpoints: Vec<Arc<EndpointStats>> = vec![];
    for connection in connections {
        if !endpoints.iter().any(|known| Arc::ptr_eq(known, &connection.endpoint_stats)) {
            endpoints.push(Arc::clone(&connection.endpoint_stats));
        }
    }
    endpoints
}
