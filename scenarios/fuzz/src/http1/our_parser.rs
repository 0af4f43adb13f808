//! Reads an input with the server or the client of `isthmus-http`.

use std::{
    cell::RefCell,
    future::{pending, poll_fn},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use isthmus_http::{
    Body, Exchange, Headers, Method, Refusal, Request, RequestHead, Response, Service, Settings, StatusCode, Target,
    Version, body::Frame, http1::Pool,
};

use super::peer::{Message, Peer, run_until_stalled};

const SETTINGS: Settings =
    Settings { idle_timeout: Duration::from_secs(60), head_timeout: Duration::from_secs(60), max_streams: 1 };

/// Returns the complete messages of an input that arrives in pieces of this size.
pub(super) fn parse(input: &Bytes, piece_size: usize) -> Vec<Message> {
    let peer = Peer::new(input, piece_size);
    let recorder = Recorder::default();
    if peer.is_server() {
        run_until_stalled(get(peer, &recorder));
    } else if !input.starts_with(b"PRI * HTTP/2.0") {
        // With that preface the server would speak HTTP/2, which the crate h2 parses.
        run_until_stalled(isthmus_http::serve(Box::new(peer), recorder.clone(), &SETTINGS, pending()));
    }
    recorder.0.take()
}

async fn get(server: Peer, recorder: &Recorder) {
    let head = RequestHead {
        method: Method::GET,
        target: Target::new(b"/"),
        version: Version::Http11,
        scheme: None,
        headers: Headers::new(),
        is_upgrade: false,
    };
    let pool = Pool::default();
    let connection = pool.connection(Box::new(server), ());
    let Ok(response) = connection.send(&head, &[], Body::empty(), &Exchange::default()).await else { return };
    // What follows a switch of protocols is no message.
    if response.status != StatusCode::SWITCHING_PROTOCOLS {
        recorder.record(response.status.as_str(), response.body).await;
    }
}

#[derive(Clone, Default)]
struct Recorder(Rc<RefCell<Vec<Message>>>);

impl Recorder {
    /// Reads a body, and keeps the message if the body is complete.
    async fn record(&self, start: &str, mut body: Body) {
        let mut content = vec![];
        while let Some(frame) = poll_fn(|context| body.poll_frame(context)).await {
            match frame {
                Ok(Frame::Data(data)) => content.extend(data),
                Ok(Frame::Trailers(_)) => {}
                Err(_) => return,
            }
        }
        self.0.borrow_mut().push(Message { start: start.into(), body: content.into() });
    }
}

impl Service for Recorder {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let recorder = self.clone();
        async move {
            // The body of a request that may switch protocols stays open until the response has decided that.
            if request.head.may_switch() {
                return Response { is_last: true, ..Response::new(StatusCode::NOT_FOUND) };
            }
            recorder.record(request.head.method.as_str(), request.body).await;
            Response::new(StatusCode::NOT_FOUND)
        }
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response::new(refusal.status)
    }
}
