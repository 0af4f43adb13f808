//! Serves a connection for which an EnvoyFilter sets idle timeouts. Other connections do not pay for this.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use isthmus_core::model::filter::ConnectionSettings;
use isthmus_http::{
    BodyError, Refusal, Request, Response, Service, Settings, Transport,
    body::{Polled, Stream},
};

use crate::protocol::{headers::REQUEST_ID, idle::IdleTimer, local_reply::local_reply};

/// It stands for no limit, and cannot overflow the clock.
const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Envoy's text.
const STREAM_TIMEOUT: &str = "stream timeout";

/// The idle timeouts of a connection. Zero means no limit.
pub(crate) struct IdleTimeouts {
    /// Time without an open request. `None`: the default.
    pub(crate) connection: Option<Duration>,
    /// Time in which nothing of a request or its response passes. `None`: no limit.
    stream: Option<Duration>,
}

impl IdleTimeouts {
    /// `None`: the settings have none.
    pub(crate) fn of(settings: &ConnectionSettings) -> Option<Box<Self>> {
        let connection = settings.http_idle_timeout;
        let stream = settings.stream_idle_timeout.filter(|timeout| !timeout.is_zero());
        (connection.is_some() || stream.is_some()).then(|| Box::new(Self { connection, stream }))
    }
}

/// A [`Service`] behind a pointer, so that the HTTP servers are compiled only once more for all such services.
pub(super) trait AnyService {
    fn call_boxed(&self, request: Request) -> LocalBoxFuture<'static, Response>;
    fn refuse_request(&self, refusal: Refusal) -> Response;
    fn grace(&self) -> Duration;
}

impl<S: Service + 'static> AnyService for S {
    fn call_boxed(&self, request: Request) -> LocalBoxFuture<'static, Response> {
        Box::pin(self.call(request))
    }

    fn refuse_request(&self, refusal: Refusal) -> Response {
        self.refuse(refusal)
    }

    fn grace(&self) -> Duration {
        self.idle_grace()
    }
}

pub(super) async fn serve(
    transport: Box<dyn Transport>,
    service: Box<dyn AnyService>,
    mut settings: Settings,
    timeouts: Box<IdleTimeouts>,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + '_>>,
) {
    if let Some(timeout) = timeouts.connection {
        settings.idle_timeout = if timeout.is_zero() { TEN_YEARS } else { timeout.min(TEN_YEARS) };
    }
    let timer = IdleTimer::new(timeouts.connection);
    let connection = Rc::new(Connection { service, timer, stream_timeout: timeouts.stream, open: Cell::new(0) });
    // The server itself closes only an idle HTTP/1.1 connection.
    let ending = poll_fn(|context| match shutdown.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => connection.poll_idle(context),
    });
    isthmus_http::serve(transport, Timed(Rc::clone(&connection)), &settings, ending).await;
}

struct Connection {
    service: Box<dyn AnyService>,
    timer: Option<Box<IdleTimer>>,
    stream_timeout: Option<Duration>,
    /// The requests that have not ended.
    open: Cell<usize>,
}

impl Connection {
    fn poll_idle(&self, context: &mut Context<'_>) -> Poll<()> {
        let Some(timer) = &self.timer else { return Poll::Pending };
        loop {
            ready!(timer.poll_expired(context));
            if self.open.get() == 0 {
                return Poll::Ready(());
            }
            timer.touch();
        }
    }
}

/// A request, until both its bodies are dropped.
struct OpenRequest {
    connection: Rc<Connection>,
    timer: Option<Box<IdleTimer>>,
    is_received: Cell<bool>,
}

impl OpenRequest {
    fn touch(&self) {
        self.timer.iter().for_each(|timer| timer.touch());
    }

    fn has_expired(&self, context: &mut Context<'_>) -> bool {
        self.timer.as_ref().is_some_and(|timer| timer.poll_expired(context).is_ready())
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.connection.open.set(self.connection.open.get().saturating_sub(1));
        self.connection.timer.iter().for_each(|timer| timer.touch());
    }
}

#[derive(Clone)]
struct Timed(Rc<Connection>);

impl Service for Timed {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let connection = Rc::clone(&self.0);
        connection.open.set(connection.open.get() + 1);
        let timer = IdleTimer::new(connection.stream_timeout);
        let open = Rc::new(OpenRequest { connection, timer, is_received: Cell::new(!request.body.is_stream()) });
        respond(open, request)
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        self.0.service.refuse_request(refusal)
    }

    fn idle_grace(&self) -> Duration {
        self.0.service.grace()
    }
}

async fn respond(open: Rc<OpenRequest>, mut request: Request) -> Response {
    let head = Rc::clone(&request.head);
    let exchange = request.exchange.clone();
    request.body = request.body.map_stream(|stream| Box::new(Upload { stream, open: Rc::clone(&open) }));
    let mut calling = open.connection.service.call_boxed(request);
    let answer = poll_fn(|context| match calling.as_mut().poll(context) {
        Poll::Ready(response) => Poll::Ready(Some(response)),
        Poll::Pending if open.has_expired(context) => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    let Some(mut response) = answer.await else {
        // As in Envoy, the status says who was silent.
        let status = if open.is_received.get() { 504 } else { 408 };
        let mut response = local_reply(&head, status, None, STREAM_TIMEOUT.as_bytes());
        if let Some(id) = exchange.take_request_id() {
            response.headers.append(REQUEST_ID, &id);
        }
        return response;
    };
    open.touch();
    response.body = response.body.map_stream(|stream| Box::new(Download { stream, open }));
    response
}

/// The body of a request. The timer is polled only by the task that waits for the response, which it must wake.
struct Upload {
    stream: Box<dyn Stream>,
    open: Rc<OpenRequest>,
}

impl Stream for Upload {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let frame = ready!(self.stream.poll_frame(context));
        self.open.touch();
        self.open.is_received.set(frame.is_none() || self.stream.is_ended());
        Poll::Ready(frame)
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

/// The body of a response, which fails when the request has been idle for too long.
struct Download {
    stream: Box<dyn Stream>,
    open: Rc<OpenRequest>,
}

impl Stream for Download {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        if polled.is_ready() {
            self.open.touch();
        } else if self.open.has_expired(context) {
            return Poll::Ready(Some(Err(BodyError::new(STREAM_TIMEOUT))));
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}
