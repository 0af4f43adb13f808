//! The state of the run that an instance is in: its host, the time and memory that it has used, and whether it must stop.
//!
//! A stop is final. Every later check raises it again, and the sandbox lets no `pcall` swallow it.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use mlua::Lua;

use crate::{
    failure::Failure,
    fiber::Suspender,
    host::{Ended, Host},
    limits::{MAX_CALLS, MAX_STACK_DEPTH, MAX_TIME, TIME_SLICE},
};

/// Bytes of garbage that are worth a full collection.
const MIN_GARBAGE: usize = 2 << 20;

/// Why a run must end before its function does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The script has answered the request, or the host has ended the message.
    Finished,
    /// Nobody waits for the run any more.
    Cancelled,
    Failed(Failure),
}

/// What the callbacks of an instance share with the loop that drives it.
pub(crate) struct Execution {
    pub(crate) suspender: Rc<Suspender>,
    /// `None`: the instance is idle.
    host: RefCell<Option<Rc<dyn Host>>>,
    stop: RefCell<Option<Stop>>,
    slice_began: Cell<Instant>,
    /// The CPU time of the thread when the run last went on. It takes a system call, so it is read only for a long run.
    cpu_mark: Cell<Option<Duration>>,
    time_used: Cell<Duration>,
    calls: Cell<u32>,
    memory_limit: Cell<usize>,
    /// Bytes that functions of the library hold outside of Lua.
    scratch: Cell<usize>,
    /// Bytes that the last full collection has left.
    live: Cell<usize>,
}

