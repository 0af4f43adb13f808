//! `httpCall`, and the tables in which scripts give and get the headers of a message.

use std::time::Duration;

use bytes::Bytes;
use mlua::{AnyUserData, FromLua, Lua, LuaString, Table, Value};

use super::{
    headers::lower_case,
    waiting::{Awaited, then},
};
use crate::{
    execution::Execution,
    host::{Call, Message},
};

/// Bytes of the fields in a table, with 32 for each as in HTTP/2. A table may repeat one large string without cost to Lua.
const MAX_FIELD_BYTES: usize = 96 << 10;
const FIELD_OVERHEAD: usize = 32;

/// The handle, the cluster, the headers, the body, and either a table of options or the timeout and whether the call is
/// asynchronous.
type Arguments = (AnyUserData, String, Table, Option<LuaString>, Value, bool);

#[derive(Default)]
struct Options {
    timeout_ms: f64,
    is_asynchronous: bool,
    is_sampled: Option<bool>,
    returns_duplicate_headers: bool,
}

pub(super) fn call(lua: &Lua, arguments: Arguments) -> mlua::Result<Awaited> {
    let (_, cluster, headers, body, timeout_or_options, is_asynchronous) = arguments;
    let options = match timeout_or_options {
        Value::Table(table) => options(&table)?,
        timeout => Options { timeout_ms: f64::from_lua(timeout, lua)?, is_asynchronous, ..Options::default() },
    };
    let timeout = Duration::try_from_secs_f64(options.timeout_ms / 1000.0)
        .map_err(|_| mlua::Error::runtime("http call timeout must be >= 0"))?;
    let request = message(&headers, body)?;
    if [":path", ":method", ":authority"].iter().any(|name| request.value(name).is_none()) {
        return Err(mlua::Error::runtime("http call headers must include ':path', ':method', and ':authority'"));
    }
    let execution = Execution::of(lua)?;
    execution.run()?.count_call()?;
    let timeout = Some(timeout).filter(|timeout| !timeout.is_zero());
    let call =
        Call { cluster, request, timeout, is_asynchronous: options.is_asynchronous, is_sampled: options.is_sampled };
    let Some(response) = execution.host()?.call(call).map_err(mlua::Error::runtime)? else {
        return Ok(None);
    };
    Ok(then(response, move |lua, response: Message| {
        Execution::of(lua)?.run()?.allow_for_body(response.body.len());
        let headers = header_table(lua, &response, options.returns_duplicate_headers)?;
        let body = (!response.body.is_empty()).then(|| lua.create_string(&response.body)).transpose()?;
        Ok((headers, body))
    }))
}

fn options(table: &Table) -> mlua::Result<Options> {
    let mut options = Options::default();
    for entry in table.pairs::<String, Value>() {
        let (name, _) = entry?;
        match name.as_str() {
            "timeout_ms" => options.timeout_ms = table.raw_get(name)?,
            "asynchronous" => options.is_asynchronous = table.raw_get(name)?,
            "return_duplicate_headers" => options.returns_duplicate_headers = table.raw_get(name)?,
            "trace_sampled" => options.is_sampled = Some(table.raw_get(name)?),
            // A call gets no `x-forwarded-for`.
            "send_xff" => {}
            _ => return Err(mlua::Error::runtime(format!("\"{name}\" is not valid key for httpCall() options"))),
        }
    }
    Ok(options)
}

/// Reads a message. The value of a header is a string, or a list of strings for several fields.
pub(super) fn message(headers: &Table, body: Option<LuaString>) -> mlua::Result<Message> {
    let mut fields = vec![];
    let mut size = 0;
    let mut add = |name: &LuaString, value: LuaString| {
        let value = value.as_bytes();
        size += name.as_bytes().len() + value.len() + FIELD_OVERHEAD;
        if size > MAX_FIELD_BYTES {
            return Err(mlua::Error::runtime(format!("the headers exceed {} KiB", MAX_FIELD_BYTES >> 10)));
        }
        fields.push((lower_case(name), value.to_vec()));
        Ok(())
    };
    for entry in headers.pairs::<LuaString, mlua::Either<Table, LuaString>>() {
        match entry? {
            (name, mlua::Either::Left(values)) => values.sequence_values().try_for_each(|value| add(&name, value?))?,
            (name, mlua::Either::Right(value)) => add(&name, value)?,
        }
    }
    let body = body.map(|body| Bytes::copy_from_slice(&body.as_bytes())).unwrap_or_default();
    Ok(Message { fields, body })
}

/// Returns the headers of a response. Of several fields with one name the last counts, unless the script wants a list.
fn header_table(lua: &Lua, response: &Message, keeps_duplicates: bool) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, value) in &response.fields {
        let value = lua.create_string(value)?;
        match table.raw_get(name.as_str())? {
            Value::Table(list) => list.raw_push(value)?,
            Value::String(first) if keeps_duplicates => table.raw_set(name.as_str(), [first, value])?,
            _ => table.raw_set(name.as_str(), value)?,
        }
    }
    Ok(table)
}
