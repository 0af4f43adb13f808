//! A Lua state with one script. As in a worker of Envoy, each run is a coroutine, and all of them share its variables.

use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
};

use mlua::{AnyUserData, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Thread, VmState, chunk::ChunkMode};

use crate::{
    api,
    execution::{Execution, Stop},
    failure::{CHUNK_NAME, Failure},
    limits::HOOK_INTERVAL,
    run::Run,
    sandbox,
};

/// Where the function of a run has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Waiting,
    Ended,
}

pub(crate) struct Instance {
    /// The argument of the callbacks. It has no state, so all runs share it.
    handle: AnyUserData,
    /// The bytes of the state after the code outside the functions, or why that code has failed.
    loaded: OnceCell<Result<usize, Failure>>,
    /// A coroutine whose function has returned. A new one for each run would cost a small script more than its work does.
    spare_coroutine: Cell<Option<Thread>>,
    pub(crate) execution: Rc<Execution>,
    pub(crate) lua: Lua,
}

impl Instance {
    /// Returns a state that has the sandbox, but has not run the script yet.
    pub(crate) fn new() -> mlua::Result<Self> {
        // Without the library `jit` the compiler stays off. Compiled code would not call the hook.
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::BIT | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let execution = Execution::new();
        lua.set_app_data(Rc::clone(&execution));
        sandbox::install(&lua)?;
        let handle = api::install(&lua)?;
        let own = Rc::clone(&execution);
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INTERVAL);
        lua.set_global_hook(triggers, move |lua, _| own.check(lua).map(|()| VmState::Continue))?;
        Ok(Self { handle, loaded: OnceCell::new(), spare_coroutine: Cell::new(None), execution, lua })
    }

    /// Runs the code outside the functions, unless an earlier run has done that.
    pub(crate) fn load(&self, source: &str) -> Result<(), Failure> {
        let load = || self.run_chunk(source).map(|()| self.lua.used_memory()).map_err(|error| self.load_failure(error));
        self.loaded.get_or_init(load).clone().map(drop)
    }

    /// Returns the failure of all runs that have waited for the script to load.
    fn load_failure(&self, error: mlua::Error) -> Failure {
        match (self.execution.stop_reason(), Failure::from(error)) {
            (None, Failure::Error(message)) => Failure::Load(message),
            (Some(Stop::Failed(failure)), _) | (None, failure) => failure,
            // The script is not at fault, and the next run loads it again.
            (Some(Stop::Cancelled | Stop::Finished), _) => Failure::Overflow,
        }
    }

    pub(crate) fn has_failed_to_load(&self) -> bool {
        matches!(self.loaded.get(), Some(Err(_)))
    }

    pub(crate) fn loaded_size(&self) -> Option<usize> {
        self.loaded.get()?.as_ref().ok().copied()
    }

    /// Each state gets random numbers of its own. With LuaJIT's fixed seed, or with the `math.randomseed(os.time())` that
    /// many scripts begin with, all workers and pods would draw the same ones.
    fn run_chunk(&self, source: &str) -> mlua::Result<()> {
        let seed: Function = self.lua.globals().raw_get::<Table>("math")?.raw_get("randomseed")?;
        seed.call::<()>(fastrand::f64())?;
        compile(&self.lua, source)?.call::<()>(())?;
        seed.call(fastrand::f64())
    }

    /// Returns the global function with this name.
    pub(crate) fn function(&self, name: &str) -> Result<Option<Function>, Failure> {
        // A lack of memory must not look like a script without the function, which requests would pass.
        let value: mlua::Value = self.lua.globals().raw_get(name).map_err(|_| Failure::Memory)?;
        Ok(value.as_function().cloned())
    }

    /// Gives a run a coroutine for its function.
    pub(crate) fn begin(&self, run: &Run, function: Function) -> Result<(), Failure> {
        let coroutine = match self.spare_coroutine.take() {
            Some(spare) => spare.reset(function).map(|()| spare),
            None => self.lua.create_thread(function),
        };
        // This must not count as an error of the script, after which the request would go on.
        run.coroutine.replace(Some(coroutine.map_err(|_| Failure::Memory)?));
        Ok(())
    }

    pub(crate) fn resume(&self, run: &Run) -> Result<Step, Failure> {
        if let Some(coroutine) = &*run.coroutine.borrow() {
            // The handle is the argument of the function. A method that has yielded ignores it.
            coroutine.resume::<()>(&self.handle)?;
            if coroutine.is_resumable() {
                let step = run.awaited.borrow().is_some().then_some(Step::Waiting);
                return step.ok_or_else(|| Failure::Error("script performed an unexpected yield".into()));
            }
        }
        self.spare_coroutine.set(run.coroutine.take());
        Ok(Step::Ended)
    }
}

/// Compiles a script without running it. Bytecode is refused, because LuaJIT does not verify it.
pub(crate) fn compile(lua: &Lua, source: &str) -> mlua::Result<Function> {
    lua.load(source).set_name(format!("={CHUNK_NAME}")).set_mode(ChunkMode::Text).into_function()
}
