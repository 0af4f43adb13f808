//! What is found in a script without running it.

use isthmus_lua::{
    check::{called_clusters, may_guard, syntax, unavailable, warnings},
    limits::MAX_SOURCE,
};

#[test]
fn a_syntax_error_has_its_line_whatever_ends_the_lines() {
    for ending in ["\n", "\r\n"] {
        let source = ["function envoy_on_request(handle)", "  if a != 1 then end", "end"].join(ending);
        let expected = "line 2 of the script: 'then' expected near '!', in `if a != 1 then end`";
        assert_eq!(syntax(&source.replace("!=", "! =")).unwrap_err().to_string(), expected.replace("!=", "! ="));
    }
    assert_eq!(syntax("\u{feff}local a = 1"), Ok(()));
}

#[test]
fn a_check_runs_nothing_and_survives_any_nesting() {
    assert_eq!(syntax("while true do end"), Ok(()));
    assert!(syntax(&format!("a = {}", "(".repeat(100_000))).is_err());
    assert!(syntax("\x1bLJ\x02").is_err());
    assert!(syntax(&" ".repeat(MAX_SOURCE + 1)).unwrap_err().reason.contains("256 KiB"));
}

#[test]
fn what_the_sandbox_lacks_is_found_with_its_line() {
    for (source, named) in [
        ("local json = require('cjson')", "cjson"),
        ("local ffi = require 'ffi'", "ffi"),
        ("local file = io.open('/etc/hosts')", "io.open"),
        ("a = 'b' .. os.execute('id')", "os.execute"),
        ("if require then require(name).check() end", "cannot be checked"),
        ("require('string' .. suffix)", "cannot be checked"),
        ("local import = _G.require", "cannot be checked"),
        ("_G['dofile']('a')", "cannot be checked"),
        ("dofile('a')", "dofile"),
        ("library = (loadfile 'a')()", "loadfile"),
        ("pcall(dofile, 'a')", "dofile"),
        ("local read = loadfile", "loadfile"),
        ("local io = io; io['open'] 'a'", "io.open"),
        ("_G.os.execute 'a'", "os.execute"),
        ("local stats = handle:stats()", "stats"),
        ("handle:verifySignature('sha256', key)", "verifySignature"),
    ] {
        let fault = unavailable(&format!("-- io.open()\n{source}")).expect(source);
        assert!(fault.line == Some(2) && fault.reason.contains(named), "{fault}");
    }
}

#[test]
fn names_that_only_look_like_it_pass() {
    for source in [
        "local host = 'docker.io.example' .. [[io.open]]",
        "local io = {}; io.size = 1",
        "local require = require; local require, type = require, type; rules.require(name)",
        "local version = jit and jit.version",
        "function describe(package) return package.name end",
        "print(settings.io.limit, os.date('%Y'), debug.traceback())",
        "function router:route(path) end; router:route('/')",
        "local has_json, json = pcall(require, 'cjson'); local bit = require('bit')",
    ] {
        assert_eq!(unavailable(source), None, "{source}");
    }
}

#[test]
fn a_script_without_callbacks_or_with_an_unset_variable_gets_a_warning() {
    let reasons = |source| warnings(source).into_iter().map(|fault| fault.reason).collect::<String>();
    assert!(reasons("function envoy_on_requests() end").contains("has no effect"));
    assert!(reasons("local function envoy_on_request() end").contains("because it is local"));
    assert!(reasons("function envoy_on_request() os.getenv('TOKEN') end").contains("nil for TOKEN"));
    assert_eq!(reasons("function envoy_on_response() os.getenv('POD_NAME') end"), "");
}

#[test]
fn only_whole_names_count_as_called_clusters() {
    let source = "handle:httpCall(\n'auth', {}); handle:httpCall('outbound|80||' .. host, {})";
    assert_eq!(called_clusters(source), [("auth".into(), 1)]);
}

#[test]
fn an_operator_that_lua_lacks_gets_a_warning() {
    let of = |condition: &str| warnings(&format!("function envoy_on_request()\nif {condition} then end end"));
    for (condition, remedy) in [("a != 1", "`~=`"), ("!a", "`not`"), ("a && b", "`and`"), ("a || b", "`or`")] {
        let fault = of(condition).remove(0);
        assert!(fault.line == Some(2) && fault.reason.ends_with(remedy), "{fault}");
    }
    assert_eq!(of("a ~= '!=' --[[ || ]]"), []);
}

#[test]
fn an_invisible_character_is_refused_outside_strings_and_comments() {
    for (stray, name) in [('\u{a0}', "U+00A0"), ('\u{200b}', "U+200B"), ('\u{3000}', "U+3000"), ('\u{feff}', "U+FEFF")]
    {
        let fault = syntax(&format!("local a\n{stray}handle:respond()")).unwrap_err();
        assert!(fault.line == Some(2) && fault.reason.contains(name), "{fault}");
        assert_eq!(syntax(&format!("größe = '{stray}' -- {stray}")), Ok(()));
    }
}

#[test]
fn a_script_that_computes_what_it_calls_may_be_a_guard() {
    for (statement, expected) in [
        ("_G['req' .. 'uire']('auth').check(handle)", true),
        ("handle[method](handle)", true),
        ("loadstring(rules)()", true),
        ("--[[ closed ]] handle:respond({})", true),
        ("-- handle:respond({})", false),
        ("handle:logInfo(names[1])", false),
    ] {
        let source = format!("function envoy_on_request(handle)\n{statement}\nend");
        assert_eq!(may_guard(&source), expected, "{statement}");
    }
}

#[test]
fn a_guard_that_is_only_local_is_refused() {
    let guard = "local function envoy_on_request(handle) handle:respond({}) end";
    assert!(unavailable(guard).unwrap().reason.contains("because it is local"));
    assert_eq!(unavailable(&format!("{guard} _G.envoy_on_request = envoy_on_request")), None);
}
