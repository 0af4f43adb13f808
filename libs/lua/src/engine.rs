//! The programs of one thread, their idle instances, and the loop that drives a run.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use crate::{
    execution::Stop,
    failure::Failure,
    fiber::{Fiber, Progress, Stack},
    host::Host,
    instance::Instance,
    limits::{MAX_MEMORY, MAX_RETAINED, MAX_RUNS, MAX_SPARES, MEMORY_BUDGET, MEMORY_FLOOR, STACK_COST},
};

/// The functions that a script may define.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callback {
    /// `envoy_on_request`.
    Request,
    /// `envoy_on_response`.
    Response,
}

impl Callback {
    const ALL: [Self; 2] = [Self::Request, Self::Response];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Request => "envoy_on_request",
            Self::Response => "envoy_on_response",
        }
    }
}

/// What the programs of one workload on one thread share.
#[derive(Default)]
pub struct Engine {
    runs: Cell<usize>,
    /// The idle instances beyond the first of each program.
    spares: Cell<usize>,
    /// The bytes of all instances beyond their floors.
    memory: Cell<usize>,
    /// All bytes of all instances.
    footprint: Cell<usize>,
    meter: Option<Box<dyn Fn(usize)>>,
}

impl Engine {
    /// Returns an engine that tells `meter` the bytes of all its instances, running or idle, after each time slice.
    #[must_use]
    pub fn metered(meter: impl Fn(usize) + 'static) -> Self {
        Self { meter: Some(Box::new(meter)), ..Self::default() }
    }
}

/// A script with its idle instances.
pub struct Program {
    engine: Rc<Engine>,
    source: Arc<str>,
    /// The one that was used last is used next, so that a script with few requests sees one set of global variables.
    idle: RefCell<Vec<(Rc<Accounted>, Stack)>>,
    /// The callbacks that the script is known not to define.
    missing: RefCell<Vec<Callback>>,
}

impl Program {
    /// Returns a program that is compiled when it first runs.
    #[must_use]
    pub fn new(engine: &Rc<Engine>, source: Arc<str>) -> Rc<Self> {
        Rc::new(Self { engine: Rc::clone(engine), source, idle: RefCell::default(), missing: RefCell::default() })
    }

    /// Returns false if the script is known not to define a callback.
    #[must_use]
    pub fn may_define(&self, callback: Callback) -> bool {
        !self.missing.borrow().contains(&callback)
    }

    /// Calls a function of the script, if it has that. Dropping the future stops the script.
    ///
    /// # Errors
    /// Fails if the script raises an error or exceeds a limit.
    pub async fn run(self: Rc<Self>, callback: Callback, host: Rc<dyn Host>) -> Result<(), Failure> {
        let (instance, stack) = self.take_instance()?;
        let execution = Rc::clone(&instance.own.execution);
        let function = {
            let program = Rc::clone(&self);
            let instance = Rc::clone(&instance);
            move || program.call(&instance.own, callback)
        };
        let mut run = Run::new(&instance, Fiber::new(stack, Rc::clone(&execution.suspender), function));
        execution.begin(host);
        let returned = loop {
            instance.limit_memory()?;
            let Some(progress) = run.fiber.as_mut().map(Fiber::resume) else { return Ok(()) };
            instance.count_memory();
            match progress {
                Progress::Suspended(suspension) => suspension.await,
                Progress::Returned(result) => break result,
            }
        };
        let result = match execution.end() {
            Some(Stop::Failed(failure)) => Err(failure),
            Some(Stop::Finished | Stop::Cancelled) => Ok(()),
            None => returned,
        };
        // A script that was interrupted at an arbitrary instruction may have left its global variables half changed.
        if matches!(result, Ok(()) | Err(Failure::Error(_)))
            && let Some(fiber) = run.fiber.take()
        {
            self.keep(Rc::clone(&instance), fiber.into_stack());
        }
        result
    }

    /// Runs on the fiber.
    fn call(&self, instance: &Instance, callback: Callback) -> Result<(), Failure> {
        instance.load(&self.source)?;
        let Some(function) = instance.function(callback.name()) else {
            let missing = Callback::ALL.into_iter().filter(|one| instance.function(one.name()).is_none());
            self.missing.replace(missing.collect());
            return Ok(());
        };
        instance.call(&function)
    }

