//! The drain after the end of a program of `isthmus run`. The sidecar may still have megabytes that the program has written,
//! so this drain lasts until they are delivered. The mesh announces it by deleting the `application_socket` before SIGTERM.

use std::{cell::Cell, path::Path, rc::Rc, time::Duration};

use isthmus_http::{Method, Request, body::Length};
use isthmus_runtime::drain::Drain;
use tokio::time::sleep;

/// The time in which receivers must take what is left in the buffers of the sidecar's sockets.
const DELIVERY_DEADLINE: Duration = Duration::from_secs(30 * 60);
/// The time in which a peer may close its half by itself, so that its connection ends as usual.
const PEER_CLOSE_TIME: Duration = Duration::from_secs(1);
/// A body of up to this size fits into the buffer of the server's socket, even if the server does not read.
const SMALL_BODY_BYTES: u64 = 64 << 10;
/// The time in which such a request reaches its server.
const SMALL_REQUEST_TIME: Duration = Duration::from_secs(5);

/// Closes a drain after `grace`, or after the time for the delivery if the program has ended.
pub(crate) async fn close_at_deadline(drain: Drain, application_socket: Option<impl AsRef<Path>>, grace: Duration) {
    drain.draining().await;
    sleep(grace).await;
    if application_socket.is_some_and(|socket| !socket.as_ref().exists()) {
        sleep(DELIVERY_DEADLINE.saturating_sub(grace)).await;
    }
    drain.trigger().close("the grace period is over");
}

/// The program at one side of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Program<'a> {
    pub(crate) drain: &'a Drain,
    pub(crate) socket: &'a Path,
    pub(crate) is_client: bool,
}

impl Program<'_> {
    /// Completes a moment after the program has ended.
    pub(crate) async fn gone(self) {
        self.drain.draining().await;
        sleep(PEER_CLOSE_TIME).await;
        // A sidecar that is replaced drains while its program still runs.
        while self.socket.exists() {
            sleep(PEER_CLOSE_TIME).await;
        }
    }
}

/// Whether a program has sent anything large on an HTTP connection.
#[derive(Clone, Default)]
pub(crate) struct Uploads(Rc<Cell<bool>>);

impl Uploads {
    pub(crate) fn note(&self, request: &Request) {
        let is_tunnel = request.head.method == Method::CONNECT || request.head.headers.contains("upgrade");
        if is_tunnel || !matches!(request.body.length(), Length::Exact(..=SMALL_BODY_BYTES)) {
            self.0.set(true);
        }
    }

    /// Completes if the connection only waits for responses that nobody will read. Otherwise each program that gives up
    /// on a hanging server would leave its sidecar behind until the deadline.
    pub(crate) async fn abandoned_by(self, program: Program<'_>) {
        program.gone().await;
        sleep(SMALL_REQUEST_TIME).await;
        if self.0.get() {
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_end_of_the_program_prolongs_a_drain() {
        let grace = Duration::from_secs(5);
        for (socket, deadline) in
            [(None, grace), (Some("/dev/null"), grace), (Some("/dev/null/gone"), DELIVERY_DEADLINE)]
        {
            let (trigger, drain) = Drain::pair();
            let began = Instant::now();
            trigger.drain("SIGTERM");
            close_at_deadline(drain.clone(), socket, grace).await;
            assert!(drain.is_closed());
            assert_eq!(began.elapsed(), deadline);
        }
    }
}
