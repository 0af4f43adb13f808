//! Serves a client that speaks HTTP/1.1 or HTTP/1.0.

use std::{
    cell::RefCell,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use http::Method;
use tokio::time::{Instant, Sleep};

use super::{
    connection::Buffered,
    decode::Decoder,
    encode::{BodyWriter, Framing, WriteError, expects_continue, write_interim, write_response},
    head::{ReceivedRequest, read_request},
    section::{EndFinder, HeadError},
};
use crate::{
    Body, Exchange, Refusal, Request, Response, Rewind, Service, Settings, Transport, Version,
    body::{Length, Polled, Stream},
    exchange::ClientConnection,
};

/// Bytes of further requests that a client may send before the first one is answered.
const MAX_PIPELINED: usize = 64 * 1024;
/// Time in which what a client still sends is read and dropped before its connection is closed. A close with unread bytes
/// is a reset, which could reach the client before the response does.
const LINGER: Duration = Duration::from_secs(5);
/// The same after a switch of protocols, where the client must soon learn that its bytes reach nobody.
const SWITCHED_LINGER: Duration = Duration::from_secs(1);
/// The same after the orderly close of an idle connection, which a request may cross. It is longer than any round trip.
const IDLE_LINGER: Duration = Duration::from_secs(1);

/// Serves the requests of a connection one by one.
pub(crate) async fn serve<S: Service>(
    transport: Rewind<Box<dyn Transport>>,
    service: S,
    settings: &Settings,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) {
    let (input, transport) = transport.into_parts();
    let mut buffered = Buffered::new(transport);
    buffered.input = input;
    let connection = Rc::new(RefCell::new(buffered));
    let timer = pin!(tokio::time::sleep(settings.idle_timeout));
    let mut server = Server { connection, client: Rc::default(), settings, timer, shutdown, shutdown_at: None };
    loop {
        match server.next_request(&service).await {
            Ok(Some(request)) => {
                if !server.handle(request, &service).await {
                    break;
                }
            }
            Ok(None) => {
                if service.closes_idle_in_order() {
                    server.close_idle().await;
                }
                break;
            }
            Err(HeadError { status, detail, is_http }) => {
                let response = service.refuse(Refusal { status, detail });
                let method = (&Method::GET, Version::Http11);
                if !is_http || server.respond(response, method, false, &Exchange::default()).await.is_some() {
                    server.connection.borrow_mut().body = Decoder::until_close();
                    if server.shut_down().await {
                        server.linger(LINGER).await;
                    }
                }
                break;
            }
        }
    }
}

struct Server<'a, F> {
    connection: Rc<RefCell<Buffered>>,
    client: Rc<ClientConnection>,
    settings: &'a Settings,
    /// Set anew only when it expires, and not with each request.
    timer: Pin<&'a mut Sleep>,
    shutdown: Pin<&'a mut F>,
    /// When the shutdown began.
    shutdown_at: Option<Instant>,
}

impl<F> Drop for Server<'_, F> {
    fn drop(&mut self) {
        // An upload in another task would keep the connection open, and its client would not learn of the end.
        self.connection.borrow_mut().close();
    }
}

