//! The objects of Envoy's Lua filter, with the behaviour and the error texts of Envoy 1.40.
//!
//! No object has state of its own. Each method asks the host of the current run, so an object that a script keeps in a
//! global variable never shows another request.

mod body;
mod connection;
mod handle;
mod headers;
mod http_call;
mod metadata;
mod waiting;

use std::rc::Rc;

use mlua::{AnyUserData, Lua};

use crate::{execution::Execution, host::Host};

/// Defines the global variables of the API, and returns the argument of the callbacks.
pub(crate) fn install(lua: &Lua) -> mlua::Result<AnyUserData> {
    let resolutions =
        lua.create_table_from([("MILLISECOND", handle::MILLISECOND), ("MICROSECOND", handle::MICROSECOND)])?;
    lua.globals().raw_set("EnvoyTimestampResolution", resolutions)?;
    handle::create(lua)
}

fn host(lua: &Lua) -> mlua::Result<Rc<dyn Host>> {
    Execution::of(lua)?.host()
}
