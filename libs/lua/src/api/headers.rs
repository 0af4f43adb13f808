//! The headers or the trailers of a message.

use mlua::{Function, Lua, LuaString, MetaMethod, Table, UserData, UserDataMethods};

use super::host;
use crate::host::{Change, Section};

pub(super) struct HeaderMap(pub(super) Section);

impl UserData for HeaderMap {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("get", |lua, map, name| {
            let values = map.values(lua, &name)?;
            (!values.is_empty()).then(|| lua.create_string(values.join(&b','))).transpose()
        });
        methods.add_method("getAtIndex", |lua, map, (name, index): (LuaString, isize)| {
            let values = map.values(lua, &name)?;
            let value = usize::try_from(index).ok().and_then(|index| values.get(index));
            value.map(|value| lua.create_string(value)).transpose()
        });
        methods.add_method("getNumValues", |lua, map, name| Ok(map.values(lua, &name)?.len()));
        methods.add_method("add", |lua, map, (name, value): (LuaString, LuaString)| {
            map.change(lua, &name, Change::Add(&value.as_bytes()))
        });
        methods.add_method("replace", |lua, map, (name, value): (LuaString, LuaString)| {
            map.change(lua, &name, Change::Replace(&value.as_bytes()))
        });
        methods.add_method("remove", |lua, map, name| map.change(lua, &name, Change::Remove));
        methods.add_method("setHttp1ReasonPhrase", |lua, _, phrase: LuaString| {
            host(lua)?.set_reason_phrase(&phrase.as_bytes()).map_err(mlua::Error::runtime)
        });
        methods.add_meta_method(MetaMethod::Pairs, |lua, map, ()| map.iterator(lua));
    }
}

impl HeaderMap {
    fn values(&self, lua: &Lua, name: &LuaString) -> mlua::Result<Vec<Vec<u8>>> {
        Ok(host(lua)?.values(self.0, &lower_case(name)))
    }

    fn change(&self, lua: &Lua, name: &LuaString, change: Change<'_>) -> mlua::Result<()> {
        host(lua)?.change(self.0, &lower_case(name), change).map_err(mlua::Error::runtime)
    }

    /// Returns an iterator over a copy of the fields. The copy is in Lua, where it counts as the script's memory.
    fn iterator(&self, lua: &Lua) -> mlua::Result<Function> {
        let copy = lua.create_table()?;
        for (name, value) in host(lua)?.fields(self.0) {
            copy.raw_push(name)?;
            copy.raw_push(lua.create_string(value)?)?;
        }
        let mut index = 0;
        let next = lua.create_function_mut(move |_, copy: Table| {
            index += 2;
            Ok((copy.raw_get::<Option<LuaString>>(index - 1)?, copy.raw_get::<Option<LuaString>>(index)?))
        })?;
        next.bind(copy)
    }
}

pub(super) fn lower_case(name: &LuaString) -> String {
    String::from_utf8_lossy(&name.as_bytes()).to_ascii_lowercase()
}
