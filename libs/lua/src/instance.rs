//! A Lua state with one script. Its global variables outlive a run, as those of a worker of Envoy do.

use std::{cell::Cell, rc::Rc};

use mlua::{AnyUserData, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, VmState, chunk::ChunkMode};

use crate::{
    api,
    execution::Execution,
    failure::{CHUNK_NAME, Failure},
    limits::HOOK_INTERVAL,
    sandbox,
};

pub(crate) struct Instance {
    /// The argument of the callbacks. It has no state, so all runs share it.
    handle: AnyUserData,
    is_loaded: Cell<bool>,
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
        Ok(Self { handle, is_loaded: Cell::new(false), execution, lua })
    }

    /// Runs the code outside the functions, unless an earlier run has done that.
    pub(crate) fn load(&self, source: &str) -> Result<(), Failure> {
        if self.is_loaded.replace(true) {
            return Ok(());
        }
        self.run_chunk(source).map_err(|error| match Failure::from(error) {
            Failure::Error(message) => Failure::Load(message),
            failure => failure,
        })
    }

    /// Each state gets random numbers of its own. With LuaJIT's fixed seed, or with the `math.randomseed(os.time())` that
    /// many scripts begin with, requests that run at the same time would all draw the same ones.
    fn run_chunk(&self, source: &str) -> mlua::Result<()> {
        let seed: Function = self.lua.globals().raw_get::<Table>("math")?.raw_get("randomseed")?;
        seed.call::<()>(fastrand::f64())?;
        compile(&self.lua, source)?.call::<()>(())?;
        seed.call(fastrand::f64())
    }

    /// Returns the global function with this name.
    pub(crate) fn function(&self, name: &str) -> Option<Function> {
        self.lua.globals().raw_get(name).ok()
    }

    pub(crate) fn call(&self, function: &Function) -> Result<(), Failure> {
        Ok(function.call::<()>(&self.handle)?)
    }
}

/// Compiles a script without running it. Bytecode is refused, because LuaJIT does not verify it.
pub(crate) fn compile(lua: &Lua, source: &str) -> mlua::Result<Function> {
    lua.load(source).set_name(format!("={CHUNK_NAME}")).set_mode(ChunkMode::Text).into_function()
}
