//! Whose connections on a host count as the workload's own. What the application sends goes out with the identity of the
//! workload, and every user of a machine can connect to its loopback addresses.

use std::{
    cell::{Cell, RefCell},
    mem::MaybeUninit,
    rc::Rc,
};

use isthmus_http::{Body, Refusal, Request, Response, Service, StatusCode, Transport};
use isthmus_runtime::socket_owner::SocketOwners;
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::{
    clock::now,
    config::Config,
    error::Error,
    log_limit::LogLimit,
    protocol::http_server::{drain_announced, serve_http},
    security::refusal_reason::RefusalReason,
    worker::Worker,
};

/// The users that may use the listeners for the application.
pub(super) struct ApplicationUsers {
    /// None: all users, as in a pod, where the network namespace separates workloads.
    allowed: Option<Vec<u32>>,
    owners: RefCell<SocketOwners>,
    /// The user whose refusal was logged last.
    reported: Cell<Option<u32>>,
}

impl ApplicationUsers {
    /// Reads the configured users. Root and the user of the sidecar are always among them.
    ///
    /// # Errors
    /// If there is no user with a configured name.
    pub(super) fn new(config: &Config) -> Result<Self, Error> {
        let allowed = if config.capture.is_some() { None } else { config.application_user_ids()? };
        Ok(Self { allowed, owners: RefCell::default(), reported: Cell::default() })
    }

    /// Allows everybody.
    pub(super) fn all() -> Self {
        Self { allowed: None, owners: RefCell::default(), reported: Cell::default() }
    }

    /// Returns true if the connection comes from an allowed user. Asks the kernel once for each connection.
    pub(super) fn allow(&self, stream: &TcpStream) -> bool {
        let Some(allowed) = &self.allowed else { return true };
        let (Ok(from), Ok(to)) = (stream.peer_addr(), stream.local_addr()) else { return false };
        match self.owners.borrow_mut().find(from, to) {
            Ok(owner) if is_allowed(allowed, owner, to.ip().is_loopback()) => true,
            // Admitting it would let every user send in the workload's name, by closing quickly.
            Ok(None) => {
                static LOG_LIMIT: LogLimit = LogLimit::new();
                if has_data(stream) && LOG_LIMIT.allows(now()) {
                    tracing::warn!(%to, "a client closed before its user was known, so its data is dropped; let it wait for the server's end, or allow all users with --allow-user '*'");
                }
                false
            }
            Ok(user) => {
                if self.reported.replace(user) != user {
                    tracing::warn!(user, %to, "a user is refused; allow it with --allow-user, or in application_users");
                }
                false
            }
            Err(error) => {
                tracing::warn!(%error, "the user of a connection is unknown, so it is refused; `application_users: [\"*\"]` allows all");
                false
            }
        }
    }
}

/// Without an owner, the connection is from another machine, or its process has closed it. The first cannot be on
/// loopback, and happens only if the configuration has an address that others reach.
fn is_allowed(allowed: &[u32], owner: Option<u32>, is_loopback: bool) -> bool {
    owner.map_or(!is_loopback, |user| allowed.contains(&user))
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
        let allowed = [0, 1000];
        assert!(is_allowed(&allowed, Some(1000), true) && is_allowed(&allowed, Some(0), true));
        assert!(!is_allowed(&allowed, Some(65_534), true));
        assert!(!is_allowed(&allowed, Some(65_534), false));
        assert!(!is_allowed(&allowed, None, true), "its process has closed the connection");
        assert!(is_allowed(&allowed, None, false), "the configuration lets other machines connect");
    }
}
