//! The body of a message, as a whole or in chunks.

use mlua::{Lua, LuaString, UserData, UserDataMethods};

use super::host;
use crate::execution::Execution;

/// The whole body, or the current chunk.
pub(super) struct Buffer;

impl UserData for Buffer {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("length", |lua, _, ()| Ok(host(lua)?.buffer().len()));
        methods.add_method("getBytes", |lua, _, (index, length): (isize, isize)| {
            let buffer = host(lua)?.buffer();
            let part = || buffer.get(usize::try_from(index).ok()?..)?.get(..usize::try_from(length).ok()?);
            let reason = "index/length must be >= 0 and (index + length) must be <= buffer size";
            lua.create_string(part().ok_or_else(|| mlua::Error::runtime(reason))?)
        });
        methods.add_method("setBytes", |lua, _, bytes: LuaString| {
            let bytes = bytes.as_bytes();
            host(lua)?.set_buffer(&bytes).map_err(mlua::Error::runtime)?;
            Ok(bytes.len())
        });
    }
}

/// Waits for the whole body. A message without one has a buffer only if the script asks for that, in order to fill it.
pub(super) fn whole(lua: &Lua, always_wraps: bool) -> mlua::Result<Option<Buffer>> {
    let execution = Execution::of(lua)?;
    if execution.host()?.is_streaming() {
        return Err(mlua::Error::runtime("cannot call body() after body has been streamed"));
    }
    let has_body = execution.wait_for_body(async |host| host.buffer_body().await)?;
    Ok((has_body || always_wraps).then_some(Buffer))
}

pub(super) fn next_chunk(lua: &Lua) -> mlua::Result<Option<Buffer>> {
    let execution = Execution::of(lua)?;
    let has_chunk = execution.wait_for_body(async |host| host.next_chunk().await)?;
    // A stream may last for days, and its script must not fail just for that.
    if has_chunk {
        execution.renew();
    }
    Ok(has_chunk.then_some(Buffer))
}

/// Lets the rest of the body pass. Returns true if it has ended with trailers.
pub(super) fn skip_to_trailers(lua: &Lua) -> mlua::Result<bool> {
    Execution::of(lua)?.wait_for_body(async |host| {
        while host.next_chunk().await? {}
        Ok(host.has_trailers())
    })
}
