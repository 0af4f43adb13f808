//! `string.find`, `match`, `gmatch` and `gsub`.
//!
//! A pattern such as `^%s*(.-)%s*$` takes time by the square of a header that a client chooses, and others take longer still.
//! LuaJIT's matcher cannot be interrupted, so these functions replace it. A property test compares the two.

mod class;
mod matcher;

use std::{cell::Cell, ops::Range};

use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use self::matcher::{Capture, Matcher};
use crate::execution::{Execution, Scratch};

/// The bytes without which a pattern is plain text.
const SPECIALS: &[u8] = b"^$*+?.([%-";

pub(crate) fn install(lua: &Lua) -> mlua::Result<()> {
    let library: Table = lua.globals().raw_get("string")?;
    library.raw_set("find", lua.create_function(find)?)?;
    library.raw_set("match", lua.create_function(first_match)?)?;
    library.raw_set("gmatch", lua.create_function(gmatch)?)?;
    library.raw_set("gsub", lua.create_function(gsub)?)
}

fn find(lua: &Lua, arguments: (LuaString, LuaString, Option<f64>, bool)) -> mlua::Result<MultiValue> {
    let (subject, pattern, init, is_plain) = arguments;
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let Some(start) = start_of(init, subject.len()) else { return Ok(no_match()) };
    if is_plain || !pattern.iter().any(|byte| SPECIALS.contains(byte)) {
        let found = subject.get(start..).and_then(|rest| memchr::memmem::find(rest, &pattern));
        return Ok(found.map_or_else(no_match, |at| positions(start + at..start + at + pattern.len())));
    }
    let execution = Execution::of(lua)?;
    let check = || execution.check(lua);
    let mut matcher = Matcher::new(&subject, &pattern, &check).with_anchor();
    let Some(found) = matcher.search(start)? else { return Ok(no_match()) };
    let mut results = positions(found);
    results.extend(captures(lua, &matcher, None)?);
    Ok(results)
}

fn first_match(lua: &Lua, arguments: (LuaString, LuaString, Option<f64>)) -> mlua::Result<MultiValue> {
    let (subject, pattern, init) = arguments;
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let Some(start) = start_of(init, subject.len()) else { return Ok(no_match()) };
    let execution = Execution::of(lua)?;
    let check = || execution.check(lua);
    let mut matcher = Matcher::new(&subject, &pattern, &check).with_anchor();
    match matcher.search(start)? {
        Some(found) => captures(lua, &matcher, Some(found)),
        None => Ok(no_match()),
    }
}

fn gmatch(lua: &Lua, arguments: (LuaString, LuaString)) -> mlua::Result<Function> {
    let next_start = Cell::new(0);
    let next = lua.create_function(move |lua, (subject, pattern): (LuaString, LuaString)| {
        let subject = subject.as_bytes();
        let pattern = pattern.as_bytes();
        let execution = Execution::of(lua)?;
        let check = || execution.check(lua);
        let mut matcher = Matcher::new(&subject, &pattern, &check);
        let Some(found) = matcher.search(next_start.get())? else { return Ok(MultiValue::new()) };
        // An empty match would be found again.
        next_start.set(found.end + usize::from(found.is_empty()));
        captures(lua, &matcher, Some(found))
    })?;
    // Lua holds the strings. mlua has room for only 8,000 references from Rust, and panics beyond that.
    next.bind(arguments)
}

fn gsub(lua: &Lua, arguments: (LuaString, LuaString, Value, Option<f64>)) -> mlua::Result<(LuaString, usize)> {
    let (subject, pattern, replacement, most) = arguments;
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let replacement = match replacement {
        Value::Table(_) | Value::Function(_) => replacement,
        other => Value::String(text_of(lua, other, "bad argument #3 to 'gsub' (string/function/table expected)")?),
    };
    let most = most.map_or(usize::MAX, |most| most as usize);
    let execution = Execution::of(lua)?;
    // A replacement may call this function again, without an instruction of Lua in between.
    execution.check(lua)?;
    let check = || execution.check(lua);
    let mut matcher = Matcher::new(&subject, &pattern, &check).with_anchor();
    let mut output = Scratch::new(&execution);
    let mut copied = 0;
    let mut next_start = 0;
    let mut count = 0;
    while count < most
        && let Some(found) = matcher.search(next_start)?
    {
        count += 1;
        output.extend(lua, matcher.text(copied..found.start))?;
        copied = found.end;
        next_start = found.end + usize::from(found.is_empty());
        replace(lua, &mut matcher, found, &replacement, &mut output)?;
        if matcher.is_anchored() {
            break;
        }
    }
    output.extend(lua, matcher.text(copied..subject.len()))?;
    Ok((lua.create_string(output.bytes())?, count))
}

