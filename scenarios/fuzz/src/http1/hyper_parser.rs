//! Reads an input with the server or the client of hyper.

use std::{cell::RefCell, convert::Infallible};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, Response, StatusCode, body::Incoming, client, server, service::service_fn};
use hyper_util::rt::TokioIo;

use super::peer::{Message, Peer, run_until_stalled};

type Messages = RefCell<Vec<Message>>;

/// Returns the complete messages of an input.
pub(super) fn parse(input: &Bytes) -> Vec<Message> {
    let peer = Peer::new(input, usize::MAX);
    let messages = Messages::default();
    if peer.is_server() {
        run_until_stalled(get(peer, &messages));
    } else {
        let service = service_fn(|request| respond(request, &messages));
        run_until_stalled(server::conn::http1::Builder::new().serve_connection(TokioIo::new(peer), service));
    }
    messages.take()
}

async fn respond(request: Request<Incoming>, messages: &Messages) -> Result<Response<Empty<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    record(head.method.as_str(), body, messages).await;
    // A status of success would turn a CONNECT into a tunnel.
    Ok(Response::builder().status(StatusCode::NOT_FOUND).body(Empty::new()).unwrap())
}

async fn get(server: Peer, messages: &Messages) {
    let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(server)).await.unwrap();
    let call = async {
        let Ok(response) = sender.send_request(Request::new(Empty::<Bytes>::new())).await else { return };
        let (head, body) = response.into_parts();
        record(head.status.as_str(), body, messages).await;
    };
    let _ = tokio::join!(connection, call);
}

/// Reads a body, and keeps the message if the body is complete.
async fn record(start: &str, body: Incoming, messages: &Messages) {
    if let Ok(body) = body.collect().await {
        messages.borrow_mut().push(Message { start: start.into(), body: body.to_bytes() });
    }
}
