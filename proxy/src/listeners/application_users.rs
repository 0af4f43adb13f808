//! Whose connections on a host count as the workload's own. What the application sends goes out with the identity of the
//! workload, and every user of a machine can connect to its loopback addresses.

use std::{
    cell::{Cell, RefCell},
    io,
    mem::MaybeUninit,
    rc::Rc,
};

use ipnet::IpNet;
use isthmus_http::{Body, Refusal, Request, Response, Service, StatusCode, Transport};
use isthmus_tcp::peer::{self, Peer, Peers};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use crate::{
    clock::now,
    error::Error,
    log_limit::LogLimit,
    protocol::http_server::{drain_announced, serve_http},
    security::refusal_reason::RefusalReason,
    worker::{Shared, Worker},
};

/// The users that may use the listeners for the application.
pub(super) struct ApplicationUsers {
    /// None: all users, as in a pod, where the network namespace separates workloads.
    allowed: Option<Vec<u32>>,
    /// The networks of the containers and machines that are allowed too. None: all that reach a listener.
    networks: Option<Vec<IpNet>>,
    peers: RefCell<Peers>,
    /// The user whose refusal was logged last.
    reported: Cell<Option<u32>>,
}

impl ApplicationUsers {
    /// Reads the configured users. Root and the user of the sidecar are always among them.
    ///
    /// # Errors
    /// If there is no user with a configured name.
    pub(super) fn new(shared: &Shared) -> Result<Self, Error> {
        let allowed = if shared.config.capture.is_some() { None } else { shared.config.application_user_ids()? };
        Ok(Self { allowed, networks: shared.config.application_networks.clone(), ..Self::all() })
    }

    /// Allows everybody.
    pub(super) fn all() -> Self {
        Self { allowed: None, networks: None, peers: RefCell::default(), reported: Cell::default() }
    }

    /// Prepares a listener. Each of its connections must then be passed to [`Self::allow`].
    pub(super) fn guard(&self, listener: TcpListener) -> TcpListener {
        if self.allowed.is_some()
            && let Err(error) = peer::prepare(&listener)
        {
            tracing::warn!(%error, "clients that close at once will be refused, because their users cannot be known");
        }
        listener
    }

    /// Returns true if the connection comes from an allowed user or network. Asks the kernel once for each connection.
    pub(super) fn allow(&self, stream: &TcpStream) -> bool {
        if self.allowed.is_none() && self.networks.is_none() {
            return true;
        }
        let Ok(to) = stream.local_addr() else { return false };
        static LOG_LIMIT: LogLimit = LogLimit::new();
        match self.peers.borrow_mut().identify(stream) {
            Ok(peer) if self.is_allowed(peer, to.ip().is_loopback()) => return true,
            Ok(Peer::User(user)) => {
                if self.reported.replace(Some(user)) != Some(user) {
                    tracing::warn!(user, %to, "a user is refused; allow it with --allow-user, or in application_users");
                }
            }
            Ok(Peer::Remote(from)) => {
                if LOG_LIMIT.allows(now()) {
                    tracing::warn!(%from, %to, "a client is refused; allow its network with --allow-from");
                }
            }
            Ok(_) => {
                if has_data(stream) && LOG_LIMIT.allows(now()) {
                    tracing::warn!(%to, "a client closed before its user was known, so its data is dropped; run `sudo isthmus host prepare`, or allow all users with --allow-user '*'");
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
            Err(error) => {
                tracing::warn!(%error, "the user of a connection is unknown, so it is refused; `application_users: [\"*\"]` allows all");
            }
        }
        false
    }

    fn is_allowed(&self, peer: Peer, is_to_loopback: bool) -> bool {
        match (peer, &self.networks) {
            (Peer::User(user), _) => self.allowed.as_ref().is_none_or(|allowed| allowed.contains(&user)),
            (Peer::Remote(from), Some(networks)) => networks.iter().any(|network| network.contains(&from)),
            (Peer::Remote(_), None) => !is_to_loopback,
            // Admitting it would let every user send in the workload's name, by closing quickly.
            _ => self.allowed.is_none(),
        }
    }
}

/// Tells a sender from a check of the port, which only connects and closes.
fn has_data(stream: &TcpStream) -> bool {
    matches!(SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]), Ok(1..))
}

/// Counts a refused connection and resets it.
pub(super) fn refuse(worker: &Worker, stream: &TcpStream) {
    count(worker);
    stream.reset();
}

fn count(worker: &Worker) {
    RefusalReason::OtherUser.count(worker, "outbound");
}

/// Counts a refused connection, and answers its requests with the reason.
pub(super) async fn refuse_http(worker: &Rc<Worker>, stream: TcpStream) {
    count(worker);
    let workload = &worker.shared.config.common.name;
    let text = format!(
        "this is the proxy of workload {workload}, and your user may not send requests in its name; add the user to \
         application_users in the configuration of its sidecar\n"
    );
    serve_http(stream, Forbidden(text.into()), None, drain_announced(&worker.shared)).await;
}

/// Answers every request with 403.
#[derive(Clone)]
struct Forbidden(Rc<str>);

impl Service for Forbidden {
    fn call(&self, _: Request) -> impl Future<Output = Response> + 'static {
        let body = Body::from_bytes(self.0.to_string().into());
        std::future::ready(Response { body, ..Response::new(StatusCode::FORBIDDEN) })
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response::new(refusal.status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_users_send_in_the_name_of_the_workload() {
        let users = ApplicationUsers { allowed: Some(vec![0, 1000]), ..ApplicationUsers::all() };
        for is_to_loopback in [true, false] {
            assert!(users.is_allowed(Peer::User(1000), is_to_loopback));
            assert!(!users.is_allowed(Peer::User(65_534), is_to_loopback));
            assert!(!users.is_allowed(Peer::Unknown, is_to_loopback));
            assert_eq!(users.is_allowed(Peer::Remote([10, 0, 0, 1].into()), is_to_loopback), !is_to_loopback);
        }
    }

    #[test]
    fn allowing_all_users_does_not_allow_all_networks() {
        let users =
            ApplicationUsers { networks: Some(vec!["172.17.0.0/16".parse().unwrap()]), ..ApplicationUsers::all() };
        assert!(users.is_allowed(Peer::Unknown, false));
        assert!(users.is_allowed(Peer::Remote([172, 17, 0, 2].into()), false));
        assert!(!users.is_allowed(Peer::Remote([192, 168, 1, 2].into()), false));
    }
}