/// Writes what stands for one match.
fn replace(
    lua: &Lua,
    matcher: &mut Matcher<'_>,
    found: Range<usize>,
    replacement: &Value,
    output: &mut Scratch<'_>,
) -> mlua::Result<()> {
    let value: Value = match replacement {
        Value::String(template) => return expand(lua, matcher, found, &template.as_bytes(), output),
        Value::Table(table) => table.get(to_value(lua, matcher, matcher.capture(0, found.clone())?)?)?,
        Value::Function(function) => function.call(captures(lua, matcher, Some(found.clone()))?)?,
        _ => Value::Nil,
    };
    match value {
        Value::Nil | Value::Boolean(false) => output.extend(lua, matcher.text(found)),
        other => output.extend(lua, &text_of(lua, other, "invalid replacement value")?.as_bytes()),
    }
}

/// Writes a replacement in which `%1` to `%9` stand for the captures, and `%0` for the match.
fn expand(
    lua: &Lua,
    matcher: &mut Matcher<'_>,
    found: Range<usize>,
    template: &[u8],
    output: &mut Scratch<'_>,
) -> mlua::Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        matcher.step(1)?;
        // As in LuaJIT, a `%` at the end escapes the NUL behind the string.
        match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
            None => output.extend(lua, &[byte])?,
            Some(b'0') => output.extend(lua, matcher.text(found.clone()))?,
            Some(digit @ b'1'..=b'9') => match matcher.capture(usize::from(digit - b'1'), found.clone())? {
                Capture::Text(range) => output.extend(lua, matcher.text(range))?,
                Capture::Position(at) => output.extend(lua, (at + 1).to_string().as_bytes())?,
            },
            Some(escaped) => output.extend(lua, &[escaped])?,
        }
    }
    Ok(())
}

/// Returns the captures of the last match. `whole` stands in for them if the pattern has none.
fn captures(lua: &Lua, matcher: &Matcher<'_>, whole: Option<Range<usize>>) -> mlua::Result<MultiValue> {
    let count = matcher.capture_count().max(usize::from(whole.is_some()));
    let whole = whole.unwrap_or_default();
    (0..count).map(|index| to_value(lua, matcher, matcher.capture(index, whole.clone())?)).collect()
}

fn to_value(lua: &Lua, matcher: &Matcher<'_>, capture: Capture) -> mlua::Result<Value> {
    match capture {
        Capture::Text(range) => lua.create_string(matcher.text(range)).map(Value::String),
        Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
    }
}

/// Returns a string, or a number as a string.
fn text_of(lua: &Lua, value: Value, otherwise: &str) -> mlua::Result<LuaString> {
    lua.coerce_string(value)?.ok_or_else(|| mlua::Error::runtime(otherwise))
}

/// Returns the offset for the argument `init`, which counts from 1 or from the end. `None`: it is beyond the end.
fn start_of(init: Option<f64>, length: usize) -> Option<usize> {
    let init = init.map_or(1, |init| init as isize);
    let start =
        if init < 0 { length.saturating_sub(init.unsigned_abs()) } else { init.unsigned_abs().saturating_sub(1) };
    (start <= length).then_some(start)
}

fn positions(found: Range<usize>) -> MultiValue {
    [found.start + 1, found.end].into_iter().map(|at| Value::Number(at as f64)).collect()
}

fn no_match() -> MultiValue {
    std::iter::once(Value::Nil).collect()
}
