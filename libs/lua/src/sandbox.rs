//! The standard library that a script gets. It reaches nothing outside its Lua state, and nothing in it can run for long
//! without passing [`Execution::check`]. The part that is written in Lua is in `sandbox.lua`.

use mlua::{Function, Lua, LuaString, Value};

use crate::{
    execution::{Execution, Stop},
    failure::Failure,
    host::LogLevel,
    limits::MAX_SOURCE,
    pattern,
};

pub(crate) fn install(lua: &Lua) -> mlua::Result<()> {
    pattern::install(lua)?;
    let native = lua.create_table()?;
    native.raw_set("caught", lua.create_function(caught)?)?;
    native.raw_set("getenv", lua.create_function(getenv)?)?;
    native.raw_set("log", lua.create_function(log)?)?;
    native.raw_set("max_source", MAX_SOURCE)?;
    let restrict: Function = lua.load(include_str!("sandbox.lua")).set_name("=sandbox").into_function()?;
    restrict.call(native)
}

/// Returns an error as the script gets it from `pcall`. It fails instead if the script must not go on.
fn caught(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let execution = Execution::of(lua)?;
    execution.check_stop()?;
    let failure = match &error {
        Value::String(text) => Failure::of_limit(&text.as_bytes()),
        Value::Error(error) => Some(Failure::from((**error).clone())),
        _ => None,
    };
    match failure {
        None => Ok(error),
        // Scripts concatenate errors, which works only for strings.
        Some(Failure::Error(text)) => lua.create_string(text).map(Value::String),
        // A script that took an exceeded limit for invalid input might skip its checks.
        Some(limit) => Err(execution.stop(Stop::Failed(limit))),
    }
}

fn getenv(lua: &Lua, name: LuaString) -> mlua::Result<Option<String>> {
    let host = Execution::of(lua)?.host()?;
    Ok(name.to_str().ok().and_then(|name| host.variable(&name)))
}

fn log(lua: &Lua, text: LuaString) -> mlua::Result<()> {
    Execution::of(lua)?.host()?.log(LogLevel::Info, &text.as_bytes());
    Ok(())
}
