//! Sends requests to an HTTP/1.1 server, and keeps connections for the next ones.

use std::{
    cell::{Cell, RefCell},
    io,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

use http::{Method, StatusCode};

use super::{
    connection::Buffered,
    encode::{BodyWriter, Framing, WriteError, write_request},
    head::{ReceivedResponse, read_response},
    section::EndFinder,
};
use crate::{
    Body, Delivery, Exchange, RequestHead, Response, SendError, Transport,
    body::{Length, Polled, Stream},
    exchange::Interim,
};

/// The idle connections to one destination.
pub struct Pool<P>(Rc<Idle<P>>);

struct Idle<P> {
    connections: RefCell<Vec<Connection<P>>>,
    /// The shortest time after which the server was found to have closed an idle connection.
    closes_after: Cell<Duration>,
    /// True if a relay carries the connections to the server. Then a reset says nothing about what the server has read.
    is_relayed: bool,
}

impl<P> Default for Pool<P> {
    fn default() -> Self {
        Self::new(false)
    }
}

impl<P> Pool<P> {
    /// Returns a pool for connections through a relay, such as a gateway.
    #[must_use]
    pub fn relayed() -> Self {
        Self::new(true)
    }

    fn new(is_relayed: bool) -> Self {
        let (connections, closes_after) = (RefCell::default(), Cell::new(Duration::MAX));
        Self(Rc::new(Idle { connections, closes_after, is_relayed }))
    }
}

impl<P: 'static> Pool<P> {
    /// Returns a new connection that comes into this pool when it is idle.
    pub fn connection(&self, transport: Box<dyn Transport>, peer: P) -> Connection<P> {
        let buffered = Rc::new(RefCell::new(Buffered::new(transport)));
        let (pool, is_relayed) = (Rc::downgrade(&self.0), self.0.is_relayed);
        Connection { buffered, peer, pool, is_relayed, idle_since: None }
    }

    /// Adds a new connection, which is idle.
    pub fn add(&self, transport: Box<dyn Transport>, peer: P) {
        let connection = self.connection(transport, peer);
        self.0.connections.borrow_mut().push(connection);
    }

    /// Takes the connection that was used last, if it was within `max_idle`.
    ///
    /// A request that cannot be repeated must not meet the server's close of an idle connection. So it gets a connection only
    /// if that is idle for less than half the time after which the server closes them, and the system does not know of its
    /// end yet.
    #[must_use]
    pub fn take(&self, max_idle: Duration, is_repeatable: bool) -> Option<Connection<P>> {
        let max_idle = if is_repeatable { max_idle } else { max_idle.min(self.0.closes_after.get() / 2) };
        loop {
            let connection = self.0.connections.borrow_mut().pop()?;
            if !connection.is_usable(is_repeatable) {
                connection.note_close();
            } else if connection.idle_time() < max_idle {
                return Some(connection);
            }
        }
    }

    /// Drops the connections that are closed or were not used within `max_idle`.
    pub fn remove_unusable(&self, max_idle: Duration) {
        let is_kept = |connection: &Connection<P>| connection.idle_time() < max_idle && connection.is_usable(true);
        self.0.connections.borrow_mut().retain(is_kept);
    }

    /// Returns true if no connection is idle.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.connections.borrow().is_empty()
    }
}

/// A connection to a server. It carries one request at a time, and returns to its pool with the end of the response.
pub struct Connection<P> {
    buffered: Rc<RefCell<Buffered>>,
    /// Who answers.
    pub peer: P,
    pool: Weak<Idle<P>>,
    is_relayed: bool,
    /// `None`: it has carried no request yet.
    idle_since: Option<Instant>,
}

/// Limit of the idle connections to one destination.
const MAX_IDLE_CONNECTIONS: usize = 256;
/// A request of at most this size leaves in one piece. A server that closes without having read it has read nothing.
const SMALL_REQUEST: u64 = 16 * 1024;
/// How much later than the end of a connection the reset may arrive that says why, in milliseconds.
const RESET_DELAY: u32 = 20;

