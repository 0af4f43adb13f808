//! Dynamic metadata and the filter context, and the conversion between their JSON and the values of Lua.

use mlua::{Lua, MetaMethod, MultiValue, Table, UserData, UserDataMethods, Value};
use serde_json::{Map, Number, Value as Json};

use super::host;
use crate::limits::MAX_METADATA;

/// Levels of tables in a value. It also ends a table that contains itself.
const MAX_DEPTH: usize = 32;
/// Bytes that each value counts as, apart from its text.
const VALUE_OVERHEAD: usize = 32;

pub(super) struct DynamicMetadata;

impl UserData for DynamicMetadata {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("get", |lua, _, filter: String| {
            host(lua)?.metadata(Some(&filter)).map(|entries| to_table(lua, &entries)).transpose()
        });
        methods.add_method("set", |lua, _, (filter, key, value): (String, String, Value)| {
            let value = Conversion { room: MAX_METADATA }.convert(&value, 0)?;
            host(lua)?.set_metadata(&filter, &key, value).map_err(mlua::Error::runtime)
        });
        methods.add_meta_method(MetaMethod::Pairs, |lua, _, ()| {
            let all = to_table(lua, &host(lua)?.metadata(None).unwrap_or_default())?;
            lua.globals().raw_get::<mlua::Function>("pairs")?.call::<MultiValue>(all)
        });
    }
}

/// Returns a table that can also be read by the method `get`.
pub(super) fn constant(lua: &Lua, entries: &Map<String, Json>) -> mlua::Result<Table> {
    let get = lua.create_function(|_, (table, key): (Table, Value)| table.raw_get::<Value>(key))?;
    let methods = lua.create_table_from([("get", get)])?;
    let table = to_table(lua, entries)?;
    table.set_metatable(Some(lua.create_table_from([("__index", methods)])?))?;
    Ok(table)
}

fn to_table(lua: &Lua, entries: &Map<String, Json>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (key, value) in entries {
        table.raw_set(key.as_str(), to_lua(lua, value)?)?;
    }
    Ok(table)
}

fn to_lua(lua: &Lua, value: &Json) -> mlua::Result<Value> {
    Ok(match value {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Boolean(*flag),
        Json::Number(number) => number.as_f64().map_or(Value::Nil, Value::Number),
        Json::String(text) => Value::String(lua.create_string(text)?),
        Json::Object(entries) => Value::Table(to_table(lua, entries)?),
        Json::Array(items) => {
            let list = lua.create_table()?;
            for (index, item) in items.iter().enumerate() {
                list.raw_set(index + 1, to_lua(lua, item)?)?;
            }
            Value::Table(list)
        }
    })
}

/// Converts one value of Lua. Tables may share parts, so its JSON can be far larger than the value.
struct Conversion {
    room: usize,
}

impl Conversion {
    fn convert(&mut self, value: &Value, depth: usize) -> mlua::Result<Json> {
        self.take(VALUE_OVERHEAD)?;
        Ok(match value {
            Value::Nil => Json::Null,
            Value::Boolean(flag) => Json::Bool(*flag),
            Value::Integer(number) => Json::from(*number),
            Value::Number(number) => Number::from_f64(*number).map_or(Json::Null, Json::Number),
            Value::String(text) => Json::String(self.text(text)?),
            Value::Table(_) if depth >= MAX_DEPTH => {
                return Err(mlua::Error::runtime(format!("metadata may have {MAX_DEPTH} levels of tables")));
            }
            // As in Envoy, an empty table is a map.
            Value::Table(list) if list.raw_len() > 0 => {
                let items = list.sequence_values().map(|item| self.convert(&item?, depth + 1));
                Json::Array(items.collect::<mlua::Result<_>>()?)
            }
            Value::Table(table) => {
                let mut entries = Map::new();
                for entry in table.pairs() {
                    let (key, value) = entry?;
                    entries.insert(self.text(&key)?, self.convert(&value, depth + 1)?);
                }
                Json::Object(entries)
            }
            other => {
                return Err(mlua::Error::runtime(format!(
                    "unexpected type '{}' in dynamicMetadata",
                    other.type_name()
                )));
            }
        })
    }

    fn text(&mut self, text: &mlua::LuaString) -> mlua::Result<String> {
        self.take(text.as_bytes().len())?;
        Ok(text.to_string_lossy())
    }

    fn take(&mut self, bytes: usize) -> mlua::Result<()> {
        let too_large = || mlua::Error::runtime(format!("metadata may have {} MiB", MAX_METADATA >> 20));
        self.room = self.room.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }
}
