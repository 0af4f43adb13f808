//! One call of `envoy_on_request` or `envoy_on_response`: its host, what it has used of its limits, and what it waits for.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::Poll,
    time::Duration,
};

use mlua::{Lua, MultiValue, Thread};

use crate::{
    host::{Host, Wait},
    limits::{Limits, MAX_CALLS, TIME_PER_BYTE},
};

/// Makes the results of a method that has waited. It is called once the run has its Lua state again.
pub(crate) type Results = Box<dyn FnOnce(&Lua) -> mlua::Result<MultiValue>>;

pub(crate) struct Run {
    pub(crate) host: Rc<dyn Host>,
    pub(crate) limits: Limits,
    /// `None`: the function has not begun, or has ended.
    pub(crate) coroutine: RefCell<Option<Thread>>,
    pub(crate) awaited: RefCell<Option<Wait<'static, Results>>>,
    pub(crate) results: Cell<Option<Results>>,
    /// The part of the current time slice that it had used when it last stopped.
    pub(crate) slice_used: Cell<Duration>,
    pub(crate) time_used: Cell<Duration>,
    /// Bytes of the largest body that it has got.
    largest_body: Cell<u32>,
    calls: Cell<u32>,
}

impl Run {
    pub(crate) fn new(host: Rc<dyn Host>) -> Rc<Self> {
        Rc::new(Self {
            limits: host.limits(),
            host,
            coroutine: RefCell::default(),
            awaited: RefCell::default(),
            results: Cell::default(),
            slice_used: Cell::default(),
            time_used: Cell::default(),
            largest_body: Cell::default(),
            calls: Cell::default(),
        })
    }

    /// Gives the run its whole time and all its calls again.
    pub(crate) fn renew(&self) {
        self.time_used.take();
        self.calls.take();
    }

    /// Gives the run the time to work through a body of this length.
    pub(crate) fn allow_for_body(&self, bytes: usize) {
        self.largest_body.set(self.largest_body.get().max(u32::try_from(bytes).unwrap_or(u32::MAX)));
    }

    pub(crate) fn is_out_of_time(&self) -> bool {
        self.time_used.get() > self.limits.time.saturating_add(TIME_PER_BYTE * self.largest_body.get())
    }

    pub(crate) fn count_call(&self) -> mlua::Result<()> {
        self.calls.set(self.calls.get().saturating_add(1));
        if self.calls.get() > MAX_CALLS {
            return Err(mlua::Error::runtime(format!("a script may make {MAX_CALLS} calls for one message")));
        }
        Ok(())
    }

    /// Waits for what the script has asked for, and keeps the results. `None`: the run is abandoned.
    pub(crate) async fn complete_wait(&self) -> Option<()> {
        let awaited = self.awaited.take()?;
        self.results.set(Some(self.unless_abandoned(awaited).await?));
        Some(())
    }

    pub(crate) async fn unless_abandoned<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Pending if self.host.is_abandoned() => Poll::Ready(None),
            polled => polled.map(Some),
        })
        .await
    }
}
