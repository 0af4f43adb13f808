//! Serves a client that speaks HTTP/2.

use std::{
    pin::{Pin, pin},
    rc::Rc,
    task::Poll,
};

use bytes::Bytes;
use h2::{Reason, server::SendResponse};
use http::Method;
use tokio::sync::Notify;

use super::{
    body::{Received, Sender},
    convert,
    cork::Corked,
    flow::{CONNECTION_WINDOW, DATA_FRAME_BUDGET, Flow, SEND_BUFFER},
    meter::Metered,
    windows::Windows,
};
use crate::{
    Exchange, Request, Reset, Response, Rewind, Service, Settings, Transport, limits::MAX_HEADER_LIST, memory::Charge,
    read_ahead::read_in_pieces,
};

/// Bytes that a client may send of one body before the next hop takes them.
const STREAM_WINDOW: u32 = 1 << 20;
/// What the state of an open request costs in a budget. Without it, streams that carry no data would be free.
const STREAM_COST: usize = 4 << 10;

/// Serves the requests of a connection, each in a task of its own.
pub(crate) async fn serve<S: Service + Clone + 'static>(
    transport: Rewind<Box<dyn Transport>>,
    service: S,
    settings: &Settings,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) {
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(settings.max_streams).max_header_list_size(MAX_HEADER_LIST);
    let mut windows = Windows::new(STREAM_WINDOW);
    let window = windows.as_deref().map_or(STREAM_WINDOW, Windows::initial);
    builder.initial_window_size(window).initial_connection_window_size(CONNECTION_WINDOW);
    // A client may cancel all its requests at once. The default of 20 would end the others with them.
    builder.max_pending_accept_reset_streams(settings.max_streams as usize);
    // A response may come before the end of its request, whose data is then still on its way. Data for a stream that is
    // forgotten counts as an error of the client, and a thousand of those end the connection.
    builder.max_concurrent_reset_streams(settings.max_streams as usize);
    // Streams of many small messages, as gRPC has them, wait in as many frames. The default ends the connection at 8,000.
    builder.data_frame_budget(DATA_FRAME_BUDGET).max_send_buffer_size(SEND_BUFFER);
    let flow = Flow::new(STREAM_WINDOW);
    let corked = Corked::new(read_in_pieces(Box::new(transport)));
    let transport = Metered::of_server(corked.clone(), Rc::clone(&flow.readings));
    let mut connection = match builder.handshake::<_, Bytes>(transport).await {
        Ok(connection) => connection,
        Err(error) => return tracing::debug!(%error, "an HTTP/2 connection ended with its first frames"),
    };
    let mut is_shutting_down = false;
    let last = Rc::new(Notify::new());
    loop {
        let accepting = std::future::poll_fn(|context| {
            let polled = corked.collect(context, |context| connection.poll_accept(context));
            if flow.update(context, windows.as_deref_mut(), |window| connection.set_initial_window_size(window)) {
                corked.admit_next_write();
            }
            polled
        });
        let accepted = tokio::select! {
            accepted = accepting => accepted,
            () = async { tokio::select! { () = &mut shutdown => {}, () = last.notified() => {} } }, if !is_shutting_down => {
                is_shutting_down = true;
                connection.graceful_shutdown();
                continue;
            }
        };
        match accepted {
            Some(Ok((request, respond))) => {
                let head = convert::request_head(&request);
                let body = Received::body(request.into_body(), &head.headers, &flow);
                let request = Request { head: Rc::new(head), body, exchange: Exchange::default() };
                crate::task::spawn(handle(service.clone(), request, respond, Rc::clone(&last)));
            }
            Some(Err(error)) => return tracing::debug!(%error, "an HTTP/2 connection ended with an error"),
            None => return,
        }
    }
}

/// Answers one request.
async fn handle<S: Service>(service: S, request: Request, mut respond: SendResponse<Bytes>, last: Rc<Notify>) {
    let _charge = Charge::new(STREAM_COST);
    let method = request.head.method.clone();
    let exchange = request.exchange.clone();
    let mut call = pin!(service.call(request));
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
    let Some(response) = response.await else { return };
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
