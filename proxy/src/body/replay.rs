//! Keeps the beginning of a request body, so that a request can be sent again: whatever its method if no upstream has
//! processed it, and otherwise if the method or the route allows it.

mod kept;
mod read_ahead;
#[cfg(test)]
mod tests;

use std::{
    cell::RefCell,
    ops::Range,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use isthmus_http::{
    Body, BodyError,
    body::{Frame, Length, Polled, Stream},
    memory,
};

use self::kept::Kept;
use super::budget::{Budget, Holder, Share};
use crate::clock::now;

/// Bytes that are kept of a body, as in Envoy. A request is not sent again once more of its body has been sent.
const MAX_KEPT: usize = 1 << 20;
/// Bytes that are kept of a body whatever other requests keep, unless the memory of its pod is spent. A longer body needs
/// a share of the budget.
pub(crate) const ALWAYS_KEPT: usize = 64 << 10;
/// The most that is kept of all longer bodies on a worker.
const MAX_KEPT_ON_WORKER: usize = 32 << 20;
/// How long a retry that has been decided keeps its body from newer requests. An upstream may never read it.
const RESERVATION: Duration = Duration::from_secs(30);

thread_local! {
    static BUDGET: Budget = const { Budget::new(MAX_KEPT_ON_WORKER) };
}

/// The body of a request over its attempts.
pub(crate) struct ReplayableBody(Rc<RefCell<State>>);

struct State {
    source: Body,
    /// The bytes that were read from the source.
    bytes: usize,
    /// True if the source was read before the first attempt.
    is_read_ahead: bool,
    /// What was read so far. `None`: it was too long, newer requests needed its memory, or it is not needed any more.
    kept: Option<Kept>,
    max_kept: usize,
    share: Option<Share>,
    /// The kept frames that the current attempt has yet to send.
    unsent: Range<usize>,
    /// The number of the current attempt. The others get no more of the body.
    current: u32,
    /// True while the current attempt has its body.
    is_read: bool,
    /// The task of the current attempt, if it waits.
    reader: Option<Waker>,
    next: Next,
    /// Until when a retry may count on the kept frames, by [`now`].
    reserved_until: Duration,
}

/// Whether another attempt follows the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Undecided,
    Retry,
    None,
}

impl ReplayableBody {
    pub(crate) fn new(source: Body) -> Self {
        Self(Rc::new(RefCell::new(State {
            source,
            bytes: 0,
            is_read_ahead: false,
            kept: Some(Kept::default()),
            max_kept: MAX_KEPT,
            share: None,
            unsent: 0..0,
            current: 0,
            is_read: false,
            reader: None,
            next: Next::Undecided,
            reserved_until: Duration::ZERO,
        })))
    }

    /// Keeps only as much as needs no share of the budget.
    pub(crate) fn stay_out_of_budget(&self) {
        self.0.borrow_mut().max_kept = ALWAYS_KEPT;
    }

    /// Returns true if there is no body.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Returns true if an upstream does not have to wait for a long upload: the body is short and, unless its length is stated, has been read.
    pub(crate) fn is_short(&self) -> bool {
        let state = self.0.borrow();
        match state.source.length() {
            Length::Exact(length) => length <= ALWAYS_KEPT as u64,
            Length::Unknown => state.source.is_ended() && state.bytes <= ALWAYS_KEPT,
        }
    }

    /// Returns true if the next attempt will get the whole body. The current attempt then waits, until
    /// [`Self::attempt`] ends it or [`Self::stop_buffering`] lets it go on.
    pub(crate) fn reserve(&self) -> bool {
        let mut state = self.0.borrow_mut();
        if state.kept.is_some() {
            state.next = Next::Retry;
            state.reserved_until = now() + RESERVATION;
        }
        state.kept.is_some()
    }

    /// Returns the body for the next attempt. It ends for the attempt before.
    pub(crate) fn attempt(&self) -> Body {
        let mut state = self.0.borrow_mut();
        if state.is_empty() {
            return Body::empty();
        }
        state.current += 1;
        state.is_read = true;
        state.next = Next::Undecided;
        // If the reservation has run out and the frames are gone, the attempt fails at the first one.
        state.unsent = 0..state.kept.as_mut().map_or(usize::MAX, Kept::seal);
        state.wake_reader();
        Body::from_stream(state.source.length(), Box::new(Attempt { state: Rc::clone(&self.0), number: state.current }))
    }