impl<F: Future<Output = ()>> Server<'_, F> {
    /// Waits for the next request. `None`: the connection ends.
    async fn next_request(&mut self, service: &impl Service) -> Result<Option<ReceivedRequest>, HeadError> {
        let mut end = EndFinder::new(service.head_limits());
        let idle_since = Instant::now();
        let mut head_since = None;
        std::future::poll_fn(|context| {
            loop {
                let mut connection = self.connection.borrow_mut();
                if let Some(request) = read_request(&mut connection.input, &mut end)? {
                    return Poll::Ready(Ok(Some(request)));
                }
                let is_idle = connection.input.is_empty();
                match connection.poll_fill(context) {
                    Poll::Ready(Ok(1..)) => continue,
                    Poll::Ready(_) => return Poll::Ready(Ok(None)),
                    Poll::Pending => {}
                }
                drop(connection);
                if self.poll_shutdown(context) && is_idle && service.idle_grace().is_zero() {
                    return Poll::Ready(Ok(None));
                }
                let deadline = if is_idle {
                    let timeout = idle_since + self.settings.idle_timeout;
                    let end_of_grace = self.shutdown_at.and_then(|began| began.checked_add(service.idle_grace()));
                    end_of_grace.map_or(timeout, |end| end.min(timeout))
                } else {
                    *head_since.get_or_insert_with(Instant::now) + self.settings.head_timeout
                };
                if self.timer.deadline() > deadline {
                    self.timer.as_mut().reset(deadline);
                }
                ready!(self.timer.as_mut().poll(context));
                if Instant::now() >= deadline {
                    return Poll::Ready(if is_idle { Ok(None) } else { Err(HeadError::late()) });
                }
                self.timer.as_mut().reset(deadline);
            }
        })
        .await
    }

    /// Returns true once the connection must end after the open request.
    fn poll_shutdown(&mut self, context: &mut Context<'_>) -> bool {
        if self.shutdown_at.is_none() && self.shutdown.as_mut().poll(context).is_ready() {
            self.shutdown_at = Some(Instant::now());
        }
        self.shutdown_at.is_some()
    }

    /// Answers one request. Returns true if the connection can be used again.
    async fn handle<S: Service>(&mut self, received: ReceivedRequest, service: &S) -> bool {
        let ReceivedRequest { head, body, persists } = received;
        let (method, version, may_switch) = (head.method.clone(), head.version, head.may_switch());
        let may_skip_body = expects_continue(&head.headers);
        let (length, has_body) = (body.exact_length(), !body.is_complete());
        self.connection.borrow_mut().begin_body(body, may_switch);
        let reader = Rc::new(RefCell::new(Reader::default()));
        let body = if has_body || may_switch {
            let stream = RequestBody { connection: Rc::clone(&self.connection), reader: Rc::clone(&reader) };
            Body::from_stream(length.map_or(Length::Unknown, Length::Exact), Box::new(stream))
        } else {
            reader.borrow_mut().is_released = true;
            Body::empty()
        };
        let exchange = Exchange::on_http1(&self.client);
        let call = service.call(Request { head: Rc::new(head), body, exchange: exchange.clone() });
        let Some(response) = self.response(pin!(call), &exchange, version).await else { return false };
        let is_read = self.connection.borrow().body.is_complete();
        // A client that asked first may skip its body after this response, so what follows would be ambiguous.
        let is_ambiguous = !is_read && may_skip_body;
        let is_last = response.is_last || self.shutdown_at.is_some() || is_ambiguous || exchange.is_half_closed();
        let persists = persists && !is_last;
        let is_switched = Response::switches(response.status, &method);
        self.connection.borrow_mut().decide_switch(is_switched);
        let persists = self.respond(response, (&method, version), persists, &exchange).await;
        let Some(persists) = persists else { return false };
        if !persists && !self.shut_down().await {
            return false;
        }
        std::future::poll_fn(|context| reader.borrow_mut().poll_released(context)).await;
        if !self.connection.borrow().body.is_complete() {
            self.linger(if is_switched { SWITCHED_LINGER } else { LINGER }).await;
        }
        persists && self.connection.borrow().body.is_complete()
    }

    /// Waits for the response. Meanwhile the client gets interim responses, and the next hop learns if the client closes
    /// its half. `None`: the client has gone.
    async fn response(
        &mut self,
        mut call: Pin<&mut impl Future<Output = Response>>,
        exchange: &Exchange,
        version: Version,
    ) -> Option<Response> {
        std::future::poll_fn(|context| {
            loop {
                let polled = call.as_mut().poll(context);
                let mut connection = self.connection.borrow_mut();
                while let Poll::Ready(interim) = exchange.poll_interim(context) {
                    if version != Version::Http10 {
                        write_interim(connection.output(), interim.status, &interim.headers);
                    }
                }
                if let Poll::Ready(response) = polled {
                    return Poll::Ready(Some(response));
                }
                if matches!(connection.poll_flush(context), Poll::Ready(Err(_))) {
                    return Poll::Ready(None);
                }
                if !ready!(poll_client(&mut connection, exchange, context)) {
                    return Poll::Ready(None);
                }
            }
        })
        .await
    }

    /// Writes a response. Returns true if the client's connection persists. `None`: the response was cut off.
    async fn respond(
        &mut self,
        mut response: Response,
        (method, version): (&Method, Version),
        mut persists: bool,
        exchange: &Exchange,
    ) -> Option<bool> {
        let framing =
            write_response(self.connection.borrow_mut().output(), &response, (method, version), &mut persists);
        if framing == Framing::UntilClose {
            self.connection.borrow_mut().begin_until_close();
        }
        let mut writer = BodyWriter::new(framing);
        let written = std::future::poll_fn(|context| {
            loop {
                if let Poll::Ready(written) = writer.poll_write(context, &self.connection, &mut response.body) {
                    return Poll::Ready(written.map_err(Some));
                }
                if !ready!(poll_client(&mut self.connection.borrow_mut(), exchange, context)) {
                    return Poll::Ready(Err(None));
                }
            }
        });
        match written.await {
            Ok(()) => Some(persists),
            Err(Some(WriteError::Body(_))) => {
                let flush = std::future::poll_fn(|context| self.connection.borrow_mut().poll_flush(context));
                let _ = tokio::time::timeout(LINGER, flush).await;
                // A client that knows where the body ends notices that it is incomplete. Others need a reset.
                let mut connection = self.connection.borrow_mut();
                if framing == Framing::UntilClose {
                    connection.reset()
                } else {
                    connection.close()
                }
                None
            }
            Err(_) => None,
        }
    }

    /// Closes this half of the connection. Returns false if the client has gone.
    async fn shut_down(&mut self) -> bool {
        std::future::poll_fn(|context| self.connection.borrow_mut().poll_shutdown(context)).await.is_ok()
    }

    /// Closes an idle connection in order, and drops a request that is on its way.
    async fn close_idle(&mut self) {
        self.connection.borrow_mut().body = Decoder::until_close();
        if tokio::time::timeout(IDLE_LINGER, self.shut_down()).await == Ok(true) {
            self.linger(IDLE_LINGER).await;
        }
    }

    /// Reads and drops what the client still sends of its request.
    async fn linger(&mut self, limit: Duration) {
        let reading = std::future::poll_fn(|context| {
            let mut connection = self.connection.borrow_mut();
            while let Some(Ok(_)) = ready!(connection.poll_body(context)) {}
            Poll::Ready(())
        });
        let _ = tokio::time::timeout(limit, reading).await;
    }
}

