//! Copies a request body for a mirror while it passes. The original never waits for the copy: a copy that falls too far
//! behind fails.

use std::{
    cell::RefCell,
    collections::VecDeque,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker, ready},
};

use isthmus_http::{
    Body, BodyError,
    body::{Frame, Polled, Stream},
    memory,
};

use super::budget::{Budget, Holder, Share};

/// Bytes that may wait for one mirror, whatever waits for others. More need a share of the budget.
const ALWAYS_BEHIND: usize = 1 << 20;
/// The most that waits beyond that for all mirrors of a worker. A fast client sends several MiB while the connection to
/// a mirror is opened, or while the mirror waits for a CPU.
const MAX_BEHIND_ON_WORKER: usize = 32 << 20;
/// What a waiting frame counts besides its bytes.
const FRAME_COST: usize = 128;

thread_local! {
    static BUDGET: Budget = const { Budget::new(MAX_BEHIND_ON_WORKER) };
}

/// Returns a copy of a body, which gets each frame when the body is read.
pub(crate) fn tee(body: &mut Body) -> Body {
    if body.is_ended() {
        return Body::empty();
    }
    let length = body.length();
    let source = std::mem::replace(body, Body::empty());
    let backlog = Rc::default();
    *body = Body::from_stream(length, Box::new(Original { source, backlog: Rc::downgrade(&backlog) }));
    Body::from_stream(length, Box::new(Copied(backlog)))
}

/// The frames that the original has sent and the copy has not.
#[derive(Default)]
struct Backlog {
    frames: VecDeque<Frame>,
    cost: usize,
    share: Option<Share>,
    /// `None`: more frames follow.
    end: Option<End>,
    reader: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Complete,
    Failed,
}

fn cost_of(frame: &Frame) -> usize {
    FRAME_COST + if let Frame::Data(data) = frame { data.len() } else { 0 }
}

impl Backlog {
    /// `this` is where the backlog lives.
    fn push(&mut self, frame: &Frame, this: &Rc<RefCell<Self>>) {
        self.cost += cost_of(frame);
        self.frames.push_back(frame.clone());
        self.charge(this);
        // What waits for mirrors must not spend the memory of a pod, which would slow the originals.
        if self.share.is_none() && self.cost > memory::FLOOR && memory::is_tight() {
            self.fail();
        }
        self.wake_reader();
    }

    fn pop(&mut self, this: &Rc<RefCell<Self>>) -> Option<Frame> {
        let frame = self.frames.pop_front()?;
        self.cost -= cost_of(&frame);
        // The new share is the newest one, so the copies that were not read for the longest time fail first.
        self.share = None;
        self.charge(this);
        Some(frame)
    }

    fn charge(&mut self, this: &Rc<RefCell<Self>>) {
        let excess = self.cost.saturating_sub(ALWAYS_BEHIND);
        let new_share = || Share::new(&BUDGET, Rc::<RefCell<Self>>::downgrade(this));
        if excess > 0 && !self.share.get_or_insert_with(new_share).grow_to(excess) {
            self.fail();
        }
    }

    fn complete(&mut self) {
        self.end.get_or_insert(End::Complete);
        self.wake_reader();
    }