impl Execution {
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Self {
            suspender: Rc::default(),
            host: RefCell::default(),
            stop: RefCell::default(),
            slice_began: Cell::new(Instant::now()),
            cpu_mark: Cell::default(),
            time_used: Cell::default(),
            calls: Cell::default(),
            memory_limit: Cell::default(),
            scratch: Cell::default(),
            live: Cell::default(),
        })
    }

    /// Returns the execution of the instance that a callback is called by.
    pub(crate) fn of(lua: &Lua) -> mlua::Result<Rc<Self>> {
        let own = lua.app_data_ref::<Rc<Self>>().ok_or_else(|| mlua::Error::runtime("this Lua state has no run"))?;
        Ok(Rc::clone(&own))
    }

    pub(crate) fn begin(&self, host: Rc<dyn Host>) {
        self.host.replace(Some(host));
        self.slice_began.set(Instant::now());
        self.renew();
    }

    /// Ends the run, and returns why it was stopped.
    pub(crate) fn end(&self) -> Option<Stop> {
        self.host.take();
        self.stop.take()
    }

    /// Gives the run its whole time and all its calls again.
    pub(crate) fn renew(&self) {
        self.time_used.take();
        self.calls.take();
        self.cpu_mark.take();
    }

    pub(crate) fn host(&self) -> mlua::Result<Rc<dyn Host>> {
        self.check_stop()?;
        self.host.borrow().clone().ok_or_else(|| mlua::Error::runtime("object used outside of proper scope"))
    }

    /// Stops the run, and returns the error that unwinds the script. The first reason counts.
    pub(crate) fn stop(&self, reason: Stop) -> mlua::Error {
        self.stop.borrow_mut().get_or_insert(reason);
        stopped()
    }

    pub(crate) fn check_stop(&self) -> mlua::Result<()> {
        if self.stop.borrow().is_some() { Err(stopped()) } else { Ok(()) }
    }

    /// Enforces the limits, and lets other work go first once the time slice is used up. Whatever takes long calls this often.
    pub(crate) fn check(&self, lua: &Lua) -> mlua::Result<()> {
        self.check_stop()?;
        if self.suspender.depth() > MAX_STACK_DEPTH {
            return Err(self.stop(Stop::Failed(Failure::Stack)));
        }
        // LuaJIT paces its collector by objects and not by bytes, and does not collect when an allocation fails. A few large
        // strings of garbage would take the script to its limit.
        let live = self.live.get();
        let room = self.memory_limit.get().saturating_sub(live);
        if lua.used_memory() > live + live.max(MIN_GARBAGE).min(room / 2) {
            self.collect_garbage(lua)?;
        }
        if self.slice_began.get().elapsed() < TIME_SLICE {
            return Ok(());
        }
        // The first slice counts as a whole one, because the clock on the wall also runs while the kernel throttles the container.
        self.time_used.set(self.time_used.get().max(TIME_SLICE));
        if self.time_used.get() > MAX_TIME {
            return Err(self.stop(Stop::Failed(Failure::Time)));
        }
        self.wait(async |host| host.pause().await)?;
        self.slice_began.set(Instant::now());
        Ok(())
    }

    pub(crate) fn collect_garbage(&self, lua: &Lua) -> mlua::Result<()> {
        lua.gc_collect()?;
        self.live.set(lua.used_memory());
        Ok(())
    }

    /// Suspends the run until `work` is complete.
    pub(crate) fn wait<T: 'static>(&self, work: impl AsyncFnOnce(Rc<dyn Host>) -> T + 'static) -> mlua::Result<T> {
        let host = self.host()?;
        let result = Rc::new(Cell::new(None));
        let place = Rc::clone(&result);
        if let Some(mark) = self.cpu_mark.get() {
            self.time_used.set(self.time_used.get() + cpu_time().saturating_sub(mark));
        }
        let suspended = Instant::now();
        self.suspender.suspend(Box::pin(async move { place.set(Some(work(host).await)) }));
        // The slice goes on where it was. A new one would let a script that waits for nothing in a loop run for ever.
        self.slice_began.set(self.slice_began.get() + suspended.elapsed());
        self.cpu_mark.set((!self.time_used.get().is_zero()).then(cpu_time));
        result.take().ok_or_else(|| self.stop(Stop::Cancelled))
    }

    /// Does the same for a part of the body, and stops the run if the message has ended.
    pub(crate) fn wait_for_body(
        &self,
        work: impl AsyncFnOnce(Rc<dyn Host>) -> Result<bool, Ended> + 'static,
    ) -> mlua::Result<bool> {
        self.wait(work)?.map_err(|Ended| self.stop(Stop::Finished))
    }

    pub(crate) fn count_call(&self) -> mlua::Result<()> {
        self.calls.set(self.calls.get().saturating_add(1));
        if self.calls.get() > MAX_CALLS {
            return Err(mlua::Error::runtime(format!("a script may make {MAX_CALLS} calls for one message")));
        }
        Ok(())
    }

    pub(crate) fn set_memory_limit(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        self.memory_limit.set(bytes);
        lua.set_memory_limit(bytes).map(drop)
    }

    /// Returns the bytes that the instance takes.
    pub(crate) fn memory(&self, lua: &Lua) -> usize {
        lua.used_memory() + self.scratch.get()
    }
}

/// Bytes outside of Lua that count against the memory of an instance.
pub(crate) struct Scratch<'a> {
    execution: &'a Execution,
    bytes: Vec<u8>,
}

impl<'a> Scratch<'a> {
    pub(crate) fn new(execution: &'a Execution) -> Self {
        Self { execution, bytes: vec![] }
    }

    pub(crate) fn extend(&mut self, lua: &Lua, bytes: &[u8]) -> mlua::Result<()> {
        let execution = self.execution;
        if execution.memory(lua) + bytes.len() > execution.memory_limit.get() {
            return Err(execution.stop(Stop::Failed(Failure::Memory)));
        }
        execution.scratch.set(execution.scratch.get() + bytes.len());
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Scratch<'_> {
    fn drop(&mut self) {
        self.execution.scratch.set(self.execution.scratch.get() - self.bytes.len());
    }
}

fn stopped() -> mlua::Error {
    mlua::Error::runtime("the script is stopped")
}

#[cfg(unix)]
fn cpu_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    // The CPU time of a thread is never negative.
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// No proxy runs on Windows, where commands only check scripts. The time on the wall is an upper bound.
#[cfg(windows)]
fn cpu_time() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}