/// Watches the client while it waits. Completes with true if there was something to read, and with false if the client
/// has gone. The body of the request has its own reader.
fn poll_client(connection: &mut Buffered, exchange: &Exchange, context: &mut Context<'_>) -> Poll<bool> {
    if !connection.body.is_complete() || connection.is_eof() || connection.input.len() >= MAX_PIPELINED {
        return Poll::Pending;
    }
    match connection.poll_fill(context) {
        Poll::Pending => {
            exchange.begin_wait();
            Poll::Pending
        }
        Poll::Ready(Ok(0)) => {
            exchange.close_half();
            Poll::Ready(true)
        }
        Poll::Ready(read) => Poll::Ready(read.is_ok()),
    }
}

/// Tells the server when nobody reads the body of the request any more.
#[derive(Default)]
struct Reader {
    is_released: bool,
    server: Option<Waker>,
}

impl Reader {
    fn poll_released(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.is_released {
            return Poll::Ready(());
        }
        self.server = Some(context.waker().clone());
        Poll::Pending
    }
}

/// The body of a request, read from the client's connection.
struct RequestBody {
    connection: Rc<RefCell<Buffered>>,
    reader: Rc<RefCell<Reader>>,
}

impl Stream for RequestBody {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        self.connection.borrow_mut().poll_body(context)
    }

    fn is_ended(&self) -> bool {
        self.connection.borrow().is_body_read()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut reader = self.reader.borrow_mut();
        reader.is_released = true;
        if let Some(server) = reader.server.take() {
            server.wake();
        }
    }
}