impl<P: 'static> Connection<P> {
    /// Returns true if the connection is open and has nothing to read. An idle one has that only if the server closed it or
    /// does not speak HTTP/1.1. Only the system knows of a close that has just arrived.
    fn is_usable(&self, is_repeatable: bool) -> bool {
        let mut buffered = self.buffered.borrow_mut();
        buffered.is_open()
            && buffered.poll_fill(&mut Context::from_waker(Waker::noop())).is_pending()
            && (is_repeatable || !buffered.is_closed_by_peer())
    }

    /// Keeps the connection from returning to its pool.
    pub fn close_after_response(&mut self) {
        self.pool = Weak::new();
    }

    /// Returns the time since the last request; zero for a new connection.
    fn idle_time(&self) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Remembers after which time the server closed this connection.
    fn note_close(&self) {
        if let Some(pool) = self.pool.upgrade().filter(|_| self.idle_since.is_some()) {
            pool.closes_after.set(pool.closes_after.get().min(self.idle_time()));
        }
    }

    /// Sends a request with additional fields, and waits for the head of the response.
    ///
    /// # Errors
    /// The error tells whether the request can be sent again.
    pub async fn send(
        self,
        head: &RequestHead,
        additional: &[(&str, &[u8])],
        body: Body,
        exchange: &Exchange,
    ) -> Result<Response, SendError> {
        let framing = write_request(self.buffered.borrow_mut().output(), head, &body, additional);
        let size = match framing {
            Framing::Length(length) => length.saturating_add(self.buffered.borrow_mut().output().len() as u64),
            _ => u64::MAX,
        };
        let mut sending = Sending {
            connection: &self.buffered,
            upload: Upload { writer: BodyWriter::new(framing), body },
            method: &head.method,
            exchange,
            end: EndFinder::default(),
            upload_result: None,
            is_half_closed: false,
        };
        let received = std::future::poll_fn(|context| sending.poll(context)).await;
        let Sending { upload, upload_result, is_half_closed, .. } = sending;
        let received = match received {
            Ok(received) => received,
            Err(NoResponse::Fatal(error)) => return Err(error),
            Err(NoResponse::Closed(error)) => {
                let mut failed = SendError::possible(match (&upload_result, &error) {
                    (Some(Err(error)), _) | (_, Some(error)) => format!("the connection failed: {error}"),
                    _ => "the connection was closed before the response".to_owned(),
                });
                failed.client_left = exchange.is_half_closed();
                let is_reset = matches!(upload_result, Some(Err(_))) || error.is_some_and(|error| is_reset(&error));
                self.note_close();
                let can_tell = self.idle_since.is_some() && !self.is_relayed && size <= SMALL_REQUEST;
                if can_tell && (is_reset || self.is_reset_soon().await) {
                    failed.delivery = Delivery::Never;
                }
                return Err(failed);
            }
        };
        let is_uploaded = matches!(upload_result, Some(Ok(())));
        let is_switched = Response::switches(received.status, &head.method);
        if is_switched {
            self.buffered.borrow_mut().begin_until_close();
        }
        let remaining = match (is_switched, is_uploaded, upload_result) {
            (true, ..) => Some(Upload { writer: BodyWriter::new(Framing::UntilClose), body: upload.body }),
            (_, false, None) => Some(upload),
            _ => None,
        };
        let is_last = !received.persists && !is_uploaded;
        let is_uploaded = Rc::new(Cell::new(is_uploaded && !is_switched));
        if let Some(upload) = remaining {
            upload.go_on(Rc::clone(&self.buffered), Rc::clone(&is_uploaded), is_switched);
        }
        self.buffered.borrow_mut().body = received.body;
        let exchange = (!is_half_closed).then(|| exchange.clone());
        let length = self.buffered.borrow().body.exact_length();
        let stream = ResponseBody { connection: Some(self), persists: received.persists, is_uploaded, exchange };
        let ReceivedResponse { status, reason, headers, .. } = received;
        let body = if length == Some(0) {
            stream.finish();
            Body::empty()
        } else {
            Body::from_stream(length.map_or(Length::Unknown, Length::Exact), Box::new(stream))
        };
        Ok(Response { status, reason, headers, body, is_last, reset: None })
    }

    /// Returns true if the server's system says that the request arrived after the server had closed the connection.
    async fn is_reset_soon(&self) -> bool {
        for _ in 0..RESET_DELAY {
            if self.buffered.borrow().take_error().is_some() {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        false
    }
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

enum NoResponse {
    /// The connection has ended, with an error or without one.
    Closed(Option<io::Error>),
    Fatal(SendError),
}

/// A request that is being sent while its response may arrive already.
struct Sending<'a> {
    connection: &'a RefCell<Buffered>,
    upload: Upload,
    method: &'a Method,
    exchange: &'a Exchange,
    end: EndFinder,
    /// `None`: the upload goes on. If it failed, the response may have arrived before.
    upload_result: Option<io::Result<()>>,
    is_half_closed: bool,
}

impl Sending<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<ReceivedResponse, NoResponse>> {
        if self.upload_result.is_none() {
            let upload = &mut self.upload;
            match upload.writer.poll_write(context, self.connection, &mut upload.body) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.upload_result = Some(Ok(())),
                Poll::Ready(Err(WriteError::Connection(error))) => self.upload_result = Some(Err(error)),
                Poll::Ready(Err(WriteError::Body(error))) => {
                    self.connection.borrow_mut().reset();
                    let error = SendError::possible(format!("the body of the request failed: {error}"));
                    return Poll::Ready(Err(NoResponse::Fatal(SendError { client_left: true, ..error })));
                }
            }
        }
        let mut connection = self.connection.borrow_mut();
        if self.upload_result.is_some() && !self.is_half_closed && self.exchange.poll_half_closed(context).is_ready() {
            self.is_half_closed = connection.poll_shutdown(context).is_ready();
        }
        loop {
            match read_response(&mut connection.input, &mut self.end, self.method) {
                Ok(Some(interim)) if is_interim(interim.status) => {
                    self.exchange.receive_interim(Interim { status: interim.status, headers: interim.headers });
                }
                Ok(Some(response)) => return Poll::Ready(Ok(response)),
                Ok(None) => match ready!(connection.poll_fill(context)) {
                    Ok(0) => return Poll::Ready(Err(NoResponse::Closed(None))),
                    Ok(_) => {}
                    Err(error) => return Poll::Ready(Err(NoResponse::Closed(Some(error)))),
                },
                Err(error) => {
                    let error = SendError::possible(format!("the response is invalid: {}", error.detail));
                    return Poll::Ready(Err(NoResponse::Fatal(error)));
                }
            }
        }
    }
}

