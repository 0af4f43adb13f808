//! The timeouts of a request. As in Envoy, they begin when the request is complete, so the upload does not count.
//!
//! Unlike in Envoy, an upstream that takes no more of the upload for as long as the timeout has missed it too. Otherwise
//! a request whose body is larger than the buffers on its way would wait for such an upstream for ever.

use std::{
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use isthmus_http::{
    Body, BodyError,
    body::{Polled, Stream},
};
use tokio::time::{Instant, Sleep};

use super::upload::Upload;
use crate::clock::Expiry;

/// The least time after which a suspended timer looks at its upload again, so that a short timeout keeps no CPU busy.
const MIN_RECHECK: Duration = Duration::from_millis(50);

/// A timeout that begins anew whenever the upload makes progress.
pub(crate) struct Timer {
    timeout: Duration,
    /// It is set anew only when it expires, and not with each frame.
    sleep: Pin<Box<Sleep>>,
    /// `None`: the request was complete from the start.
    upload: Option<Rc<Upload>>,
    is_suspended: fn(&Upload) -> bool,
}

impl Timer {
    /// Starts a timeout that does not run while the proxy waits for the client.
    pub(crate) fn new(timeout: Duration, upload: Option<Rc<Upload>>) -> Self {
        Self { timeout, sleep: Box::pin(tokio::time::sleep(timeout)), upload, is_suspended: Upload::awaits_client }
    }

    /// Starts a timeout that a silent client misses too.
    pub(crate) fn idle(timeout: Duration, upload: Option<Rc<Upload>>) -> Self {
        Self { is_suspended: |_| false, ..Self::new(timeout, upload) }
    }

    /// Runs `work`. `None`: the timeout expired first.
    pub(crate) async fn limit<F: Future>(&mut self, mut work: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.poll_expired(context).map(|()| None),
        })
        .await
    }

    /// Returns a response body that fails, and sets `expiry`, unless it is complete in time. An upstream that has begun
    /// to respond may read at its own pace, as in a gRPC stream, so the timeout now waits for the end of the upload.
    pub(crate) fn limit_response(self, body: Body, expiry: Expiry) -> Body {
        if let Some(upload) = &self.upload {
            upload.begin_response();
        }
        let timer = Self { is_suspended: |upload| !upload.has_ended(), ..self };
        body.map_stream(|stream| Box::new(Limited { stream, timer, expiry }))
    }

    pub(crate) fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.sleep.as_mut().poll(context));
            let end = match &self.upload {
                None => return Poll::Ready(()),
                Some(upload) if (self.is_suspended)(upload) => Instant::now() + self.timeout.max(MIN_RECHECK),
                Some(upload) => upload.progressed() + self.timeout,
            };
            if end <= self.sleep.deadline() {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(end);
        }
    }
}

struct Limited {
    stream: Box<dyn Stream>,
    timer: Timer,
    expiry: Expiry,
}

impl Stream for Limited {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        if !self.stream.is_ended() && self.timer.poll_expired(context).is_ready() {
            self.expiry.set();
            return Poll::Ready(Some(Err(BodyError::new("the timeout of the route has expired"))));
        }
        self.stream.poll_frame(context)
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use tokio::time::sleep;

    use super::*;
    use crate::protocol::body::scripted::{Feed, fed, in_frames};

    const TIMEOUT: Duration = Duration::from_secs(3);

    /// Sends three frames with a pause of 10 s before each, and ends the body.
    async fn send_slowly(feed: Feed) {
        for _ in 0..3 {
            sleep(Duration::from_secs(10)).await;
            feed.data(b"part");
        }
    }

    /// Reads up to this many frames, each after a pause in seconds.
    async fn read(body: &mut Body, frames: usize, pause: u64) {
        for _ in 0..frames {
            sleep(Duration::from_secs(pause)).await;
            if poll_fn(|context| body.poll_frame(context)).await.is_none() {
                return;
            }
        }
    }

    /// Returns the seconds until the timer expires, if no response follows the work.
    async fn seconds_until_expiry(mut timer: Timer, work: impl Future) -> u64 {
        let began = Instant::now();
        assert!(timer.limit(pin!(async { tokio::join!(work, pending::<()>()) })).await.is_none());
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_begins_when_a_slow_client_has_sent_its_request() {
        let (feed, mut body) = fed();
        let timer = Timer::new(TIMEOUT, Upload::follow(&mut body));
        assert_eq!(
            seconds_until_expiry(timer, async { tokio::join!(send_slowly(feed), read(&mut body, 9, 0)) }).await,
            33
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_timeout_does_not_wait_for_a_silent_client() {
        let (_feed, mut body) = fed();
        let timer = Timer::idle(TIMEOUT, Upload::follow(&mut body));
        assert_eq!(seconds_until_expiry(timer, read(&mut body, 9, 0)).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_to_connect_counts_for_a_request_that_came_at_once() {
        let mut body = in_frames(b"order", 5);
        let timer = Timer::new(TIMEOUT, Upload::follow(&mut body));
        assert_eq!(seconds_until_expiry(timer, read(&mut body, 2, 1)).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn an_upstream_may_read_slowly_but_not_stop() {
        let mut body = in_frames(&vec![0; 8 << 20], 1 << 20);
        let timer = Timer::new(TIMEOUT, Upload::follow(&mut body));
        assert_eq!(seconds_until_expiry(timer, read(&mut body, 5, 2)).await, 13);
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_runs_again_while_a_retry_looks_for_an_upstream() {
        let (_feed, mut body) = fed();
        let upload = Upload::follow(&mut body).unwrap();
        let timer = Timer::new(TIMEOUT, Some(Rc::clone(&upload)));
        let failing_attempt = async {
            let _ = tokio::time::timeout(Duration::from_secs(10), read(&mut body, 1, 0)).await;
            upload.await_retry();
        };
        assert_eq!(seconds_until_expiry(timer, failing_attempt).await, 13);
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_does_not_end_fails_once_the_request_has_ended() {
        let began = Instant::now();
        let mut request = in_frames(b"ab", 1);
        let timer = Timer::new(TIMEOUT, Upload::follow(&mut request));
        let (_feed, response) = fed();
        let expiry = Expiry::default();
        let mut response = timer.limit_response(response, expiry.clone());
        let (end, ()) = tokio::join!(poll_fn(|context| response.poll_frame(context)), read(&mut request, 9, 10));
        assert!(matches!(end, Some(Err(_))) && expiry.is_set());
        assert_eq!(began.elapsed().as_secs(), 33);
    }
}
