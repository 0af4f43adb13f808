//! Sends requests to an HTTP/2 server.

use std::{
    cell::Cell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use h2::{
    Ping, PingPong, Reason, RecvStream,
    client::{ResponseFuture, SendRequest},
};
use http::Response as MapResponse;
use tokio::task::JoinHandle;

use super::{
    body::{Received, SendFailure, Sender},
    convert,
    cork::Corked,
    field_limit::FieldLimit,
    flow::{CONNECTION_WINDOW, DATA_FRAME_BUDGET, Flow, SEND_BUFFER},
    header_map,
    meter::Metered,
    windows::Windows,
};
use crate::{
    Body, Delivery, Exchange, RequestHead, Reset, Response, SendError, Transport,
    body::{Polled, Stream},
    exchange::Interim,
    limits::HeadLimits,
    read_ahead::read_in_pieces,
    reason::describe_http2,
};

/// Bytes that a server may send of one body before the client takes them.
const STREAM_WINDOW: u32 = 2 << 20;
const FIELD_LIMIT: FieldLimit = FieldLimit(HeadLimits::DEFAULT);
/// Cancelled requests whose late responses are still recognised.
const MAX_CANCELLED: usize = 1000;
/// Limit for a server to tell its limits. Requests go on without them.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// What carries the frames of a connection.
type Wire = Corked<Box<dyn Transport>>;

/// What is known of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settings {
    /// The server may allow any number of streams, so its settings are awaited.
    Unknown,
    /// The server allows many streams.
    Generous,
}

/// Limits that the client sets for a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Requests in flight.
    pub max_streams: Option<usize>,
    /// The time between pings, and the time without an answer after which the connection is closed.
    pub pings: Option<(Duration, Duration)>,
}

/// A connection to a server. It carries many requests at a time.
pub struct Connection<P> {
    sender: SendRequest<Bytes>,
    flow: Rc<Flow>,
    active: Rc<Cell<usize>>,
    max_streams: usize,
    /// Who answers.
    pub peer: P,
}

impl<P> Connection<P> {
    /// Begins a connection.
    ///
    /// # Errors
    /// Fails if the transport does.
    pub async fn new(transport: Box<dyn Transport>, peer: P, settings: Settings) -> Result<Self, String> {
        Self::with_options(transport, peer, settings, Options::default()).await
    }

    /// Begins a connection with limits of the client.
    ///
    /// # Errors
    /// Fails if the transport does.
    pub async fn with_options(
        transport: Box<dyn Transport>,
        peer: P,
        settings: Settings,
        options: Options,
    ) -> Result<Self, String> {
        let mut builder = h2::client::Builder::new();
        builder.enable_push(false).max_concurrent_reset_streams(MAX_CANCELLED);
        builder.max_header_list_size(FIELD_LIMIT.of_library());
        let windows = Windows::new(STREAM_WINDOW);
        let window = windows.as_deref().map_or(STREAM_WINDOW, Windows::initial);
        builder.initial_window_size(window).initial_connection_window_size(CONNECTION_WINDOW);
        builder.data_frame_budget(DATA_FRAME_BUDGET).max_send_buffer_size(SEND_BUFFER);
        let flow = Flow::new(STREAM_WINDOW);
        let corked = Corked::new(read_in_pieces(transport));
        let transport = Metered::of_client(corked.clone(), Rc::clone(&flow.readings), FIELD_LIMIT);
        let (sender, mut connection) = builder.handshake(transport).await.map_err(|error| describe_http2(&error))?;
        let mut pings = connection.ping_pong();
        let driver = crate::task::spawn(drive(connection, corked, Rc::clone(&flow), windows));
        if let (Settings::Unknown, Some(pings)) = (settings, &mut pings) {
            let _ = tokio::time::timeout(SETTINGS_TIMEOUT, settings_arrive(pings)).await;
        }
        if let Some((pings, times)) = pings.zip(options.pings) {
            crate::task::spawn(keep_alive(driver, pings, times));
        }
        Ok(Self { sender, flow, active: Rc::default(), max_streams: options.max_streams.unwrap_or(usize::MAX), peer })
    }

    /// Returns true if it takes new requests: it is open, and the server has announced no end.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !matches!(self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }

    /// Returns true if the server takes the body of another request. If it has stopped reading some, they may fill its
    /// window for the connection.
    #[must_use]
    pub fn has_credit(&self) -> bool {
        self.flow.readings.has_credit()
    }

