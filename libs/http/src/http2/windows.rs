//! The window of the streams of a connection that has a [`Budget`].
//!
//! A peer may fill a window at any time, so a large one counts against the budget as if it were full. Streams begin with a
//! small window. A connection has a larger one only while data arrives, and only from the first half of the budget.

use std::{pin::Pin, sync::Arc, task::Context, time::Duration};

use tokio::time::{Sleep, sleep};

use crate::memory::{self, Budget, Charge};

/// The window that needs no reservation. A new connection has about as much before any settings (RFC 9113, 6.9.2).
const SMALL: usize = 64 << 10;
/// The window while the budget is spent: one frame.
const FLOOR: usize = 16 << 10;
/// A window grows at most once in this time, and becomes small after as long without data.
const PERIOD: Duration = Duration::from_secs(1);

/// What a connection receives.
#[derive(Clone, Copy)]
pub(super) struct Load {
    /// The streams with a body.
    pub(super) streams: usize,
    pub(super) unread: usize,
    /// True if a good part of a small window has arrived since this was last true.
    pub(super) has_data: bool,
}

/// Chooses the window. The task that polls the connection owns it, so the reservation ends with the connection.
pub(super) struct Windows {
    budget: Arc<Budget>,
    large: usize,
    /// The window in the last settings.
    window: usize,
    /// The unread bytes when those settings were sent. `None`: the peer has acknowledged them.
    unacknowledged: Option<usize>,
    /// The bytes that the streams may get beyond their small windows.
    reserved: usize,
    charge: Charge,
    /// It runs while the connection is busy.
    period: Option<Pin<Box<Sleep>>>,
    has_data_in_period: bool,
    may_grow: bool,
}

impl Windows {
    /// `large` is the largest window. `None`: there is no current budget.
    pub(super) fn new(large: u32) -> Option<Box<Self>> {
        let budget = memory::current()?;
        Some(Box::new(Self {
            budget,
            large: large as usize,
            window: if memory::is_spent() { FLOOR } else { SMALL },
            unacknowledged: Some(0),
            reserved: 0,
            charge: Charge::new(0),
            period: None,
            has_data_in_period: false,
            may_grow: false,
        }))
    }

    /// Returns the window for the first settings.
    pub(super) fn initial(&self) -> u32 {
        self.window as u32
    }

    pub(super) fn acknowledge(&mut self) {
        self.unacknowledged = None;
    }

    /// Returns true if the connection must not be read for now. A peer that does not acknowledge settings keeps its large
    /// window, and gets it again with each new stream, so nothing else limits what it sends.
    pub(super) fn is_overrun(&self, load: Load) -> bool {
        let Some(unread_before) = self.unacknowledged.filter(|_| self.reserved > 0) else { return false };
        // Data that was on its way may exceed the reservation too, and must not stop a connection. So there is a margin.
        load.unread > unread_before + self.reserved + load.streams * SMALL
            && self.budget.used() / 2 >= self.budget.limit()
    }

    /// Changes the window by `set_window` if it should change, and returns true if it has.
    pub(super) fn update(
        &mut self,
        context: &mut Context<'_>,
        load: Load,
        set_window: impl FnOnce(u32) -> Result<(), h2::Error>,
    ) -> bool {
        // A connection that is not read counts as busy, because only the timer of the period polls it again.
        self.has_data_in_period |= load.has_data || self.is_overrun(load);
        self.poll_period(context);
        if self.unacknowledged.is_some() {
            return false;
        }
        let streams = load.streams.max(1);
        let wanted = self.choose(streams);
        self.may_grow = false;
        let before = self.window;
        if wanted != before && set_window(wanted as u32).is_ok() {
            self.window = wanted;
            self.unacknowledged = Some(load.unread);
        }
        if self.window >= before {
            self.reserved = streams * self.window.saturating_sub(SMALL);
            self.charge.set(self.reserved);
        } else if self.period.is_some() {
            // The reservation stays until the peer has acknowledged the smaller window.
            self.budget.count_throttled();
        }
        self.window != before
    }

