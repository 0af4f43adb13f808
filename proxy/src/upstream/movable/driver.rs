//! The task of a movable stream, and what the code that moves the stream may do with it.

use std::{
    cell::{Ref, RefCell},
    future::poll_fn,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use isthmus_http::{Transport, batching::PIECE_SIZE};
use isthmus_wire::movable::{Move, Stream, StreamKey};
use rustls::ConnectionCommon;
use socket2::SockRef;
use tokio::time::{Instant, Sleep};

use super::{account::KeptBytes, state::State};

/// The time between two ticks of a stream that is in use. An idle stream has no timer.
const TICK: Duration = Duration::from_secs(1);

/// Returns the key of the stream below a TLS session. `None`: the handshake is not complete.
pub(crate) fn stream_key<D>(session: &ConnectionCommon<D>) -> Option<StreamKey> {
    StreamKey::derive(|label, output| session.export_keying_material(output, label, None).map(drop)).ok()
}

/// Drives one stream. Dropping it resets the stream.
pub(crate) struct Driver(Rc<RefCell<State>>);

impl Driver {
    pub(super) fn new(state: Rc<RefCell<State>>) -> Self {
        state.borrow().stream.legs().for_each(limit_unsent);
        Self(state)
    }

    /// Drives the stream until it is over, or until `moving` gives up.
    pub(crate) async fn run(&self, mut moving: Pin<&mut impl Future<Output = ()>>) {
        let mut timer = pin!(tokio::time::sleep(TICK));
        poll_fn(|cx| if self.advance(cx, timer.as_mut()) { moving.as_mut().poll(cx) } else { Poll::Ready(()) }).await;
    }

    /// Returns false once the stream is closed.
    fn advance(&self, cx: &mut Context<'_>, mut timer: Pin<&mut Sleep>) -> bool {
        let state = &mut *self.0.borrow_mut();
        state.driver.clone_from(cx.waker());
        loop {
            state.advance(cx);
            if state.needs_tick() && !state.is_ticking {
                timer.as_mut().reset(Instant::now() + TICK);
                state.is_ticking = true;
                state.was_read = false;
            }
            if !state.is_ticking || timer.as_mut().poll(cx).is_pending() {
                return state.is_open();
            }
            state.is_ticking = false;
            state.tick();
        }
    }

    pub(crate) fn stream(&self) -> Ref<'_, Stream<Box<dyn Transport>>> {
        Ref::map(self.0.borrow(), |state| &state.stream)
    }

    /// Returns true if the stream only delivers its last bytes.
    pub(crate) fn is_released(&self) -> bool {
        self.0.borrow().is_released
    }

    /// Returns true if the stream was reset, and the peer may take that for the loss of a leg.
    pub(crate) fn is_reset_buried(&self) -> bool {
        self.0.borrow().is_reset_buried
    }

    /// Returns true if the lost leg had an orderly end. That is how a gateway says that its connection with the other proxy broke.
    pub(crate) fn has_leg_ended(&self) -> bool {
        self.0.borrow().has_leg_ended
    }

    /// Repeats the reset on a new leg.
    pub(crate) fn repeat_reset(leg: Box<dyn Transport>) {
        State::new(leg, KeptBytes::default()).close();
    }

    /// Completes when the stream cannot go on without a new leg. It relies on [`Self::run`] to poll it after each change.
    pub(crate) async fn leg_lost(&self) {
        poll_fn(|_| if self.stream().needs_leg() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Tells the peer that the stream will never move.
    pub(crate) fn pin(&self) {
        self.0.borrow_mut().stream.pin();
    }

    /// Tells the server how long this client waits for a repair.
    pub(crate) fn set_outage_timeout(&self, timeout: Duration) {
        self.0.borrow_mut().stream.set_outage_timeout(timeout);
    }

    /// Asks the peer for a sign of life.
    pub(crate) fn ping(&self) {
        let state = &mut *self.0.borrow_mut();
        state.stream.ping();
        state.driver.wake_by_ref();
    }

    /// Records at a server that the leg with this number is a lane.
    pub(crate) fn mark_lane(&self, number: u64) {
        self.0.borrow_mut().lane = Some(number);
    }

    /// Goes on on a new leg. `received` is what the peer has stated. Returns false if the stream was reset instead.
    pub(crate) fn adopt(&self, leg: Box<dyn Transport>, number: u64, kind: Move, received: u64) -> bool {
        limit_unsent(&leg);
        let state = &mut *self.0.borrow_mut();
        state.has_leg_ended = false;
        if kind == Move::Repair {
            state.stream.legs().for_each(|old| old.reset());
        }
        if let Err(violation) = state.stream.adopt(leg, number, kind, received) {
            state.fail(violation);
        }
        state.driver.wake_by_ref();
        state.is_open()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.borrow_mut().close();
    }
}

/// The kernel would queue megabytes for a slow reader, and the stream would have to keep all of them too.
fn limit_unsent(leg: &impl Transport) {
    if let Some(tcp) = leg.tcp() {
        let _ = SockRef::from(tcp).set_tcp_notsent_lowat(4 * PIECE_SIZE as u32);
    }
}
