//! The programs of one thread, and the loop that drives a run.

use std::{
    cell::{Cell, OnceCell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
};

use tokio::sync::MutexGuard;

use crate::{
    callback::Callback,
    check,
    execution::{Execution, Stop},
    failure::Failure,
    fiber::{Fiber, Progress, Stack},
    host::Host,
    instance::{Instance, Step},
    limits::MAX_RUNS,
    pool::{Pool, State, Total},
    run::Run,
    variables::is_stateful,
};

/// What the programs of one workload on one thread share.
#[derive(Default)]
pub struct Engine {
    memory: Rc<Total>,
}

impl Engine {
    /// Returns an engine that tells `meter` the bytes of all its Lua states, running or idle, after each time slice.
    #[must_use]
    pub fn metered(meter: impl Fn(usize) + 'static) -> Self {
        Self { memory: Rc::new(Total { meter: Some(Box::new(meter)), ..Total::default() }) }
    }
}

/// A script with its Lua states.
pub struct Program {
    source: Arc<str>,
    pool: Pool,
    open_runs: Cell<usize>,
    /// The callbacks that the script is known not to define.
    missing: RefCell<Vec<Callback>>,
    may_guard: OnceCell<bool>,
}

/// The right of a run to compute in its state.
struct Turn<'a> {
    stack: MutexGuard<'a, Option<Stack>>,
    growth: Option<MutexGuard<'a, ()>>,
    /// The bytes to which the run may let the state grow.
    ceiling: usize,
}

impl<'a> Turn<'a> {
    /// `None`: the run is abandoned.
    async fn wait(state: &'a State, run: &Run) -> Option<Self> {
        let stack = run.unless_abandoned(state.stack.lock()).await?;
        Some(Self { stack, growth: None, ceiling: state.instance.lua.used_memory().saturating_add(run.limits.memory) })
    }
}

impl Program {
    /// Returns a program that is compiled when it first runs.
    #[must_use]
    pub fn new(engine: &Rc<Engine>, source: Arc<str>) -> Rc<Self> {
        let pool = Pool::new(&engine.memory, is_stateful(&source));
        Rc::new(Self { source, pool, open_runs: Cell::new(0), missing: RefCell::default(), may_guard: OnceCell::new() })
    }

    /// Returns false if the script is known not to define a callback.
    #[must_use]
    pub fn may_define(&self, callback: Callback) -> bool {
        !self.missing.borrow().contains(&callback)
    }

    /// Returns true if its function for requests may protect a service.
    #[must_use]
    pub fn may_guard(&self) -> bool {
        // If the text lacks the function's name, the script computes its code, and that may do anything.
        *self
            .may_guard
            .get_or_init(|| check::may_guard(&self.source) || !self.source.contains(Callback::Request.name()))
    }

    /// Calls a function of the script, if it has that.
    ///
    /// Other runs may wait for this one, so the future must be polled whenever it is woken. Dropping it stops the script at
    /// any instruction, whereas [`Host::is_abandoned`] stops it where its variables are consistent.
    ///
    /// # Errors
    /// Fails if the script raises an error or exceeds a limit.
    pub async fn run(self: Rc<Self>, callback: Callback, host: Rc<dyn Host>) -> Result<(), Failure> {
        let _open = OpenRun::new(&self)?;
        let run = Run::new(host);
        let state = self.pool.state_for(&run)?;
        let Some(mut turn) = Turn::wait(&state, &run).await else { return Ok(()) };
        loop {
            let step = self.compute(callback, &state, &run, &mut turn).await;
            if step != Ok(Step::Waiting) {
                run.coroutine.take();
                self.pool.clean_up(&state, &run, step == Err(Failure::Memory));
                return step.map(drop);
            }
            let mut waiting = pin!(run.complete_wait());
            // As in Envoy, no other run comes between a question and an answer that is already there.
            match poll_fn(|context| Poll::Ready(waiting.as_mut().poll(context))).await {
                Poll::Ready(Some(())) => continue,
                Poll::Ready(None) => return Ok(()),
                Poll::Pending => drop(turn),
            }
            let Some(()) = waiting.await else { return Ok(()) };
            let Some(next) = Turn::wait(&state, &run).await else { return Ok(()) };
            turn = next;
        }
    }

