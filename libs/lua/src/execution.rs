//! The run that computes in an instance: the time and memory that it uses, and whether it must stop.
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
    fiber::{Suspender, Suspension},
    host::Host,
    limits::{MAX_STACK_DEPTH, TIME_SLICE},
    run::Run,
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
    /// `None`: no run computes.
    run: RefCell<Option<Rc<Run>>>,
    stop: RefCell<Option<Stop>>,
    slice_end: Cell<Instant>,
    /// The CPU time of the thread when the run last went on. It takes a system call, so it is read only for a long run.
    cpu_mark: Cell<Option<Duration>>,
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
            run: RefCell::default(),
            stop: RefCell::default(),
            slice_end: Cell::new(Instant::now()),
            cpu_mark: Cell::default(),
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

    /// Makes a run the one that computes.
    pub(crate) fn enter(&self, run: &Rc<Run>) {
        self.run.replace(Some(Rc::clone(run)));
        self.start_clocks(run);
    }

    /// Frees the instance for other runs, and returns why this one was stopped.
    pub(crate) fn leave(&self) -> Option<Stop> {
        self.run.take();
        self.stop.take()
    }

    /// The slice goes on where it was. A new one would let a script that waits for nothing in a loop run for ever.
    fn start_clocks(&self, run: &Run) {
        self.slice_end.set(Instant::now() + TIME_SLICE.saturating_sub(run.slice_used.get()));
        self.cpu_mark.set((!run.time_used.get().is_zero()).then(cpu_time));
    }

    pub(crate) fn stop_clocks(&self, run: &Run) {
        run.slice_used.set(TIME_SLICE.saturating_sub(self.slice_end.get().saturating_duration_since(Instant::now())));
        if let Some(mark) = self.cpu_mark.take() {
            run.time_used.set(run.time_used.get() + cpu_time().saturating_sub(mark));
        }
    }

    pub(crate) fn run(&self) -> mlua::Result<Rc<Run>> {
        self.check_stop()?;
        self.run.borrow().clone().ok_or_else(|| mlua::Error::runtime("object used outside of proper scope"))
    }

    pub(crate) fn host(&self) -> mlua::Result<Rc<dyn Host>> {
        Ok(Rc::clone(&self.run()?.host))
    }

    /// Stops the run, and returns the error that unwinds the script. The first reason counts.
    pub(crate) fn stop(&self, reason: Stop) -> mlua::Error {
        self.stop.borrow_mut().get_or_insert(reason);
        stopped()
    }

    pub(crate) fn stop_reason(&self) -> Option<Stop> {
        self.stop.borrow().clone()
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
        let used = lua.used_memory();
        let live = self.live.get().min(used);
        self.live.set(live);
        let room = self.memory_limit.get().saturating_sub(live);
        if used > live + live.max(MIN_GARBAGE).min(room / 2) {
            self.collect_garbage(lua)?;
        }
        if Instant::now() < self.slice_end.get() {
            return Ok(());
        }
        let run = self.run()?;
        // The first slice counts as a whole one, because the clock on the wall also runs while the kernel throttles the container.
        run.time_used.set(run.time_used.get().max(TIME_SLICE));
        if run.is_out_of_time() {
            return Err(self.stop(Stop::Failed(Failure::Time)));
        }
        let host = Rc::clone(&run.host);
        self.suspend(&run, Box::pin(async move { host.pause().await }))?;
        self.slice_end.set(Instant::now() + TIME_SLICE);
        Ok(())
    }

    pub(crate) fn collect_garbage(&self, lua: &Lua) -> mlua::Result<()> {
        lua.gc_collect()?;
        self.live.set(lua.used_memory());
        Ok(())
    }

    /// Suspends the run, which keeps the instance meanwhile.
    pub(crate) fn suspend(&self, run: &Run, until: Suspension) -> mlua::Result<()> {
        self.stop_clocks(run);
        self.suspender.suspend(until);
        self.start_clocks(run);
        self.check_stop()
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