    /// Keeps nothing more, because the request will not be sent again.
    pub(crate) fn stop_buffering(&self) {
        let mut state = self.0.borrow_mut();
        if std::mem::replace(&mut state.next, Next::None) == Next::Retry {
            state.wake_reader();
        }
        if state.bytes > 0 && state.unsent.is_empty() {
            state.forget();
        }
    }
}

impl Drop for ReplayableBody {
    fn drop(&mut self) {
        // Only attempts have other references.
        if Rc::strong_count(&self.0) > 1 {
            self.stop_buffering();
            self.0.borrow_mut().release_if_unused();
        }
    }
}

impl State {
    fn is_empty(&self) -> bool {
        // A body that turns out to be empty keeps its framing, and may have trailers.
        self.bytes == 0 && !self.is_read_ahead && self.source.is_ended()
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn forget(&mut self) {
        self.kept = None;
        self.share = None;
    }

    /// Drops the body once nothing will read it. An earlier attempt may be stuck at an upstream that does not read, and
    /// an HTTP/1.1 client's connection serves no further request while the body is held.
    fn release_if_unused(&mut self) {
        if self.next == Next::None && !self.is_read {
            self.forget();
            self.source = Body::empty();
        }
    }

    /// Keeps a frame of the source, or else forgets the frames before it too. `this` is where the state lives.
    fn keep(&mut self, frame: &Frame, this: &Rc<RefCell<Self>>) {
        if let Frame::Data(data) = frame {
            self.bytes = self.bytes.saturating_add(data.len());
        }
        let Some(kept) = &mut self.kept else { return };
        let new_share = || Share::new(&BUDGET, Rc::<RefCell<Self>>::downgrade(this));
        let fits = if self.bytes <= ALWAYS_KEPT {
            self.bytes <= memory::FLOOR || !memory::is_spent()
        } else {
            self.bytes <= self.max_kept && self.share.get_or_insert_with(new_share).grow_to(self.bytes)
        };
        if fits { kept.push(frame) } else { self.forget() }
    }
}

impl Holder for RefCell<State> {
    fn give_up(&self) {
        let Ok(mut state) = self.try_borrow_mut() else { return };
        let is_needed = state.next == Next::Retry || !state.unsent.is_empty();
        if !is_needed || state.reserved_until <= now() {
            state.forget();
        }
    }
}

struct Attempt {
    state: Rc<RefCell<State>>,
    number: u32,
}

impl Stream for Attempt {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut state = self.state.borrow_mut();
        if self.number != state.current {
            return Poll::Ready(Some(Err(BodyError::new("the request is sent elsewhere"))));
        }
        if let Some(position) = state.unsent.next() {
            let frame = state.kept.as_ref().and_then(|kept| kept.frame(position));
            let gone = || BodyError::new("the body of the request was dropped while its retry stalled");
            return Poll::Ready(Some(frame.ok_or_else(gone)));
        }
        let polled = match state.next {
            // An upload goes on after an early response. It must not outgrow what can be kept for the retry.
            Next::Retry => Poll::Pending,
            Next::Undecided => state.source.poll_frame(context),
            Next::None => {
                state.forget();
                state.source.poll_frame(context)
            }
        };
        match &polled {
            Poll::Ready(Some(Ok(frame))) => state.keep(frame, &self.state),
            // The source will wake the next attempt instead, and this one has to learn of its end.
            Poll::Pending => state.reader = Some(context.waker().clone()),
            Poll::Ready(_) => {}
        }
        polled
    }

    fn is_ended(&self) -> bool {
        let state = self.state.borrow();
        self.number == state.current && state.unsent.is_empty() && state.source.is_ended()
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut state = self.state.borrow_mut();
        if self.number == state.current {
            state.is_read = false;
            state.release_if_unused();
        }
    }
}
