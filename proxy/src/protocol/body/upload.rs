//! Follows the body of a request for its timeouts and its latency, which begin when the request is complete.
//!
//! A body is read only as fast as the upstream takes it, so the proxy does not see when the client has sent the last
//! byte. It sees whether it had to wait for the client, and when the upload last made progress.

use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use isthmus_http::{
    Body, Request,
    body::{Frame, Length, Polled, Stream},
};
use isthmus_mesh::request::route_latency::Wait;
use tokio::time::Instant;

/// Bytes that count as sent with the head, if they are there when they are first asked for. Envoy buffers as many while
/// it connects, so the time to connect is part of the timeout of such a request.
const SENT_WITH_HEAD: usize = 1 << 20;

/// The progress of a request body.
pub(crate) struct Upload {
    state: Cell<State>,
    progressed: Cell<Instant>,
    /// What is left of [`SENT_WITH_HEAD`].
    with_head: Cell<usize>,
    /// True if it has ended while the client had more to send.
    is_cut_short: Cell<bool>,
    /// True while a client that expects `100 Continue` has sent nothing, so that it is waiting for the server.
    awaits_continue: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// No upstream asks for more.
    AwaitsUpstream,
    AwaitsClient,
    /// It is complete, or nothing will read the rest.
    Ended,
}

impl Upload {
    /// Follows a body. `None`: it is complete already.
    pub(crate) fn follow(body: &mut Body) -> Option<Rc<Self>> {
        if !body.is_stream() {
            return None;
        }
        let upload = Rc::new(Self {
            state: Cell::new(State::AwaitsUpstream),
            progressed: Cell::new(Instant::now()),
            with_head: Cell::new(SENT_WITH_HEAD),
            is_cut_short: Cell::new(false),
            awaits_continue: Cell::new(false),
        });
        let remaining = if let Length::Exact(length) = body.length() { length } else { u64::MAX };
        let followed = |stream| Box::new(Followed { stream, remaining, upload: Rc::clone(&upload) }) as Box<dyn Stream>;
        *body = std::mem::replace(body, Body::empty()).map_stream(followed);
        Some(upload)
    }

    /// Follows the body of a request whose latency counts.
    pub(crate) fn of_request(request: &mut Request) -> Option<Rc<Self>> {
        let upload = Self::follow(&mut request.body)?;
        upload.awaits_continue.set(request.head.headers.contains("expect"));
        Some(upload)
    }

    /// Returns when it last made progress, which is its end once it has ended.
    pub(super) fn progressed(&self) -> Instant {
        self.progressed.get()
    }

    pub(super) fn awaits_client(&self) -> bool {
        self.state.get() == State::AwaitsClient
    }

    pub(crate) fn awaits_upstream(&self) -> bool {
        self.state.get() == State::AwaitsUpstream
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.get() == State::Ended
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.has_ended() && !self.is_cut_short.get()
    }

    /// Returns how long the caller of a request of this age has waited. Without an upload, that is the whole time.
    pub(crate) fn wait(upload: Option<&Rc<Self>>, age: Duration) -> Wait {
        match upload.filter(|upload| !upload.awaits_continue.get()) {
            None => Wait::AfterRequest(age),
            Some(upload) if upload.awaits_client() || upload.is_cut_short.get() => Wait::WhileSending(age),
            Some(upload) => Wait::AfterRequest(upload.progressed().elapsed().min(age)),
        }
    }

    /// Returns the same for a request that is answered now. An application that answers before the end of the body has not
    /// held it up, even if the proxy has yet to ask for its next part.
    pub(crate) fn wait_until_answer(upload: Option<&Rc<Self>>, age: Duration) -> Wait {
        match upload {
            Some(upload) if !upload.is_complete() && !upload.awaits_continue.get() => Wait::WhileSending(age),
            _ => Self::wait(upload, age),
        }
    }

    /// Tells that the attempt which waited for the client has failed, so the upload waits for the next upstream.
    pub(crate) fn await_retry(&self) {
        if self.awaits_client() {
            self.advance(State::AwaitsUpstream, 0);
        }
    }

    /// Tells that the response has begun. Whatever is read from now on was not sent with the head.
    pub(super) fn begin_response(&self) {
        self.with_head.set(0);
    }

    fn cut_short(&self) {
        if !self.has_ended() {
            self.is_cut_short.set(true);
        }
        self.advance(State::Ended, 0);
    }

    fn advance(&self, next: State, bytes: usize) {
        if self.has_ended() {
            return;
        }
        self.with_head.set(self.with_head.get().saturating_sub(bytes));
        if self.state.replace(next) == State::AwaitsClient || self.with_head.get() == 0 {
            self.progressed.set(Instant::now());
        }
    }
}

struct Followed {
    stream: Box<dyn Stream>,
    /// The bytes to come. HTTP/2 may tell the end only after the last one, when an HTTP/1.1 upstream asks for no more.
    remaining: u64,
    upload: Rc<Upload>,
}

impl Stream for Followed {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        match &polled {
            Poll::Ready(Some(Ok(Frame::Data(data)))) => {
                self.upload.awaits_continue.set(false);
                self.remaining = self.remaining.saturating_sub(data.len() as u64);
                let is_last = self.remaining == 0 || self.stream.is_ended();
                self.upload.advance(if is_last { State::Ended } else { State::AwaitsUpstream }, data.len());
            }
            Poll::Ready(Some(Err(_))) => self.upload.cut_short(),
            Poll::Ready(_) => self.upload.advance(State::Ended, 0),
            Poll::Pending if self.upload.has_ended() => {}
            Poll::Pending => self.upload.state.set(State::AwaitsClient),
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.upload.cut_short();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::body::scripted::{arrived, fed};

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_overtakes_the_body_comes_while_the_caller_is_sending() {
        let age = Duration::from_secs(9);
        let (feed, mut body) = fed();
        let upload = Upload::follow(&mut body).unwrap();
        assert_eq!(Upload::wait_until_answer(Some(&upload), age), Wait::WhileSending(age));
        drop(feed);
        arrived(&mut body).unwrap();
        assert_eq!(Upload::wait_until_answer(Some(&upload), age), Wait::AfterRequest(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_the_server_before_continue_and_after_its_last_byte() {
        let age = Duration::from_secs(9);
        let (feed, mut body) = fed();
        let upload = Upload::follow(&mut body).unwrap();
        upload.awaits_continue.set(true);
        let mut wait = || {
            arrived(&mut body).unwrap();
            Upload::wait(Some(&upload), age)
        };
        assert_eq!(wait(), Wait::AfterRequest(age));
        feed.data(b"part");
        assert_eq!(wait(), Wait::WhileSending(age));
        tokio::time::advance(age).await;
        drop(feed);
        assert_eq!(wait(), Wait::AfterRequest(Duration::ZERO));
    }
}
