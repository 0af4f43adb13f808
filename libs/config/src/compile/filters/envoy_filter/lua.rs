//! Translates Envoy's Lua filter and its settings for routes. The parser has checked the code.

use std::sync::Arc;

use isthmus_lua::check;
use isthmus_mesh::model::filter::{Action, RouteScript, RouteSource, Script, ScriptLimits};
use serde_json::{Map, Value};

use super::{
    node::{Node, Translated},
    placement,
};

pub(super) fn filter(patch: &Node<'_>, name: String, config: &Node<'_>) -> Translated<Action> {
    let server_name = patch.at("match.listener.filter_chain.sni");
    if !server_name.is_absent() {
        return server_name.refuse(
            "a script cannot depend on it; insert the filter with disabled: true, and turn it on for a virtual host",
        );
    }
    config.ignore(&["stat_prefix"]);
    let routes_again = config.get("clear_route_cache");
    if !routes_again.flag_or(true)? {
        routes_again.note("the route is always chosen after the scripts, so the headers that they change count");
    }
    let inline = config.get("inline_code").optional(source)?;
    let default = config.get("default_source_code").optional(data_source)?;
    if inline.is_some() && default.is_some() {
        return config.refuse("Envoy takes only one of inline_code and default_source_code; remove one");
    }
    let named = config.get("source_codes").entries()?.into_iter();
    let named_sources = named.map(|(name, code)| Ok((name, data_source(&code)?))).collect::<Translated<_>>()?;
    let placement = placement::of(patch)?;
    Ok(Action::Script(Box::new(Script {
        name,
        placement,
        source: inline.or(default),
        named_sources,
        limits: ScriptLimits::default(),
    })))
}

/// Translates a `LuaPerRoute`, apart from `disabled`.
pub(super) fn of_route(name: String, config: &Node<'_>) -> Translated<Action> {
    let source = match config.get("source_code").optional(data_source)? {
        Some(inline) => Some(RouteSource::Inline(inline)),
        None => config.get("name").optional(Node::text)?.map(RouteSource::Named),
    };
    let written = config.get("filter_context");
    let context = match written.whole() {
        Value::Null => Map::new(),
        Value::Object(context) => context,
        _ => return written.refuse("write a map"),
    };
    Ok(Action::RouteScript(Box::new(RouteScript { name, source, context })))
}

/// Reads a `DataSource`.
fn data_source(written: &Node<'_>) -> Translated<Arc<str>> {
    let file = written.get("filename");
    if !file.is_absent() {
        return file.refuse("the proxy reads no script from a file; write it into inline_string");
    }
    let other = written.get("inline_bytes").or(written.get("environment_variable"));
    if !other.is_absent() {
        return other.refuse("the proxy reads no script from this field; write its text into inline_string");
    }
    source(&written.get("inline_string"))
}

fn source(written: &Node<'_>) -> Translated<Arc<str>> {
    let text = written.text()?;
    for warning in check::warnings(&text) {
        written.note(warning.to_string());
    }
    Ok(text.into())
}
