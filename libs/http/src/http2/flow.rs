//! Flow control of a connection, so that no stream depends on another one being read.
//!
//! The window of the connection is larger than all that its streams can hold, so only the windows of the streams stop a
//! sender. Those are large, for long round trips. While the thread holds much unread data, they shrink on the connections
//! that hold it (RFC 9113, 6.9.2), and a further stalled stream costs little.
//!
//! On a connection that has a budget, [`Windows`] chooses the window instead, and other pods of the thread do not count.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::Context,
};

use h2::RecvStream;

use super::{
    inbox::{self, Inbox, Inboxes, MAX_UNREAD},
    meter::Readings,
    windows::{Load, Windows},
};
use crate::{
    batching::{PIECE_SIZE, yield_turn},
    memory,
};

/// The window of a connection. Unread data never fills half of it, so a proxy that sends always has credit.
pub(super) const CONNECTION_WINDOW: u32 = 1 << 30;
/// Memory for small frames until they are collected, at 256 bytes each. A batch has at most 26,000.
pub(super) const DATA_FRAME_BUDGET: usize = 32 << 20;
/// Bytes of a stream that may wait for a peer that has given credit but does not read its socket.
pub(super) const SEND_BUFFER: usize = PIECE_SIZE;
/// The window of a stream on a connection that holds unread data while memory is short.
const SMALL_WINDOW: u32 = 64 << 10;
/// Unread bytes of a thread from which memory counts as short.
const THREAD_THRESHOLD: usize = 32 << 20;
/// Unread bytes of a connection from which it counts as one that holds them.
const CONNECTION_THRESHOLD: usize = 512 << 10;
/// Bytes that may wait in `h2` before they count against a budget. To collect them takes a look at each stream, so a
/// connection with many streams has more.
const UNCOUNTED: usize = 32 << 10;
const UNCOUNTED_PER_STREAM: usize = 1 << 10;

/// The streams of one connection.
pub(super) struct Flow {
    pub(super) readings: Rc<Readings>,
    inboxes: RefCell<Inboxes>,
    unread: Rc<Cell<usize>>,
    /// The usual window of a stream.
    large_window: u32,
    is_shrunk: Cell<bool>,
}

impl Flow {
    pub(super) fn new(large_window: u32) -> Rc<Self> {
        Rc::new(Self {
            readings: Rc::default(),
            inboxes: RefCell::default(),
            unread: Rc::default(),
            large_window,
            is_shrunk: Cell::new(false),
        })
    }

    /// Adds a stream of the connection.
    pub(super) fn add(&self, mut stream: RecvStream) -> Rc<RefCell<Inbox>> {
        // Data that came with the head was not found by a collection, and no further data may follow.
        let must_count = memory::current_id().is_some() && stream.flow_control().used_capacity() >= memory::FLOOR;
        let inbox = Rc::new(RefCell::new(Inbox::new(stream, Rc::clone(&self.unread))));
        self.inboxes.borrow_mut().add(&inbox);
        if must_count {
            Inbox::collect(&inbox);
        }
        inbox
    }

    /// Accounts for what has arrived, and changes the window of the streams by `set_window` if it should change. Call it
    /// after each poll of the connection. Returns true if the transport must take the next write, for the sake of settings.
    pub(super) fn update(
        &self,
        context: &mut Context<'_>,
        windows: Option<&mut Windows>,
        set_window: impl FnOnce(u32) -> Result<(), h2::Error>,
    ) -> bool {
        let Some(windows) = windows else {
            self.update_by_thread(context, set_window);
            return false;
        };
        // Each inbox has a reference.
        let streams = Rc::strong_count(&self.unread) - 1;
        let has_data = self.readings.take_arrivals(UNCOUNTED.max(streams * UNCOUNTED_PER_STREAM));
        if has_data {
            self.collect();
        }
        if self.take_acknowledgement() {
            windows.acknowledge();
        }
        let load = Load { streams, unread: self.unread.get(), has_data };
        if !windows.is_overrun(load) && self.readings.take_batch() {
            yield_turn(context);
        }
        let has_changed = windows.update(context, load, set_window);
        let has_settings = self.readings.take_settings() || has_changed;
        if has_settings {
            context.waker().wake_by_ref();
        }
        has_settings
    }

    fn collect(&self) {
        self.inboxes.borrow_mut().open().for_each(|inbox| Inbox::collect(&inbox));
    }

    /// Returns true if new settings of this side have come into force.
    fn take_acknowledgement(&self) -> bool {
        let is_acknowledged = self.readings.take_acknowledgement();
        if is_acknowledged {
            // `h2` announces released bytes only once they are a good part of the window. After the window has shrunk, a
            // stream whose reader has taken everything would wait for them forever.
            self.inboxes.borrow_mut().open().for_each(|inbox| inbox.borrow_mut().release(0));
        }
        is_acknowledged
    }

    fn update_by_thread(&self, context: &mut Context<'_>, set_window: impl FnOnce(u32) -> Result<(), h2::Error>) {
        if self.readings.take_batch() {
            self.collect();
            inbox::shed_above(MAX_UNREAD);
            yield_turn(context);
        }
        self.take_acknowledgement();
        let shrinks = should_be_small(self.is_shrunk.get(), self.unread.get(), inbox::unread_on_thread());
        let window = if shrinks { SMALL_WINDOW } else { self.large_window };
        // `h2` refuses until the peer has acknowledged the last settings. That leads to another poll.
        if shrinks != self.is_shrunk.get() && set_window(window).is_ok() {
            self.is_shrunk.set(shrinks);
            context.waker().wake_by_ref();
        }
    }
}

/// Returns true if the streams of a connection should have the small window. They keep it down to half of the thresholds, so
/// that it does not change with each batch.
fn should_be_small(is_small: bool, unread_on_connection: usize, unread_on_thread: usize) -> bool {
    let divisor = if is_small { 2 } else { 1 };
    unread_on_connection >= CONNECTION_THRESHOLD / divisor && unread_on_thread >= THREAD_THRESHOLD / divisor
}