    /// Runs the script in time slices, until it waits or ends.
    async fn compute<'a>(
        self: &'a Rc<Self>,
        callback: Callback,
        state: &Rc<State>,
        run: &Rc<Run>,
        turn: &mut Turn<'a>,
    ) -> Result<Step, Failure> {
        let stack = turn.stack.take().or_else(Stack::new).ok_or(Failure::Overflow)?;
        let execution: &Execution = &state.instance.execution;
        let function = {
            let program = Rc::clone(self);
            let state = Rc::clone(state);
            let run = Rc::clone(run);
            move || program.advance(callback, &state.instance, &run)
        };
        let fiber = Fiber::new(stack, Rc::clone(&execution.suspender), function);
        let mut computation = Computation { execution, fiber: Some(fiber) };
        execution.enter(run);
        let returned = loop {
            state.limit_memory(turn.ceiling)?;
            let Some(progress) = computation.fiber.as_mut().map(Fiber::resume) else { return Ok(Step::Ended) };
            state.count_memory();
            match progress {
                Progress::Suspended(suspension) => suspension.await,
                Progress::Returned(result) => break result,
            }
            if turn.growth.is_none() && state.competes_for_memory() {
                turn.growth = Some(self.pool.growth.lock().await);
            }
        };
        *turn.stack = computation.fiber.take().map(Fiber::into_stack);
        if returned == Ok(Step::Waiting) {
            execution.stop_clocks(run);
        }
        match execution.leave() {
            Some(Stop::Failed(failure)) => Err(failure),
            Some(Stop::Finished | Stop::Cancelled) => Ok(Step::Ended),
            None => returned,
        }
    }

    /// Runs on the fiber.
    fn advance(&self, callback: Callback, instance: &Instance, run: &Run) -> Result<Step, Failure> {
        if run.coroutine.borrow().is_none() {
            instance.load(&self.source)?;
            // The request that happens to be the first gets as much time as the others.
            run.renew();
            let Some(function) = instance.function(callback.name())? else {
                // All requests would pass a guard that has not come as far as to define its function.
                if callback == Callback::Request && check::declares_guard(&self.source) {
                    return Err(Failure::Load(format!("it leaves no global function {}", callback.name())));
                }
                if self.may_define(callback) {
                    self.missing.borrow_mut().push(callback);
                }
                return Ok(Step::Ended);
            };
            instance.begin(run, function)?;
        }
        instance.resume(run)
    }
}

/// One of the [`MAX_RUNS`] of a program.
struct OpenRun<'a>(&'a Program);

impl<'a> OpenRun<'a> {
    fn new(program: &'a Program) -> Result<Self, Failure> {
        if program.open_runs.get() >= MAX_RUNS {
            return Err(Failure::Overflow);
        }
        program.open_runs.set(program.open_runs.get() + 1);
        Ok(Self(program))
    }
}

impl Drop for OpenRun<'_> {
    fn drop(&mut self) {
        self.0.open_runs.set(self.0.open_runs.get() - 1);
        self.0.pool.shrink();
    }
}

/// A run while it is on the fiber of its state.
struct Computation<'a> {
    execution: &'a Execution,
    /// `None`: its stack has been taken back.
    fiber: Option<Fiber<Result<Step, Failure>>>,
}

impl Drop for Computation<'_> {
    /// Lets a suspended script unwind by an error of Lua. The fiber would do that by a panic, which mlua catches.
    fn drop(&mut self) {
        if let Some(fiber) = &mut self.fiber {
            // A stopped script cannot wait again, so one round is enough.
            while !fiber.has_returned() {
                self.execution.stop(Stop::Cancelled);
                fiber.resume();
            }
        }
        self.execution.leave();
    }
}
