//! What a client and the next hop tell each other beside request and response: interim responses (1xx), and that the
//! client has closed its half of the connection or given up.
//!
//! A *receipt* is an interim response for one hop only. With it a proxy says that it will not hand the request back, so
//! the proxy before it need not keep the body any longer.

mod internal;

use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::VecDeque,
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};

use http::StatusCode;
use tokio::time::Instant;

use crate::Headers;

/// An interim response (RFC 9110, 15.2).
#[derive(Clone, Debug)]
pub struct Interim {
    pub(crate) status: StatusCode,
    pub(crate) headers: Headers,
}

/// Interim responses that may wait for a slow client. Later ones are dropped, which RFC 9110, 15.2 permits.
const MAX_INTERIM: usize = 16;
/// A client that has nothing more to send closes its half right after its request. One that closes later has given up.
const HALF_CLOSE_DELAY: Duration = Duration::from_millis(100);

/// The header that makes an interim response a receipt.
const RECEIPT: &str = "x-isthmus-receipt";

/// The connection on which a client sends its requests.
#[derive(Default)]
pub(crate) struct ClientConnection {
    /// What the program keeps for as long as the connection lasts.
    state: OnceCell<Box<dyn Any>>,
}

/// The other signals of one request.
#[derive(Clone, Default)]
pub struct Exchange(Rc<State>);

#[derive(Default)]
struct State {
    /// `None` for a request that the program has made itself.
    connection: Option<Rc<ClientConnection>>,
    /// True if that connection carries the requests of one client only.
    is_exclusive: Cell<bool>,
    interim: RefCell<VecDeque<Interim>>,
    is_half_closed: Cell<bool>,
    /// When the client was first seen to wait after its complete request.
    waiting_since: Cell<Option<Instant>>,
    has_given_up: Cell<bool>,
    has_receipt: Cell<bool>,
    timeout_status: Cell<Option<u16>>,
    request_id: Cell<Option<Box<[u8]>>>,
    /// The task that serves the client.
    server: Cell<Option<Waker>>,
    /// The task that waits for the next hop.
    next_hop: Cell<Option<Waker>>,
}

impl Exchange {
    /// Returns the exchange of a request that came over HTTP/1.
    pub(crate) fn on_http1(connection: &Rc<ClientConnection>) -> Self {
        let exchange = Self::on_http2(connection);
        exchange.0.is_exclusive.set(true);
        exchange
    }

    /// Returns the exchange of a request that came over HTTP/2, which promises nothing about the other requests of its
    /// connection.
    pub(crate) fn on_http2(connection: &Rc<ClientConnection>) -> Self {
        Self(Rc::new(State { connection: Some(Rc::clone(connection)), ..State::default() }))
    }

    /// Returns the client's connection, unless it is shared.
    pub(crate) fn own_connection(&self) -> Option<Weak<ClientConnection>> {
        self.0.connection.as_ref().filter(|_| self.0.is_exclusive.get()).map(Rc::downgrade)
    }

    /// Passes an interim response of the next hop to the client, unless it is a receipt.
    pub(crate) fn receive_interim(&self, interim: Interim) {
        if !interim.headers.contains(RECEIPT) {
            // The limit leaves out the proxy's own interim responses, because the client waits for those.
            if self.0.interim.borrow().len() < MAX_INTERIM {
                self.send_interim(interim);
            }
            return;
        }
        self.0.has_receipt.set(true);
        if let Some(next_hop) = self.0.next_hop.take() {
            next_hop.wake();
        }
    }

    /// Notes the ID that the response must name, even if the request is cancelled and answered from outside its service.
    pub fn set_request_id(&self, id: &[u8]) {
        self.0.request_id.set(Some(id.into()));
    }

    /// Takes the ID that [`Self::set_request_id`] has noted.
    #[must_use]
    pub fn take_request_id(&self) -> Option<Box<[u8]>> {
        self.0.request_id.take()
    }