    fn take_instance(&self) -> Result<(Rc<Accounted>, Stack), Failure> {
        let engine = &self.engine;
        if engine.runs.get() >= MAX_RUNS {
            return Err(Failure::Overflow);
        }
        let mut idle = self.idle.borrow_mut();
        if let Some(instance) = idle.pop() {
            engine.spares.set(engine.spares.get() - usize::from(!idle.is_empty()));
            return Ok(instance);
        }
        let stack = Stack::new().ok_or(Failure::Overflow)?;
        let own = Instance::new().map_err(|error| Failure::Load(error.to_string()))?;
        Ok((
            Rc::new(Accounted { own, engine: Rc::clone(engine), counted: Cell::new(0), footprint: Cell::new(0) }),
            stack,
        ))
    }

    /// Keeps an instance for the next run, unless it takes memory that others may need.
    fn keep(&self, instance: Rc<Accounted>, stack: Stack) {
        let engine = &self.engine;
        let mut idle = self.idle.borrow_mut();
        let is_spare = !idle.is_empty();
        let is_large = instance.counted.get() > 0;
        let is_wanted = if is_spare { engine.spares.get() < MAX_SPARES && !is_large } else { instance.fits() };
        if is_wanted {
            engine.spares.set(engine.spares.get() + usize::from(is_spare));
            idle.push((instance, stack));
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let spares = self.idle.get_mut().len().saturating_sub(1);
        self.engine.spares.set(self.engine.spares.get() - spares);
    }
}

/// An instance whose memory counts against the budget of its engine.
struct Accounted {
    own: Instance,
    engine: Rc<Engine>,
    /// Its part of the engine's memory.
    counted: Cell<usize>,
    /// Its part of the engine's footprint.
    footprint: Cell<usize>,
}

impl Accounted {
    /// Lets the instance grow into what the others have left. None of them runs until this one is counted again.
    fn limit_memory(&self) -> Result<(), Failure> {
        let of_others = self.engine.memory.get() - self.counted.get();
        let limit = (MEMORY_FLOOR + MEMORY_BUDGET.saturating_sub(of_others)).min(MAX_MEMORY);
        let Instance { execution, lua, .. } = &self.own;
        execution.set_memory_limit(lua, limit).map_err(|error| Failure::Load(error.to_string()))
    }

    fn count_memory(&self) {
        let heap = self.own.execution.memory(&self.own.lua);
        self.count(heap.saturating_sub(MEMORY_FLOOR), heap + STACK_COST);
    }

    fn count(&self, bytes: usize, footprint: usize) {
        let engine = &self.engine;
        engine.memory.set(engine.memory.get() - self.counted.replace(bytes) + bytes);
        engine.footprint.set(engine.footprint.get() - self.footprint.replace(footprint) + footprint);
        if let Some(meter) = &engine.meter {
            meter(engine.footprint.get());
        }
    }

    /// Returns true if the instance is small enough to be kept, perhaps after a collection.
    fn fits(&self) -> bool {
        let is_small = || self.counted.get() <= MAX_RETAINED && self.engine.memory.get() <= MEMORY_BUDGET / 2;
        if self.counted.get() == 0 || is_small() {
            return true;
        }
        let is_collected = self.own.execution.collect_garbage(&self.own.lua).is_ok();
        self.count_memory();
        is_collected && (self.counted.get() == 0 || is_small())
    }
}

impl Drop for Accounted {
    fn drop(&mut self) {
        self.count(0, 0);
    }
}

/// One of the [`MAX_RUNS`].
struct Run<'a> {
    instance: &'a Accounted,
    /// `None`: its stack has been taken back.
    fiber: Option<Fiber<Result<(), Failure>>>,
}

impl<'a> Run<'a> {
    fn new(instance: &'a Accounted, fiber: Fiber<Result<(), Failure>>) -> Self {
        let runs = &instance.engine.runs;
        runs.set(runs.get() + 1);
        Self { instance, fiber: Some(fiber) }
    }
}

impl Drop for Run<'_> {
    /// Lets a suspended script unwind by an error of Lua. The fiber would do that by a panic, which mlua catches.
    fn drop(&mut self) {
        let execution = &self.instance.own.execution;
        if let Some(fiber) = &mut self.fiber {
            // A stopped script cannot wait again, so one round is enough.
            while !fiber.has_returned() {
                execution.stop(Stop::Cancelled);
                fiber.resume();
            }
        }
        execution.end();
        let runs = &self.instance.engine.runs;
        runs.set(runs.get() - 1);
    }
}