fn is_interim(status: StatusCode) -> bool {
    status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
}

/// The body of a request on its way to the server.
struct Upload {
    writer: BodyWriter,
    body: Body,
}

impl Upload {
    /// Goes on after the head of the response has arrived.
    fn go_on(mut self, connection: Rc<RefCell<Buffered>>, is_done: Rc<Cell<bool>>, is_switched: bool) {
        crate::task::spawn(async move {
            let written = std::future::poll_fn(|context| {
                self.writer.poll_write(context, &connection, &mut self.body).map_err(|error| match error {
                    WriteError::Body(_) => connection.borrow_mut().reset(),
                    WriteError::Connection(_) => {}
                })
            });
            if written.await.is_ok() {
                is_done.set(!is_switched);
                if is_switched {
                    let _ = std::future::poll_fn(|context| connection.borrow_mut().poll_shutdown(context)).await;
                }
            }
        });
    }
}

/// The body of a response. With its end the connection is free for the next request.
struct ResponseBody<P: 'static> {
    connection: Option<Connection<P>>,
    persists: bool,
    is_uploaded: Rc<Cell<bool>>,
    /// `None` once the connection is half closed.
    exchange: Option<Exchange>,
}

impl<P> ResponseBody<P> {
    fn finish(mut self) {
        self.release();
    }

    /// Returns the connection to its pool if it can be used again. Otherwise it closes when the upload ends.
    fn release(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        let is_clean = connection.buffered.borrow().input.is_empty();
        let Some(pool) = connection.pool.upgrade().filter(|_| self.persists && self.is_uploaded.get() && is_clean)
        else {
            return;
        };
        if self.exchange.as_ref().is_none_or(Exchange::is_half_closed) {
            return;
        }
        connection.idle_since = Some(Instant::now());
        let mut connections = pool.connections.borrow_mut();
        if connections.len() < MAX_IDLE_CONNECTIONS {
            connections.push(connection);
        }
    }
}

impl<P> Stream for ResponseBody<P> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let Some(connection) = &self.connection else { return Poll::Ready(None) };
        let mut buffered = connection.buffered.borrow_mut();
        // Only a failed upload closes the connection on this side.
        let is_upload_broken = !buffered.is_open();
        let mut polled = buffered.poll_body(context);
        if let Poll::Ready(Some(Err(error))) = &mut polled {
            error.client_left = is_upload_broken || self.exchange.as_ref().is_none_or(Exchange::is_half_closed);
        }
        if polled.is_pending()
            && self.is_uploaded.get()
            && let Some(exchange) = &self.exchange
            && exchange.poll_half_closed(context).is_ready()
            && buffered.poll_shutdown(context).is_ready()
        {
            self.exchange = None;
        }
        let is_complete = buffered.body.is_complete();
        drop(buffered);
        if is_complete {
            self.release();
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.connection.is_none()
    }
}

impl<P> Drop for ResponseBody<P> {
    fn drop(&mut self) {
        // Nobody reads the rest, so the server must not go on.
        if let Some(connection) = &self.connection {
            let mut buffered = connection.buffered.borrow_mut();
            // The server of a body that ends with the connection would take a close for its delivery.
            if buffered.body.is_until_close() { buffered.reset() } else { buffered.close() }
        }
    }
}
