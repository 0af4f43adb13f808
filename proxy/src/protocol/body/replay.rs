//! Keeps the beginning of a request body, so that a request can be sent again: whatever its method if no upstream has
//! processed it, and otherwise if the method or the route allows it.
//!
//! The body of an offer must not be lost before the endpoint has decided. When no more of it can be kept, it waits for the
//! endpoint's receipt, which is sent once more than [`ALWAYS_KEPT`] bytes have been read there.

mod kept;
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
    Body, BodyError, Exchange,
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

/// Returns true if a body is long, or does not state its length.
pub(crate) fn may_be_long(body: &Body) -> bool {
    !matches!(body.length(), Length::Exact(length) if length <= ALWAYS_KEPT as u64)
}

/// The body of a request over its attempts.
pub(crate) struct ReplayableBody(Rc<RefCell<State>>);

struct State {
    source: Body,
    /// The bytes that were read from the source.
    bytes: usize,
    /// What was read so far. `None`: it was too long, newer requests needed its memory, or it is not needed any more.
    kept: Option<Kept>,
    /// True if the last kept frame is one too many. It is only kept until the endpoint of an offer has decided.
    is_overdrawn: bool,
    /// Where the receipt arrives, while the current attempt is an offer that may still be declined.
    offer: Option<Exchange>,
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
            is_overdrawn: false,
            offer: None,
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

    /// Returns true if its pod has the memory to keep as much of it as an offer needs.
    pub(crate) fn can_be_offered(&self) -> bool {
        let length = self.0.borrow().source.length();
        matches!(length, Length::Exact(length) if length <= memory::FLOOR as u64) || !memory::is_spent()
    }

    /// Returns true if the next attempt will get the whole body. The current attempt then waits, until
    /// [`Self::attempt`] ends it or [`Self::stop_buffering`] lets it go on.
    pub(crate) fn reserve(&self) -> bool {
        let mut state = self.0.borrow_mut();
        state.settle_offer();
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
        state.offer = None;
        state.next = Next::Undecided;
        // If the reservation has run out and the frames are gone, the attempt fails at the first one.
        state.unsent = 0..state.kept.as_mut().map_or(usize::MAX, Kept::seal);
        state.wake_reader();
        Body::from_stream(state.source.length(), Box::new(Attempt { state: Rc::clone(&self.0), number: state.current }))
    }

    /// Returns the body for an attempt that its endpoint may decline.
    pub(crate) fn offer(&self, exchange: &Exchange) -> Body {
        let body = self.attempt();
        if may_be_long(&body) {
            exchange.forget_receipt();
            self.0.borrow_mut().offer = Some(exchange.clone());
        }
        body
    }

    /// Keeps nothing more, because the request will not be sent again.
    pub(crate) fn stop_buffering(&self) {
        let mut state = self.0.borrow_mut();
        if std::mem::replace(&mut state.next, Next::None) == Next::Retry || state.is_overdrawn {
            state.wake_reader();
        }
        state.offer = None;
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
        // A body without bytes may have had trailers.
        self.bytes == 0 && self.source.is_ended() && self.kept.as_ref().is_none_or(Kept::is_empty)
    }

    /// Returns the next frame of the source, unless an offer has to wait for its receipt first.
    fn poll_source(&mut self, context: &mut Context<'_>) -> Polled {
        self.settle_offer();
        if let Some(exchange) = self.offer.as_ref().filter(|_| self.is_overdrawn) {
            exchange.wake_on_receipt(context);
            return Poll::Pending;
        }
        self.source.poll_frame(context)
    }

    /// Returns to the usual limits once no decline can come.
    fn settle_offer(&mut self) {
        self.offer.take_if(|exchange| exchange.has_receipt());
        if self.is_overdrawn && self.offer.is_none() && self.unsent.is_empty() {
            self.forget();
            self.wake_reader();
        }
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn forget(&mut self) {
        self.kept = None;
        self.share = None;
        self.is_overdrawn = false;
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
        if self.offer.is_some() && self.bytes > ALWAYS_KEPT {
            self.reserved_until = now() + RESERVATION;
        }
        let Some(kept) = &mut self.kept else { return };
        let new_share = || Share::new(&BUDGET, Rc::<RefCell<Self>>::downgrade(this));
        let fits = if self.bytes <= ALWAYS_KEPT {
            self.bytes <= memory::FLOOR || !memory::is_spent()
        } else {
            self.bytes <= self.max_kept && self.share.get_or_insert_with(new_share).grow_to(self.bytes)
        };
        // No receipt would come for a shorter part, so it cannot wait for one.
        self.is_overdrawn = !fits && self.offer.is_some() && self.bytes > ALWAYS_KEPT;
        if fits || self.is_overdrawn { kept.push(frame) } else { self.forget() }
    }
}

impl Holder for RefCell<State> {
    fn give_up(&self) {
        let Ok(mut state) = self.try_borrow_mut() else { return };
        let is_needed = state.next == Next::Retry || !state.unsent.is_empty() || state.offer.is_some();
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
            Next::Undecided => state.poll_source(context),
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