    /// Notes the status that the client gets because a timeout of its connection cancels the request.
    pub fn set_timeout_status(&self, status: u16) {
        self.0.timeout_status.set(Some(status));
    }

    /// Returns what [`Self::set_timeout_status`] has noted.
    #[must_use]
    pub fn timeout_status(&self) -> Option<u16> {
        self.0.timeout_status.get()
    }

    /// Sends a receipt to a client that is a proxy of this mesh.
    pub fn send_receipt(&self) {
        let mut headers = Headers::new();
        headers.append(RECEIPT, b"1");
        self.send_interim(Interim { status: StatusCode::PROCESSING, headers });
    }

    /// Returns true if the next hop has sent a receipt since [`Self::forget_receipt`].
    #[must_use]
    pub fn has_receipt(&self) -> bool {
        self.0.has_receipt.get()
    }

    /// Wakes the task that waits for the next hop when a receipt arrives.
    pub fn wake_on_receipt(&self, context: &Context<'_>) {
        self.0.next_hop.set(Some(context.waker().clone()));
    }

    /// Forgets the receipt for an earlier attempt.
    pub fn forget_receipt(&self) {
        self.0.has_receipt.set(false);
    }

    fn send_interim(&self, interim: Interim) {
        self.0.interim.borrow_mut().push_back(interim);
        if let Some(server) = self.0.server.take() {
            server.wake();
        }
    }

    /// Tells a client that waits for `100 Continue` to send its body.
    pub fn send_continue(&self) {
        self.send_interim(Interim { status: StatusCode::CONTINUE, headers: Headers::new() });
    }

    /// Returns the next interim response for the client.
    pub(crate) fn poll_interim(&self, context: &Context<'_>) -> Poll<Interim> {
        if let Some(interim) = self.0.interim.borrow_mut().pop_front() {
            return Poll::Ready(interim);
        }
        self.0.server.set(Some(context.waker().clone()));
        Poll::Pending
    }

    /// Tells that the request is complete, and that the client has not closed its half with it.
    pub(crate) fn begin_wait(&self) {
        if self.0.waiting_since.get().is_none() {
            self.0.waiting_since.set(Some(Instant::now()));
        }
    }

    /// Tells that the client has closed its half of the connection after the request.
    pub(crate) fn close_half(&self) {
        self.0.has_given_up.set(self.0.waiting_since.get().is_some_and(|since| since.elapsed() >= HALF_CLOSE_DELAY));
        if !self.0.is_half_closed.replace(true)
            && let Some(next_hop) = self.0.next_hop.take()
        {
            next_hop.wake();
        }
    }

    /// Returns true once the client has closed its half of the connection.
    #[must_use]
    pub fn is_half_closed(&self) -> bool {
        self.0.is_half_closed.get()
    }

    /// Returns true once an HTTP/1.1 client has closed its connection while it waited for the response.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        self.0.has_given_up.get()
    }

    /// Waits for a step of the request, and calls `on_give_up` if an HTTP/1.1 client closes its connection meanwhile. The
    /// step goes on, because that close cannot be told for sure from a half-close, after which the client still reads.
    ///
    /// It needs no waker: the task that sees the close is the one that polls the request.
    pub fn watch<'a, F: Future>(
        &'a self,
        mut step: Pin<&'a mut F>,
        on_give_up: impl FnOnce() + 'a,
    ) -> impl Future<Output = F::Output> + 'a {
        let mut on_give_up = Some(on_give_up);
        std::future::poll_fn(move |context| {
            if self.has_given_up()
                && let Some(on_give_up) = on_give_up.take()
            {
                on_give_up();
            }
            step.as_mut().poll(context)
        })
    }

    /// Completes when the client has closed its half of the connection.
    pub(crate) fn poll_half_closed(&self, context: &Context<'_>) -> Poll<()> {
        if self.is_half_closed() {
            return Poll::Ready(());
        }
        self.0.next_hop.set(Some(context.waker().clone()));
        Poll::Pending
    }
}
