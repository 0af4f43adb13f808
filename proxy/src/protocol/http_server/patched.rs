//! Serves a connection for which an EnvoyFilter sets timeouts or options of HTTP. Other connections do not pay for this.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use isthmus_http::{
    BodyError, Http2Options, Refusal, Request, Response, Service, Settings, Transport, Version,
    body::{Polled, Stream},
    limits::HeadLimits,
};
use isthmus_mesh::{model::filter::HttpOptions, request::filter::Chain};

use super::heads;
use crate::protocol::{headers::REQUEST_ID, idle::IdleTimer, local_reply::local_reply};

/// It stands for no limit, and cannot overflow the clock.
const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
// Envoy's texts.
const REQUEST_TIMEOUT: &str = "request timeout";
const STREAM_TIMEOUT: &str = "stream timeout";

/// What EnvoyFilters set for an HTTP connection. A timeout of zero means no limit.
#[derive(Default, PartialEq)]
pub(crate) struct Patches {
    /// Time without an open request. `None`: the default.
    pub(crate) idle_timeout: Option<Duration>,
    /// Time in which nothing of a request or its response passes. `None`: no limit.
    stream_timeout: Option<Duration>,
    pub(crate) options: HttpOptions,
}

impl Patches {
    /// Returns the patches of a connection to any of `ports`. `None`: it has none.
    pub(crate) fn of(chain: &Chain, ports: &[u16], server_name: &str) -> Option<Box<Self>> {
        let settings = chain.connection_settings(ports, server_name);
        let patches = Self {
            idle_timeout: settings.http_idle_timeout,
            stream_timeout: settings.stream_idle_timeout.filter(|timeout| !timeout.is_zero()),
            options: chain.protocol_options(ports, server_name).http,
        };
        (patches != Self::default()).then(|| Box::new(patches))
    }
}

/// A [`Service`] behind a pointer, so that the HTTP servers are compiled only once more for all such services.
pub(super) trait AnyService {
    fn call_boxed(&self, request: Request) -> LocalBoxFuture<'static, Response>;
    fn refuse_request(&self, refusal: Refusal) -> Response;
    fn grace(&self) -> Duration;
    fn closes_in_order(&self) -> bool;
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

    fn closes_in_order(&self) -> bool {
        self.closes_idle_in_order()
    }
}

pub(super) async fn serve(
    transport: Box<dyn Transport>,
    service: Box<dyn AnyService>,
    mut settings: Settings,
    patches: Box<Patches>,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + '_>>,
) {
    let finite = |timeout: Duration| if timeout.is_zero() { TEN_YEARS } else { timeout.min(TEN_YEARS) };
    settings.idle_timeout = patches.idle_timeout.map_or(settings.idle_timeout, finite);
    settings.head_timeout = patches.options.head_timeout.map_or(settings.head_timeout, finite);
    settings.max_streams = patches.options.max_streams.unwrap_or(settings.max_streams);
    let timer = IdleTimer::new(patches.idle_timeout);
    // Nothing touches this timer, so it measures the age.
    let age = IdleTimer::new(patches.options.max_connection_duration);
    let connection = Rc::new(Connection { service, timer, patches, open: Cell::new(0), requests: Cell::new(0) });
    // The server itself closes only an idle HTTP/1.1 connection.
    let ending = poll_fn(|context| match shutdown.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending if has_expired(age.as_deref(), context) => Poll::Ready(()),
        Poll::Pending => connection.poll_idle(context),
    });
    isthmus_http::serve(transport, Patched(Rc::clone(&connection)), &settings, ending).await;
}

fn has_expired(timer: Option<&IdleTimer>, context: &mut Context<'_>) -> bool {
    timer.is_some_and(|timer| timer.poll_expired(context).is_ready())
}

struct Connection {
    service: Box<dyn AnyService>,
    timer: Option<Box<IdleTimer>>,
    patches: Box<Patches>,
    /// The requests that have begun.
    requests: Cell<u32>,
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
        has_expired(self.timer.as_deref(), context)
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.connection.open.set(self.connection.open.get().saturating_sub(1));
        self.connection.timer.iter().for_each(|timer| timer.touch());
    }
}

#[derive(Clone)]
struct Patched(Rc<Connection>);

impl Service for Patched {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let connection = Rc::clone(&self.0);
        connection.open.set(connection.open.get() + 1);
        connection.requests.set(connection.requests.get().saturating_add(1));
        let options = &connection.patches.options;
        let is_last = options.max_requests.is_some_and(|limit| limit > 0 && connection.requests.get() >= limit);
        let capitalizes_names = options.capitalizes_names == Some(true) && request.head.version != Version::Http2;
        let timer = IdleTimer::new(connection.patches.stream_timeout);
        let open = Rc::new(OpenRequest { connection, timer, is_received: Cell::new(!request.body.is_stream()) });
        async move {
            let mut response = respond(open, request).await;
            response.is_last |= is_last;
            if capitalizes_names {
                response.headers = heads::capitalized(&response.headers);
            }
            response
        }
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        self.0.service.refuse_request(refusal)
    }

    fn idle_grace(&self) -> Duration {
        self.0.service.grace()
    }

    fn closes_idle_in_order(&self) -> bool {
        self.0.service.closes_in_order()
    }

    fn head_limits(&self) -> HeadLimits {
        heads::parser_limits(&self.0.patches.options)
    }

    fn http2_options(&self) -> Http2Options {
        let HttpOptions { stream_window, connection_window, header_table_size, pings, .. } = self.0.patches.options;
        let pings = pings.map(|pings| (pings.interval, pings.timeout));
        Http2Options { stream_window, connection_window, header_table_size, pings }
    }
}

async fn respond(open: Rc<OpenRequest>, mut request: Request) -> Response {
    if let Err(refusal) = heads::admit(Rc::make_mut(&mut request.head), &open.connection.patches.options) {
        return open.connection.service.refuse_request(refusal);
    }
    let head = Rc::clone(&request.head);
    let exchange = request.exchange.clone();
    request.body = request.body.map_stream(|stream| Box::new(Upload { stream, open: Rc::clone(&open) }));
    let mut calling = open.connection.service.call_boxed(request);
    let upload_timer =
        IdleTimer::new(open.connection.patches.options.request_timeout.filter(|_| !open.is_received.get()));
    let answer = poll_fn(|context| match calling.as_mut().poll(context) {
        Poll::Ready(response) => Poll::Ready(Ok(response)),
        Poll::Pending if open.has_expired(context) => Poll::Ready(Err(STREAM_TIMEOUT)),
        Poll::Pending if !open.is_received.get() && has_expired(upload_timer.as_deref(), context) => {
            Poll::Ready(Err(REQUEST_TIMEOUT))
        }
        Poll::Pending => Poll::Pending,
    });
    let mut response = match answer.await {
        Ok(response) => response,
        Err(text) => {
            // As in Envoy, the status says who was silent.
            let status = if open.is_received.get() { 504 } else { 408 };
            exchange.set_timeout_status(status);
            let mut response = local_reply(&head, status, None, text.as_bytes());
            if let Some(id) = exchange.take_request_id() {
                response.headers.append(REQUEST_ID, &id);
            }
            return response;
        }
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