    /// Returns true if the server allows another request now, and takes its body. Otherwise the request would wait.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.active.get() < self.sender.current_max_send_streams().min(self.max_streams) && self.has_credit()
    }

    /// Returns true if a large body has passed in either direction since the last call. Other requests wait behind such a
    /// body wherever the bytes of the connection are queued.
    pub fn take_has_carried_bulk(&self) -> bool {
        self.flow.readings.take_large_frame()
    }

    /// Returns true if no request is open.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.active.get() == 0
    }

    /// Sends a request with additional fields, and waits for the head of the response.
    ///
    /// # Errors
    /// The error tells whether the request can be sent again.
    pub async fn send(
        &self,
        head: &RequestHead,
        additional: &[(&str, &[u8])],
        body: Body,
        exchange: &Exchange,
    ) -> Result<Response, SendError> {
        let request = convert::to_request(head, additional)
            .ok_or_else(|| SendError::never("the target of the request cannot be sent over HTTP/2"))?;
        let mut sender = self.sender.clone();
        let unsent = |error| SendError::never(describe_http2(&error));
        std::future::poll_fn(|context| sender.poll_ready(context)).await.map_err(unsent)?;
        let is_ended = body.is_ended();
        let (response, stream) = sender.send_request(request, is_ended).map_err(unsent)?;
        let active = Active::new(&self.active);
        let upload = if is_ended { Sender::completed(stream) } else { Sender::new(stream, body) };
        let mut sending = Sending { response, upload, upload_result: None, exchange };
        let received = std::future::poll_fn(|context| sending.poll(context)).await?;
        let too_large = |size| SendError::possible(format!("the response is invalid: its head has {size}"));
        FIELD_LIMIT.check(received.headers(), 0).map_err(too_large)?;
        let Sending { mut upload, upload_result, .. } = sending;
        let remaining = upload_result.is_none().then(|| {
            let active = Rc::clone(&active);
            crate::task::spawn(async move {
                let _ = std::future::poll_fn(|context| upload.poll_send(context)).await;
                drop(active);
            })
        });
        let response = convert::response(&received);
        let body = Received::body(received.into_body(), &response.headers, &self.flow, FIELD_LIMIT);
        let body = body.map_stream(|stream| Box::new(ResponseBody { stream, upload: remaining, _active: active }));
        Ok(Response { body, ..response })
    }
}

/// Reads and writes the frames of a connection until it ends.
async fn drive(
    mut connection: h2::client::Connection<Metered<Wire>>,
    corked: Wire,
    flow: Rc<Flow>,
    mut windows: Option<Box<Windows>>,
) {
    let ended = std::future::poll_fn(|context| {
        let polled = corked.collect(context, |context| Pin::new(&mut connection).poll(context));
        if flow.update(context, windows.as_deref_mut(), |window| connection.set_initial_window_size(window)) {
            corked.admit_next_write();
        }
        polled
    });
    if let Err(error) = ended.await {
        tracing::debug!(%error, "an HTTP/2 connection ended with an error");
    }
}

/// Completes when the settings of the server are in force: it sends them first, so they are when it answers a ping.
async fn settings_arrive(pings: &mut PingPong) {
    let _ = pings.ping(Ping::opaque()).await;
}

/// Sends pings while the connection lasts, and ends it if one gets no answer.
async fn keep_alive(mut driver: JoinHandle<()>, mut pings: PingPong, (interval, timeout): (Duration, Duration)) {
    while tokio::time::timeout(interval, &mut driver).await.is_err() {
        if tokio::time::timeout(timeout, pings.ping(Ping::opaque())).await.is_err() {
            driver.abort();
            return;
        }
    }
}

/// Counts an open request until it is dropped.
struct Active(Rc<Cell<usize>>);

impl Active {
    fn new(count: &Rc<Cell<usize>>) -> Rc<Self> {
        count.set(count.get() + 1);
        Rc::new(Self(Rc::clone(count)))
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        self.0.set(self.0.get().saturating_sub(1));
    }
}

/// A request that is being sent while its response may arrive already.
struct Sending<'a> {
    response: ResponseFuture,
    upload: Sender,
    /// `None`: the upload goes on.
    upload_result: Option<Result<(), SendFailure>>,
    exchange: &'a Exchange,
}

impl Sending<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<MapResponse<RecvStream>, SendError>> {
        if self.upload_result.is_none()
            && let Poll::Ready(result) = self.upload.poll_send(context)
        {
            self.upload_result = Some(result);
        }
        while let Poll::Ready(Some(Ok(interim))) = self.response.poll_informational(context) {
            // The next hop would refuse one that is too large, and the final response does not depend on it.
            if FIELD_LIMIT.check(interim.headers(), 0).is_ok() {
                let headers = header_map::from_map(interim.headers());
                self.exchange.receive_interim(Interim { status: interim.status(), headers });
            }
        }
        if let Poll::Ready(received) = Pin::new(&mut self.response).poll(context) {
            return Poll::Ready(received.map_err(|error| self.explain(&error)));
        }
        // HTTP/2 cannot pass on that an HTTP/1.1 client closed its half, so such a client counts as gone.
        self.exchange.poll_half_closed(context).map(|()| {
            let error = SendError::possible("the client closed its connection");
            Err(SendError { client_left: true, ..error })
        })
    }

    fn explain(&self, error: &h2::Error) -> SendError {
        // Streams that a server refuses, or that are newer than the last one it names when it ends the connection, were
        // not processed (RFC 9113, 8.7).
        let is_refused = error.is_reset() && error.reason() == Some(Reason::REFUSED_STREAM);
        let is_unprocessed = error.is_remote() && (is_refused || error.is_go_away());
        SendError {
            delivery: if is_unprocessed { Delivery::Never } else { Delivery::Possible },
            detail: describe_http2(error),
            client_left: self.upload_result == Some(Err(SendFailure::Source)),
            reset: error.reason().filter(|_| error.is_reset() && error.is_remote()).map(Reset),
        }
    }
}

/// The body of a response. If it is dropped early, the request is cancelled.
struct ResponseBody {
    stream: Box<dyn Stream>,
    upload: Option<JoinHandle<()>>,
    _active: Rc<Active>,
}

impl Stream for ResponseBody {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        self.stream.poll_frame(context)
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if let Some(upload) = self.upload.take().filter(|_| !self.stream.is_ended()) {
            upload.abort();
        }
    }
}
