//! Serves a client that speaks HTTP/2.

use std::{pin::Pin, rc::Rc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use h2::{Ping, PingPong, Reason, server::SendResponse};
use http::{Method, StatusCode, Uri};
use tokio::sync::Notify;

use super::{
    body::{Received, Sender},
    convert,
    cork::Corked,
    field_limit::FieldLimit,
    flow::{CONNECTION_WINDOW, DATA_FRAME_BUDGET, Flow, SEND_BUFFER},
    meter::Metered,
    windows::Windows,
};
use crate::{
    Exchange, Refusal, Request, Reset, Response, Rewind, Service, Settings, Transport, memory::Charge,
    read_ahead::read_in_pieces,
};

/// Bytes that a client may send of one body before the next hop takes them.
const STREAM_WINDOW: u32 = 1 << 20;
/// No window is smaller than that of a new connection (RFC 9113, 6.9.2).
const MIN_WINDOW: u32 = 65_535;
/// Reset streams that are remembered even under a low limit of open streams, which they do not count against.
const MIN_RESETS: u32 = 1000;
/// What the state of an open request costs in a budget. Without it, streams that carry no data would be free.
const STREAM_COST: usize = 4 << 10;

/// Serves the requests of a connection, each in a task of its own.
pub(crate) async fn serve<S: Service>(
    transport: Rewind<Box<dyn Transport>>,
    service: S,
    settings: &Settings,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) {
    let options = service.http2_options();
    let in_range = |window: u32| window.clamp(MIN_WINDOW, CONNECTION_WINDOW);
    let stream_window = options.stream_window.map_or(STREAM_WINDOW, in_range);
    let connection_window = options.connection_window.map_or(CONNECTION_WINDOW, in_range);
    let limit = FieldLimit(service.head_limits());
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(settings.max_streams).max_header_list_size(limit.of_library());
    if let Some(size) = options.header_table_size {
        builder.header_table_size(size);
    }
    let mut windows = Windows::new(stream_window);
    let window = windows.as_deref().map_or(stream_window, Windows::initial);
    builder.initial_window_size(window).initial_connection_window_size(connection_window);
    let max_resets = settings.max_streams.max(MIN_RESETS) as usize;
    // A client may cancel all its requests at once. The default of 20 would end the others with them.
    builder.max_pending_accept_reset_streams(max_resets);
    // A response may come before the end of its request, whose data is then still on its way. Data for a stream that is
    // forgotten counts as an error of the client, and a thousand of those end the connection.
    builder.max_concurrent_reset_streams(max_resets);
    // Streams of many small messages, as gRPC has them, wait in as many frames. The default ends the connection at 8,000.
    builder.data_frame_budget(DATA_FRAME_BUDGET).max_send_buffer_size(SEND_BUFFER);
    let flow = Flow::new(stream_window);
    let corked = Corked::new(read_in_pieces(Box::new(transport)));
    let transport = Metered::of_server(corked.clone(), Rc::clone(&flow.readings), limit);
    let mut connection = match builder.handshake::<_, Bytes>(transport).await {
        Ok(connection) => connection,
        Err(error) => return tracing::debug!(%error, "an HTTP/2 connection ended with its first frames"),
    };
    let mut unanswered = options.pings.and_then(|(interval, timeout)| {
        Some(Box::pin(ping_until_unanswered(connection.ping_pong()?, interval, timeout)))
    });
    let last = Rc::new(Notify::new());
    // This task wakes for each request and each response. The set polls its future only when that future was woken itself.
    let mut ending = FuturesUnordered::new();
    ending.push(async {
        tokio::select! {
            () = shutdown => {}
            () = last.notified() => {}
        }
    });
    let client = Rc::default();
    loop {
        let accepting = std::future::poll_fn(|context| {
            if unanswered.as_mut().is_some_and(|pinging| pinging.as_mut().poll(context).is_ready()) {
                return Poll::Ready(None);
            }
            let polled = corked.collect(context, |context| connection.poll_accept(context));
            if flow.update(context, windows.as_deref_mut(), |window| connection.set_initial_window_size(window)) {
                corked.admit_next_write();
            }
            polled
        });
        let accepted = tokio::select! {
            accepted = accepting => accepted,
            Some(()) = ending.next() => {
                connection.graceful_shutdown();
                continue;
            }
        };
        match accepted {
            Some(Ok((request, respond))) => {
                let head = convert::request_head(&request);
                if let Err(size) = limit.check(request.headers(), target_bytes(request.uri())) {
                    let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                    let response = service.refuse(Refusal { status, detail: format!("its head has {size}") });
                    crate::task::spawn(async move { send(&head.method, response, respond).await });
                    continue;
                }
                let body = Received::body(request.into_body(), &head.headers, &flow, limit);
                let method = head.method.clone();
                let exchange = Exchange::on_http2(&client);
                let request = Request { head: Rc::new(head), body, exchange: exchange.clone() };
                // The future of a call has several KiB. With a box of its own it is not copied into the task, and a long
                // response does not keep it.
                let call = Box::into_pin(Box::write(Box::new_uninit(), service.call(request)));
                crate::task::spawn(handle(call, method, exchange, respond, Rc::clone(&last)));
            }
            Some(Err(error)) => return tracing::debug!(%error, "an HTTP/2 connection ended with an error"),
            None => return,
        }
    }
}

fn target_bytes(uri: &Uri) -> usize {
    let authority = uri.authority().map_or(0, |authority| authority.as_str().len());
    authority + uri.path_and_query().map_or(0, |path| path.as_str().len())
}

/// Completes when a ping gets no answer in time.
async fn ping_until_unanswered(mut pings: PingPong, interval: Duration, timeout: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if tokio::time::timeout(timeout, pings.ping(Ping::opaque())).await.is_err() {
            return tracing::debug!("an HTTP/2 client has not answered a ping");
        }
    }
}

/// Answers one request.
async fn handle(
    mut call: Pin<Box<dyn Future<Output = Response>>>,
    method: Method,
    exchange: Exchange,
    mut respond: SendResponse<Bytes>,
    last: Rc<Notify>,
) {
    let _charge = Charge::new(STREAM_COST);
    let response = std::future::poll_fn(|context| {
        let polled = call.as_mut().poll(context);
        while let Poll::Ready(interim) = exchange.poll_interim(context) {
            let _ = respond.send_informational(convert::to_response(interim.status, &interim.headers));
        }
        match polled {
            Poll::Ready(response) => Poll::Ready(Some(response)),
            // The client has cancelled the request, or its connection has ended.
            Poll::Pending => respond.poll_reset(context).map(|_| None),
        }
    });
    let response = response.await;
    drop(call);
    let Some(response) = response else { return };
    if response.is_last {
        last.notify_one();
    }
    send(&method, response, respond).await;
}

async fn send(method: &Method, response: Response, mut respond: SendResponse<Bytes>) {
    let Response { status, headers, body, reset, .. } = response;
    if let Some(Reset(reason)) = reset {
        return respond.send_reset(reason);
    }
    if status.is_informational() {
        // Only HTTP/1.1 can switch protocols.
        return respond.send_reset(Reason::INTERNAL_ERROR);
    }
    let is_ended = body.is_ended() || Response::is_bodiless(status, method);
    let Ok(stream) = respond.send_response(convert::to_response(status, &headers), is_ended) else { return };
    if !is_ended {
        let mut sender = Sender::new(stream, body);
        let _ = std::future::poll_fn(|context| sender.poll_send(context)).await;
    }
}
