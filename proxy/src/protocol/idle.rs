//! A timer that expires when nothing has happened for some time.

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep};

/// Expires once [`Self::touch`] has not been called for its timeout.
pub(crate) struct IdleTimer {
    timeout: Duration,
    touched: Cell<Instant>,
    /// It is set anew only when it fires, and not with every touch.
    sleep: RefCell<Pin<Box<Sleep>>>,
}

impl IdleTimer {
    /// `None`: the timeout is missing or zero, which both mean no limit.
    pub(crate) fn new(timeout: Option<Duration>) -> Option<Box<Self>> {
        let timeout = timeout.filter(|timeout| !timeout.is_zero())?;
        let sleep = RefCell::new(Box::pin(tokio::time::sleep(timeout)));
        Some(Box::new(Self { timeout, touched: Cell::new(Instant::now()), sleep }))
    }

    pub(crate) fn touch(&self) {
        self.touched.set(Instant::now());
    }

    pub(crate) fn poll_expired(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut sleep = self.sleep.borrow_mut();
        loop {
            ready!(sleep.as_mut().poll(context));
            let left = self.timeout.saturating_sub(self.touched.get().elapsed());
            if left.is_zero() {
                return Poll::Ready(());
            }
            sleep.set(tokio::time::sleep(left));
        }
    }
}