    /// Begins a period with the first data, and after each period that had data.
    fn poll_period(&mut self, context: &mut Context<'_>) {
        let is_due = match &mut self.period {
            Some(period) => period.as_mut().poll(context).is_ready(),
            None => self.has_data_in_period,
        };
        if is_due {
            self.may_grow = std::mem::take(&mut self.has_data_in_period);
            self.period = self.may_grow.then(|| Box::pin(sleep(PERIOD)));
            // The next poll starts the timer.
            context.waker().wake_by_ref();
        }
    }

    fn choose(&self, streams: usize) -> usize {
        let used = self.budget.used();
        let limit = self.budget.limit();
        // The floor lasts a while longer, so that the window does not change with each frame.
        if used >= limit || (self.window == FLOOR && used >= limit - limit / 4) {
            return FLOOR;
        }
        if self.period.is_none() {
            return SMALL;
        }
        // A connection takes a quarter of what the others leave, and keeps it up to a half. So later ones find room too.
        let share = (limit / 2 + self.reserved).saturating_sub(used) / 4 / streams;
        let affordable: usize = 1 << (SMALL + share).min(self.large).ilog2();
        let grows = self.may_grow && affordable > self.window;
        if grows || self.window > SMALL + 2 * share { affordable } else { self.window.max(SMALL) }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const LARGE: usize = 2 << 20;
    const LIMIT: usize = 64 << 20;
    const BUSY: Load = Load { streams: 1, unread: 0, has_data: true };

    /// Lets the peer acknowledge each change, and returns the window.
    fn settle(windows: &mut Windows, load: Load) -> usize {
        windows.acknowledge();
        while windows.update(&mut Context::from_waker(Waker::noop()), load, |_| Ok(())) {
            windows.acknowledge();
        }
        windows.window
    }

    fn connect(budget: &Arc<Budget>) -> Box<Windows> {
        memory::within(budget, || Windows::new(LARGE as u32)).unwrap()
    }

    #[tokio::test]
    async fn large_windows_take_at_most_half_of_the_budget() {
        let budget = Budget::new(LIMIT);
        let mut connections: Vec<_> = (0..1000).map(|_| connect(&budget)).collect();
        assert_eq!(settle(&mut connections[0], Load { has_data: false, ..BUSY }), SMALL);
        let windows: Vec<_> = connections.iter_mut().map(|windows| settle(windows, BUSY)).collect();
        assert_eq!([windows[0], windows[999]], [LARGE, SMALL]);
        assert!((LIMIT / 4..=LIMIT / 2).contains(&budget.used()));
        drop(connections);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn the_window_shrinks_with_more_streams_and_with_less_memory() {
        let budget = Budget::new(LIMIT);
        let mut windows = connect(&budget);
        assert_eq!(settle(&mut windows, BUSY), LARGE);
        assert_eq!(settle(&mut windows, Load { streams: 32, ..BUSY }), 256 << 10);
        let held = memory::within(&budget, || Charge::new(LIMIT));
        assert_eq!(settle(&mut windows, BUSY), FLOOR);
        drop(held);
        assert_eq!([settle(&mut windows, BUSY), budget.used()], [SMALL, 0]);
    }

    #[tokio::test]
    async fn a_peer_that_ignores_settings_is_not_read_beyond_twice_the_budget() {
        let budget = Budget::new(LIMIT);
        let mut windows = connect(&budget);
        settle(&mut windows, BUSY);
        let flood = Load { streams: 100, unread: LIMIT, has_data: true };
        let mut held = memory::within(&budget, || Charge::new(LIMIT));
        assert!(windows.update(&mut Context::from_waker(Waker::noop()), BUSY, |_| Ok(())));
        assert!(!windows.is_overrun(flood));
        held.set(2 * LIMIT);
        assert!(windows.is_overrun(flood) && !windows.is_overrun(BUSY));
        windows.acknowledge();
        assert!(!windows.is_overrun(flood));
    }
}