    fn fail(&mut self) {
        self.wake_reader();
        *self = Self { end: Some(End::Failed), ..Self::default() };
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl Holder for RefCell<Backlog> {
    fn give_up(&self) {
        if let Ok(mut backlog) = self.try_borrow_mut() {
            backlog.fail();
        }
    }
}

struct Original {
    source: Body,
    backlog: Weak<RefCell<Backlog>>,
}

impl Original {
    /// Returns the backlog while the copy takes more.
    fn open_backlog(&self) -> Option<Rc<RefCell<Backlog>>> {
        self.backlog.upgrade().filter(|backlog| backlog.borrow().end.is_none())
    }
}

impl Stream for Original {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let next = ready!(self.source.poll_frame(context));
        if let Some(shared) = self.open_backlog() {
            let mut backlog = shared.borrow_mut();
            match &next {
                Some(Ok(frame)) => {
                    backlog.push(frame, &shared);
                    if matches!(frame, Frame::Trailers(_)) || self.source.is_ended() {
                        backlog.complete();
                    }
                }
                Some(Err(_)) => backlog.fail(),
                None => backlog.complete(),
            }
        }
        Poll::Ready(next)
    }

    fn is_ended(&self) -> bool {
        self.source.is_ended()
    }
}

impl Drop for Original {
    fn drop(&mut self) {
        let Some(backlog) = self.open_backlog() else { return };
        let mut backlog = backlog.borrow_mut();
        // HTTP/2 may learn of the end after the last frame. Otherwise the copy still gets the frames that wait, which are
        // all that a mirror needs if the head has told the length.
        backlog.end = Some(if self.source.is_ended() { End::Complete } else { End::Failed });
        backlog.wake_reader();
    }
}

struct Copied(Rc<RefCell<Backlog>>);

impl Stream for Copied {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut backlog = self.0.borrow_mut();
        if let Some(frame) = backlog.pop(&self.0) {
            return Poll::Ready(Some(Ok(frame)));
        }
        match backlog.end {
            Some(End::Complete) => Poll::Ready(None),
            Some(End::Failed) => Poll::Ready(Some(Err(BodyError::new("the mirror did not get all of the request")))),
            None => {
                backlog.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_ended(&self) -> bool {
        let backlog = self.0.borrow();
        backlog.frames.is_empty() && backlog.end == Some(End::Complete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::body::scripted::{arrived, fed, in_frames, pattern};

    /// Returns the unread copy of an upload that has passed whole.
    fn copy_of_upload(length: usize) -> Body {
        let mut body = in_frames(&pattern(length), 1 << 17);
        let copy = tee(&mut body);
        assert_eq!(arrived(&mut body).unwrap().len(), length);
        copy
    }

    #[test]
    fn a_mirror_that_begins_late_gets_a_large_upload() {
        let mut copy = copy_of_upload(8_000_000);
        assert!(arrived(&mut copy).unwrap() == pattern(8_000_000) && copy.is_ended());
        assert_eq!(BUDGET.with(Budget::used), 0);
    }

    #[test]
    fn a_mirror_that_keeps_up_gets_any_length_and_one_that_does_not_fails_alone() {
        let (feed, mut body) = fed();
        let mut fast = tee(&mut body);
        let mut stuck = tee(&mut body);
        let piece = pattern(4 << 20);
        for _ in 0..10 {
            feed.data(&piece);
            assert_eq!([&mut body, &mut fast].map(|body| arrived(body).unwrap().len()), [piece.len(); 2]);
        }
        assert_eq!(BUDGET.with(Budget::used), 0);
        assert!(arrived(&mut stuck).is_err());
    }

    #[test]
    fn the_copy_that_was_not_read_for_longest_makes_room() {
        let [mut read, mut stuck] = [(); 2].map(|()| copy_of_upload(14 << 20));
        assert!(read.poll_frame(&mut Context::from_waker(Waker::noop())).is_ready());
        let mut newest = copy_of_upload(14 << 20);
        assert_eq!([&mut read, &mut stuck, &mut newest].map(|copy| arrived(copy).is_ok()), [true, false, true]);
    }

    #[test]
    fn a_pod_that_is_short_of_memory_copies_only_short_uploads() {
        memory::within(&memory::Budget::new(0), || {
            assert_eq!([1_000, 100_000].map(|length| arrived(&mut copy_of_upload(length)).is_ok()), [true, false]);
        });
    }

    #[test]
    fn the_copy_of_an_upload_that_breaks_off_fails() {
        let (feed, mut body) = fed();
        let mut copy = tee(&mut body);
        feed.data(b"begin");
        arrived(&mut body).unwrap();
        drop(body);
        assert!(arrived(&mut copy).is_err());
    }
}
