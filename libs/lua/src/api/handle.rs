//! The argument of `envoy_on_request` and `envoy_on_response`.

use std::time::UNIX_EPOCH;

use base64::{Engine, engine::general_purpose::STANDARD};
use mlua::{AnyUserData, Function, Lua, LuaString, Table, UserDataFields, UserDataMethods};
use serde_json::Map;

use super::{
    body,
    connection::{Connection, StreamInfo},
    headers::HeaderMap,
    host, http_call, metadata, waiting,
};
use crate::{
    execution::{Execution, Stop},
    host::{LogLevel, Section},
};

/// The values of `EnvoyTimestampResolution`.
pub(super) const MILLISECOND: u8 = 0;
pub(super) const MICROSECOND: u8 = 1;

const LOG_METHODS: [(&str, LogLevel); 6] = [
    ("logTrace", LogLevel::Trace),
    ("logDebug", LogLevel::Debug),
    ("logInfo", LogLevel::Info),
    ("logWarn", LogLevel::Warn),
    ("logErr", LogLevel::Error),
    ("logCritical", LogLevel::Error),
];

/// A chunk that returns a function, which always returns the chunk's argument.
const CONSTANT: &str = "local object = ... return function() return object end";

struct Handle;

/// Returns the handle of a Lua state.
pub(super) fn create(lua: &Lua) -> mlua::Result<AnyUserData> {
    // Nearly every run asks for these. An object for each call would be garbage with a finalizer, whose collection costs a
    // small script more than its work does.
    let constant = lua.load(CONSTANT).set_name("=sandbox").into_function()?;
    let headers: Function = constant.call(HeaderMap(Section::Headers))?;
    let stream_info: Function = constant.call(StreamInfo)?;
    let connection: Function = constant.call(Connection)?;
    let waiting = waiting::Methods::new(lua)?;
    let whole_body =
        waiting.create(lua, |lua, (_, always_wraps): (AnyUserData, bool)| body::whole(lua, always_wraps))?;
    let body_chunks: Function = constant.call(waiting.create(lua, |lua, ()| body::next_chunk(lua))?)?;
    let trailers = waiting.create(lua, |lua, ()| body::trailers(lua))?;
    let call = waiting.create(lua, http_call::call)?;
    lua.register_userdata_type::<Handle>(|registry| {
        registry.add_field("headers", headers);
        registry.add_field("streamInfo", stream_info);
        registry.add_field("connection", connection);
        registry.add_field("body", whole_body);
        registry.add_field("bodyChunks", body_chunks);
        registry.add_field("trailers", trailers);
        registry.add_field("httpCall", call);
        add_methods(registry);
    })?;
    lua.create_any_userdata(Handle)
}

fn add_methods(methods: &mut impl UserDataMethods<Handle>) {
    methods.add_method("respond", |lua, _, (headers, body)| respond(lua, &headers, body));
    // No patch that gives a route metadata is translated, so no route has any.
    methods.add_method("metadata", |lua, _, ()| metadata::constant(lua, &Map::new()));
    methods.add_method("filterContext", |lua, _, ()| metadata::constant(lua, &host(lua)?.filter_context()));
    // The route is always chosen after the scripts.
    methods.add_method("clearRouteCache", |_, _, ()| Ok(()));
    methods.add_method("base64Escape", |_, _, text: LuaString| Ok(STANDARD.encode(text.as_bytes())));
    methods.add_method("timestamp", |_, _, resolution| timestamp(resolution));
    methods.add_method("timestampString", |_, _, resolution| timestamp_string(resolution));
    for (name, level) in LOG_METHODS {
        methods.add_method(name, move |lua, _, text: LuaString| {
            host(lua)?.log(level, &text.as_bytes());
            Ok(())
        });
    }
}

/// Answers the request, and ends the script.
fn respond(lua: &Lua, headers: &Table, body: Option<LuaString>) -> mlua::Result<()> {
    let execution = Execution::of(lua)?;
    let response = http_call::message(headers, body)?;
    execution.host()?.respond(response).map_err(mlua::Error::runtime)?;
    Err(execution.stop(Stop::Finished))
}

fn timestamp(resolution: Option<u8>) -> mlua::Result<f64> {
    match resolution.unwrap_or(MILLISECOND) {
        MILLISECOND => Ok(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as f64),
        _ => Err(mlua::Error::runtime("timestamp format must be MILLISECOND.")),
    }
}

fn timestamp_string(resolution: Option<u8>) -> mlua::Result<String> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    match resolution.unwrap_or(MILLISECOND) {
        MILLISECOND => Ok(now.as_millis().to_string()),
        MICROSECOND => Ok(now.as_micros().to_string()),
        _ => Err(mlua::Error::runtime("timestamp format must be MILLISECOND or MICROSECOND.")),
    }
}
