//! Keeps a connection on which somebody has logged in away from other clients.
//!
//! With NTLM and Negotiate (RFC 4559), a client logs its connection in, and the server takes all later requests on it for
//! that user's. From its first such request on, a client's connection therefore has *dedicated* connections to its
//! destinations. They are in no pool, and close with the client's connection.
//!
//! Some clients are proxies that send the requests of many users on one connection. There a login lasts for one request: a
//! dedicated connection serves only requests with credentials, and is kept only while the server asks for more of them.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
};

use isthmus_http::{Exchange, RequestHead, StatusCode, http1};
use isthmus_mesh::{model::WeightedDestination, name::ServiceName, request::route::pick_destination};

use super::{
    key::PoolKey,
    peer::Peer,
    remote::{RemoteConnection, RemotePoolKey},
};

/// The schemes of `Authorization` that log a connection in.
const SCHEMES: [&str; 4] = ["NTLM", "Negotiate", "Kerberos", "Nego2"];
/// The most dedicated connections of each kind for one client's connection. Beyond it, the one that was used longest ago
/// closes, and its server asks the client to log in again.
const MAX_DEDICATED: usize = 16;

/// Holds one dedicated connection while it is idle.
pub(super) type Dedicated = http1::Pool<Rc<Peer>>;

/// What a client's connection keeps from its first login on.
struct State {
    /// True once a client that has the connection to itself has sent credentials.
    has_login: Cell<bool>,
    seed: u64,
    /// The services and subsets to which weighted routes have led. The seed cannot replace them, because any choice that
    /// follows the weights has to move some logins when the weights change.
    destinations: RefCell<VecDeque<(ServiceName, Option<String>)>>,
    local: RefCell<VecDeque<(PoolKey, Dedicated)>>,
    remote: RefCell<VecDeque<(RemotePoolKey, Rc<RemoteConnection>)>>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            has_login: Cell::new(false),
            seed: fastrand::u64(..),
            destinations: RefCell::default(),
            local: RefCell::default(),
            remote: RefCell::default(),
        }
    }
}

/// A request that needs a dedicated connection.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    /// `None` for a request of the proxy itself, whose connection is used once.
    state: Option<&'a State>,
    /// True if the requests of other clients come on the same connection.
    is_shared: bool,
}

impl<'a> Login<'a> {
    /// Returns true if a request has credentials for its connection, or follows one that had.
    pub(crate) fn concerns(head: &RequestHead, exchange: &Exchange) -> bool {
        let follows_login = || exchange.connection_state::<State>().is_some_and(|state| state.has_login.get());
        !exchange.is_connection_shared() && follows_login() || has_credentials(head)
    }

    /// Returns the login of a request, and remembers it for the later requests of the client's connection.
    pub(crate) fn of(head: &RequestHead, exchange: &'a Exchange) -> Option<Self> {
        Self::concerns(head, exchange).then(|| Self::on(exchange))
    }

    /// Does the same for a request that is known to have a login.
    pub(crate) fn on(exchange: &'a Exchange) -> Self {
        let state = exchange.connection_state_or_default::<State>();
        let is_shared = exchange.is_connection_shared();
        if let Some(state) = state.filter(|_| !is_shared) {
            state.has_login.set(true);
        }
        Self { state, is_shared }
    }

    /// Returns what takes the place of chance in the choice of a cluster, so that the requests of a login keep their way.
    pub(crate) fn seed(self) -> Option<u64> {
        self.state.filter(|_| !self.is_shared).map(|state| state.seed)
    }

    /// Picks a destination of a route. It is the one of the login's earlier requests for as long as that has any weight.
    pub(crate) fn pick_destination(self, all: &[WeightedDestination]) -> Option<&WeightedDestination> {
        let Some(state) = self.state.filter(|_| !self.is_shared) else {
            return pick_destination(all, fastrand::u64(..));
        };
        let is_known = |to: &&WeightedDestination| {
            state.destinations.borrow().iter().any(|(service, subset)| *service == to.service && *subset == to.subset)
        };
        if let Some(known) = all.iter().filter(|to| to.weight > 0).find(is_known) {
            return Some(known);
        }
        let picked = pick_destination(all, fastrand::u64(..))?;
        keep(&state.destinations, picked.service.clone(), picked.subset.clone());
        Some(picked)
    }

    /// Returns true if there is a dedicated connection whose key passes this test.
    pub(crate) fn has_local(self, is_wanted: impl Fn(&PoolKey) -> bool) -> bool {
        self.state.is_some_and(|state| state.local.borrow().iter().any(|(key, _)| is_wanted(key)))
    }

    /// Takes the dedicated connection to a destination in reach. It closes unless it is put back.
    pub(super) fn take_local(self, key: &PoolKey) -> Option<Dedicated> {
        take(&self.state?.local, key)
    }

    /// Puts a dedicated connection back after a response with this status.
    pub(super) fn keep_local(self, key: PoolKey, dedicated: Dedicated, status: StatusCode) {
        let is_challenge = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::PROXY_AUTHENTICATION_REQUIRED);
        if let Some(state) = self.state.filter(|_| is_challenge || !self.is_shared) {
            keep(&state.local, key, dedicated);
        }
    }

    /// Takes the dedicated connection to a remote cluster.
    pub(crate) fn take_remote(self, key: &RemotePoolKey) -> Option<Rc<RemoteConnection>> {
        take(&self.state?.remote, key)
    }

    /// Keeps a connection to a remote cluster for the later requests of the client.
    pub(crate) fn keep_remote(self, key: RemotePoolKey, connection: &Rc<RemoteConnection>) {
        if let Some(state) = self.state.filter(|_| !self.is_shared) {
            connection.dedicate();
            keep(&state.remote, key, Rc::clone(connection));
        }
    }
}

fn has_credentials(head: &RequestHead) -> bool {
    let is_of_connection = |value: &[u8]| {
        let scheme = value.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known.as_bytes()))
    };
    head.headers.iter().any(|(name, value)| {
        let is_credential =
            name.eq_ignore_ascii_case(b"authorization") || name.eq_ignore_ascii_case(b"proxy-authorization");
        is_credential && is_of_connection(value.trim_ascii_start())
    })
}

fn take<K: PartialEq, V>(list: &RefCell<VecDeque<(K, V)>>, key: &K) -> Option<V> {
    let mut list = list.borrow_mut();
    let position = list.iter().position(|(known, _)| known == key)?;
    list.remove(position).map(|(_, value)| value)
}

fn keep<K, V>(list: &RefCell<VecDeque<(K, V)>>, key: K, value: V) {
    let mut list = list.borrow_mut();
    if list.len() >= MAX_DEDICATED {
        list.pop_front();
    }
    list.push_back((key, value));
}
