//! What a script has of the standard library, and how its errors read.

use std::rc::Rc;

use isthmus_lua::{Engine, Failure, Program};

use crate::host::{Run, program, run};

#[test]
fn a_script_has_exactly_these_global_variables() {
    let list = "local function list(all) local names = {}; for name in pairs(all) do names[#names + 1] = name end
        table.sort(names); print(table.concat(names, ' ')) end; list(_G); list(os); list(debug)";
    let expected = "EnvoyTimestampResolution _G _VERSION assert bit collectgarbage coroutine debug envoy_on_request error \
        gcinfo getfenv getmetatable ipairs load loadstring math next os pairs pcall print rawequal rawget rawlen rawset \
        require select setfenv setmetatable string table tonumber tostring type unpack xpcall\n\
        clock date difftime getenv time\ntraceback";
    assert_eq!(run(list).unwrap(), expected);
}

#[test]
fn neither_bytecode_nor_the_foreign_function_interface_can_be_loaded() {
    assert_eq!(run(r"print(load('\27LJ\2'), string.dump)").unwrap(), "nil\tnil");
    // A literal of 64 bits makes LuaJIT load that interface for itself.
    assert_eq!(run("print(1LL, ffi, (pcall(require, 'ffi')))").unwrap(), "1LL\tnil\tfalse");
}

#[test]
fn the_replaced_functions_do_what_the_originals_do() {
    for (statements, expected) in [
        ("print(pcall(error, 'a'))", "false\ta"),
        ("print(pcall(math.max, 1, 2))", "true\t2"),
        ("print(xpcall(error, function(text) return text .. 'b' end, 'a'))", "false\tab"),
        ("local f = coroutine.wrap(function(a) return coroutine.yield(a + 1) end); print(f(1), f(5))", "2\t5"),
        ("print(load('return 1 + 1')(), load('return a', 'b', 't', {a = 3})())", "2\t3"),
        ("local t = {1, 3}; table.insert(t, 2, 2); table.insert(t, 4); print(table.concat(t))", "1234"),
        ("local t = {2, 3, 1}; table.sort(t); print(table.concat(t))", "123"),
        ("print(require('bit').bxor(1, 3), select(2, pcall(handle.respond, handle)):sub(1, 13))", "2\tscript:2: bad"),
    ] {
        assert_eq!(run(statements).as_deref(), Ok(expected), "{statements}");
    }
}

#[test]
fn an_error_names_its_line_and_leaves_the_global_variables() {
    let program =
        program("count = (count or 0) + 1\nif input ~= '' then handle:headers():add('a', nil) end; print(count)");
    let failure = Run::new(&program, "fail").finish().unwrap_err();
    assert!(failure.to_string().starts_with("script:3: bad argument #2 to 'add'"), "{failure}");
    assert_eq!(Run::new(&program, "").finish().unwrap(), "2");
    assert_eq!(run("\nerror('a')"), Err(Failure::Error("script:3: a".into())));
}

#[test]
fn an_answer_ends_the_script_even_within_pcall() {
    assert_eq!(run("print(1); pcall(handle.respond, handle, {[':status'] = 403}); print(2)").unwrap(), "1");
}

#[test]
fn an_error_outside_the_functions_fails_every_run() {
    let program = Program::new(&Rc::new(Engine::default()), "function envoy_on_request() end\nerror('a')".into());
    for _ in 0..2 {
        assert_eq!(Run::new(&program, "").finish(), Err(Failure::Load("script:2: a".into())));
    }
}

#[test]
fn each_state_has_random_numbers_of_its_own_until_a_request_sets_the_seed() {
    let draw = |outside: &str, inside: &str| {
        let source = format!("{outside} function envoy_on_request() {inside} print(math.random()) end");
        Run::new(&Program::new(&Rc::new(Engine::default()), source.into()), "").finish().unwrap()
    };
    let seed = "math.randomseed(7)";
    assert_ne!(draw("", ""), draw("", ""));
    assert_ne!(draw(seed, ""), draw(seed, ""));
    assert_eq!(draw("", seed), draw("", seed));
}
