//! Keeps the beginning of a request body, so that a request can be sent again: whatever its method if no upstream has
//! processed it, and otherwise if the method allows it.

use std::{
    cell::RefCell,
    rc::Rc,
    task::{Context, Poll},
};

use isthmus_http::{
    Body, BodyError,
    body::{Frame, Polled, Stream},
};

/// Bytes that are kept of a body. A request with a longer one is sent once.
const MAX_KEPT: usize = 64 * 1024;

/// The body of a request over its attempts.
pub(crate) struct ReplayableBody(Rc<RefCell<State>>);

struct State {
    source: Body,
    /// What was sent so far. `None`: it was too long, or is not needed any more.
    kept: Option<Vec<Frame>>,
    kept_bytes: usize,
    /// True if the attempt that runs is the last one.
    is_last: bool,
    /// The number of the attempt that runs. The others get no more of the body.
    current: u32,
}

impl ReplayableBody {
    pub(crate) fn new(source: Body) -> Self {
        Self(Rc::new(RefCell::new(State { source, kept: Some(vec![]), kept_bytes: 0, is_last: false, current: 0 })))
    }

    /// Returns true if there is no body.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.0.borrow();
        state.source.is_ended() && state.kept_bytes == 0
    }

    /// Returns true if the next attempt would get the whole body.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.borrow().kept.is_some()
    }

    /// Returns the body for the next attempt. It ends for the attempt before.
    pub(crate) fn attempt(&self) -> Body {
        let mut state = self.0.borrow_mut();
        state.current += 1;
        if state.source.is_ended() && state.kept_bytes == 0 {
            return Body::empty();
        }
        Body::from_stream(
            state.source.length(),
            Box::new(Attempt { state: Rc::clone(&self.0), number: state.current, position: 0 }),
        )
    }

    /// Keeps nothing more, because the request will not be sent again.
    pub(crate) fn stop_buffering(&self) {
        self.0.borrow_mut().is_last = true;
    }
}

struct Attempt {
    state: Rc<RefCell<State>>,
    number: u32,
    /// The next frame of those that are kept.
    position: usize,
}

impl Stream for Attempt {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut state = self.state.borrow_mut();
        if self.number != state.current {
            return Poll::Ready(Some(Err(BodyError::new("the request is sent elsewhere"))));
        }
        if let Some(frame) = state.kept.as_ref().and_then(|kept| kept.get(self.position)) {
            self.position += 1;
            return Poll::Ready(Some(Ok(frame.clone())));
        }
        if state.is_last {
            state.kept = None;
        }
        let polled = state.source.poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            state.kept_bytes += if let Frame::Data(data) = frame { data.len() } else { 0 };
            if state.kept_bytes > MAX_KEPT {
                state.kept = None;
            } else if let Some(kept) = &mut state.kept {
                kept.push(frame.clone());
                self.position = kept.len();
            }
        }
        polled
    }

    fn is_ended(&self) -> bool {
        let state = self.state.borrow();
        state.source.is_ended() && state.kept.as_ref().is_none_or(|kept| self.position >= kept.len())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use isthmus_http::body::Length;

    use super::*;

    /// A body of frames of 1,000 bytes.
    struct Frames(usize);

    impl Stream for Frames {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            if self.0 == 0 {
                return Poll::Ready(None);
            }
            self.0 -= 1;
            Poll::Ready(Some(Ok(Frame::Data(vec![self.0 as u8; 1000].into()))))
        }
    }

    fn read(body: &mut Body, frames: usize) -> Vec<u8> {
        let mut all = vec![];
        for _ in 0..frames {
            match body.poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(Frame::Data(data)))) => all.extend_from_slice(&data),
                _ => break,
            }
        }
        all
    }

    #[test]
    fn a_short_body_can_be_sent_again_after_a_part_of_it_was_sent() {
        let body = ReplayableBody::new(Body::from_stream(Length::Unknown, Box::new(Frames(3))));
        assert_eq!(read(&mut body.attempt(), 2).len(), 2000);
        assert!(body.is_whole() && !body.is_empty());
        let all = read(&mut body.attempt(), 9);
        assert_eq!((all.len(), all[0], all[2999]), (3000, 2, 0));
        let body = ReplayableBody::new(Body::from_stream(Length::Unknown, Box::new(Frames(100))));
        assert_eq!(read(&mut body.attempt(), 100).len(), 100_000);
        assert!(!body.is_whole(), "it was too long to keep");
        let body = ReplayableBody::new(Body::from_stream(Length::Unknown, Box::new(Frames(3))));
        read(&mut body.attempt(), 2);
        let mut last = body.attempt();
        body.stop_buffering();
        assert_eq!(read(&mut last, 9).len(), 3000);
    }
}
