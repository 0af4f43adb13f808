//! Methods that wait for a body or a call. They yield the coroutine of their run, so that other runs can use the Lua state.
//!
//! A function of Rust cannot yield. So such a method has a part before the wait and one after it, which `waiting.lua` joins.

use std::rc::Rc;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, MultiValue};

use crate::{
    execution::{Execution, Stop},
    host::Wait,
    run::Results,
};

/// What a method waits for. `None`: it returns at once, without results.
pub(super) type Awaited = Option<Wait<'static, Results>>;

/// Waits for `work`, and then lets `conclude` make the results of the method.
pub(super) fn then<T: 'static, R: IntoLuaMulti + 'static>(
    work: impl Future<Output = T> + 'static,
    conclude: impl FnOnce(&Lua, T) -> mlua::Result<R> + 'static,
) -> Awaited {
    Some(Box::pin(async move {
        let outcome = work.await;
        let results: Results = Box::new(move |lua: &Lua| conclude(lua, outcome)?.into_lua_multi(lua));
        results
    }))
}

/// Makes the waiting methods of one Lua state.
pub(super) struct Methods(Function);

impl Methods {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        let chunk = lua.load(include_str!("waiting.lua")).set_name("=sandbox").into_function()?;
        chunk.call(lua.create_function(|lua, ()| finish(lua))?).map(Self)
    }

    pub(super) fn create<A: FromLuaMulti + 'static>(
        &self,
        lua: &Lua,
        method: impl Fn(&Lua, A) -> mlua::Result<Awaited> + 'static,
    ) -> mlua::Result<Function> {
        self.0.call(lua.create_function(move |lua, arguments: A| {
            method(lua, arguments)?.map(|awaited| begin(lua, awaited)).transpose()
        })?)
    }
}

/// Returns false within a coroutine that the script has created, whose yield would not reach the engine.
fn begin(lua: &Lua, awaited: Wait<'static, Results>) -> mlua::Result<bool> {
    let run = Execution::of(lua)?.run()?;
    run.awaited.replace(Some(awaited));
    let current = lua.current_thread().state();
    Ok(run.coroutine.borrow().as_ref().is_some_and(|own| own.state() == current))
}

fn finish(lua: &Lua) -> mlua::Result<MultiValue> {
    let execution = Execution::of(lua)?;
    let run = execution.run()?;
    // Where the script could not yield, as in a callback of `gsub`, it keeps the state while it waits. Envoy raises an error
    // there, which would let the request pass without the rest of the script.
    if run.awaited.borrow().is_some() {
        let waiting = Rc::clone(&run);
        execution.suspend(
            &run,
            Box::pin(async move {
                waiting.complete_wait().await;
            }),
        )?;
    }
    let results = run.results.take().ok_or_else(|| execution.stop(Stop::Cancelled))?;
    results(lua)
}
