//! The sandbox's patterns give what LuaJIT's own give.

use std::rc::Rc;

use isthmus_lua::Program;
use mlua::Lua;
use proptest::{prelude::*, sample::select};

use crate::host::{Run, program};

/// Describes the results of all four functions for the subject, pattern, replacement and number in `input`.
const DESCRIBE: &str = r"
    local subject, pattern, replacement, number = load('return ' .. input)()
    local parts = {}
    local function note(succeeded, ...)
      parts[#parts + 1] = succeeded and select('#', ...) or 'error'
      for index = 1, succeeded and select('#', ...) or 0 do
        local value = select(index, ...)
        parts[#parts + 1] = type(value) .. ':' .. tostring(value)
      end
    end
    note(pcall(string.find, subject, pattern, number))
    note(pcall(string.find, subject, pattern, number, true))
    note(pcall(string.match, subject, pattern, number))
    note(pcall(string.gsub, subject, pattern, replacement, number))
    note(pcall(string.gsub, subject, pattern, {a = 'x', b = false, [1] = 2.5, ['1'] = true}))
    note(pcall(string.gsub, subject, pattern, function(first, second) return second end))
    note(pcall(function() for first, second in subject:gmatch(pattern) do note(true, first, second) end end))
    local description = table.concat(parts, ' ')";

const ITEMS: [&str; 36] = [
    "a", "b", "1", " ", ".", "%a", "%d", "%s", "%W", "%p", "%z", "%.", "%", "*", "+", "-", "?", "(", ")", "()", "(.-)",
    "(%w+)", "[", "]", "[^", "[ab]", "[^a]", "[a-c%d]", "^", "$", "%b()", "%b", "%f[%w]", "%f", "%1", "%2",
];

thread_local! {
    static OURS: Rc<Program> = program(&format!("{DESCRIBE}; print(description)"));
    static LUAJIT: Lua = Lua::new();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn patterns_match_as_in_luajit(
        subject in r"[ab1 ().\]^-]{0,8}",
        items in prop::collection::vec(select(&ITEMS[..]), 0..6),
        replacement in "(x|%0|%1|%2|%%|%y){0,2}",
        number in prop::option::of(-3_i32..10),
    ) {
        let number = number.map_or("nil".into(), |number| number.to_string());
        let input = format!("'{subject}', '{}', '{replacement}', {number}", items.concat());
        let ours = OURS.with(|program| Run::new(program, &input).finish().unwrap());
        let source = format!("local input = ...; {DESCRIBE}; return description");
        let theirs: String = LUAJIT.with(|lua| lua.load(source).call(input.as_str()).unwrap());
        prop_assert_eq!(ours, theirs, "{}", input);
    }
}
