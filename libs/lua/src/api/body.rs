//! The body of a message, as a whole or in chunks.

use mlua::{Lua, LuaString, UserData, UserDataMethods};

use super::{
    headers::HeaderMap,
    host,
    waiting::{Awaited, then},
};
use crate::{
    execution::{Execution, Stop},
    host::{Ended, Section},
};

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
pub(super) fn whole(lua: &Lua, always_wraps: bool) -> mlua::Result<Awaited> {
    let host = host(lua)?;
    if host.is_streaming() {
        return Err(mlua::Error::runtime("cannot call body() after body has been streamed"));
    }
    // What the script has written itself earns it no time.
    let is_unread = host.buffer().is_empty();
    Ok(then(async move { host.buffer_body().await }, move |lua, read| {
        let has_body = unless_ended(lua, read)?;
        if is_unread {
            let run = Execution::of(lua)?.run()?;
            run.allow_for_body(run.host.buffer().len());
        }
        Ok((has_body || always_wraps).then_some(Buffer))
    }))
}

pub(super) fn next_chunk(lua: &Lua) -> mlua::Result<Awaited> {
    let host = host(lua)?;
    Ok(then(async move { host.next_chunk().await }, |lua, read| {
        let has_chunk = unless_ended(lua, read)?;
        // A stream may last for days, and its script must not fail just for that.
        if has_chunk {
            let run = Execution::of(lua)?.run()?;
            run.renew();
            run.allow_for_body(run.host.buffer().len());
        }
        Ok(has_chunk.then_some(Buffer))
    }))
}

/// Lets the rest of the body pass, and returns its trailers.
pub(super) fn trailers(lua: &Lua) -> mlua::Result<Awaited> {
    let host = host(lua)?;
    let skip = async move {
        while host.next_chunk().await? {}
        Ok::<_, Ended>(host.has_trailers())
    };
    Ok(then(skip, |lua, read| Ok(unless_ended(lua, read)?.then_some(HeaderMap(Section::Trailers)))))
}

/// Stops the run if the host has ended the message.
fn unless_ended(lua: &Lua, read: Result<bool, Ended>) -> mlua::Result<bool> {
    let execution = Execution::of(lua)?;
    read.map_err(|Ended| execution.stop(Stop::Finished))
}
