//! A script harms only its own run.

use std::{cell::Cell, rc::Rc, task::Poll, time::Duration};

use isthmus_lua::{
    Engine, Failure, Program,
    limits::{Limits, MAX_RUNS},
};

use crate::host::{ENDLESS_CALL, Run, program, run};

/// Ways to run for ever, or for hours, with few instructions or none.
const ENDLESS: [&str; 14] = [
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "local function spin() while true do end end; while true do xpcall(spin, spin) end",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "while true do load(function() while true do end end) end",
    "error(setmetatable({}, {__tostring = function() while true do end end}))",
    "tostring(setmetatable({}, {__tostring = tostring}))",
    "pairs(setmetatable({}, {__pairs = pairs}))",
    "ipairs(setmetatable({}, {__ipairs = ipairs}))",
    "table.insert({}, -2^31, 1)",
    "table.sort({1, 2}, function() while true do end end)",
    "string.rep('a', 60000):find('(.-)(.-)(.-)b')",
    "string.rep('a', 60000):gsub('', string.rep('%0', 100000))",
    "while true do handle:body() end",
];

#[test]
fn an_endless_script_lets_others_run_meanwhile_and_is_stopped() {
    for endless in ENDLESS {
        let program = program(&format!("if input == 'bad' then {endless} end; print('done')"));
        Run::new(&program, "good").finish().unwrap();
        let mut bad = Run::new(&program, "bad");
        assert!(bad.poll().is_pending(), "{endless}");
        // With `load` a script counts as stateful, so its runs take turns.
        if !endless.contains("load(") {
            assert_eq!(Run::new(&program, "good").finish().as_deref(), Ok("done"), "{endless}");
        }
        assert_eq!(bad.finish(), Err(Failure::Time), "{endless}");
        assert_eq!(Run::new(&program, "good").finish().as_deref(), Ok("done"), "{endless}");
    }
}

#[test]
fn a_script_cannot_take_more_memory_than_its_limit_or_ignore_the_lack() {
    for greedy in [
        "local text = 'a'; while true do text = text .. text end",
        "pcall(string.rep, 'a', 2^30); print('went on')",
        "local all = {}; for index = 1, 100 do all[index] = string.rep('a', 2^20) .. index end",
        "local large = string.rep('a', 2^20); large:gsub('a', {a = large})",
        "handle:base64Escape(string.rep('a', 15 * 2^20))",
    ] {
        assert_eq!(run(greedy), Err(Failure::Memory), "{greedy}");
    }
}

#[test]
fn garbage_does_not_count_against_the_limit() {
    let script = "local text = string.rep('a', 2^20); for _ = 1, 60 do text = text .. 'b' end; print(#text)";
    assert_eq!(run(script).as_deref(), Ok("1048636"));
}

#[test]
fn a_leak_fails_no_run_because_its_instance_is_replaced() {
    let program = program("leak = leak or {}; leak[#leak + 1] = string.rep('a', 2^20) .. #leak; print(#leak)");
    let logs: Vec<_> = (0..60).map(|_| Run::new(&program, "").finish().unwrap()).collect();
    assert_eq!(logs[..3], ["1", "2", "3"]);
    let reset = logs.iter().position(|log| log.contains("are reset")).unwrap();
    assert_eq!(logs[reset + 1], "1");
}

#[test]
fn runs_that_hold_all_memory_of_their_script_leave_enough_for_a_small_run_and_for_other_scripts() {
    let source = format!(
        "function envoy_on_request(handle) local input = handle:headers():get('input')
            if input ~= '' then local held = string.rep(input, 2^22); {ENDLESS_CALL} end
        end"
    );
    let engine = Rc::new(Engine::default());
    let program = Program::new(&engine, source.as_str().into());
    let mut holders: Vec<_> = (10..34).map(|number| Run::new(&program, &number.to_string())).collect();
    let results: Vec<_> = holders.iter_mut().map(Run::settle).collect();
    assert!(results[0].is_pending());
    assert_eq!(results[23], Poll::Ready(Err(Failure::Memory)));
    assert!(Run::new(&program, "").finish().is_ok());
    assert!(Run::new(&Program::new(&engine, source.into()), "ab").settle().is_pending());
    drop(holders);
    assert!(Run::new(&program, "ab").settle().is_pending());
}

#[test]
fn recursion_through_the_library_does_not_overflow_the_stack() {
    for recursive in [
        "local function f() ('a'):gsub('a', f) end; f()",
        "local function f() table.sort({1, 2}, f) end; f()",
        "local function f() coroutine.wrap(f)() end; f()",
        "local list = {table.sort}; list[2] = list; table.sort(list, table.sort)",
        "local function f() return string.format('%s', setmetatable({}, {__tostring = f})) end; f()",
        "local function f() return 1 + f() end; f()",
        "local function f() return 1 + f() end; pcall(f)",
    ] {
        assert_eq!(run(recursive), Err(Failure::Stack), "{recursive}");
    }
}

#[test]
fn a_script_may_hold_many_iterators() {
    let script = "local all = {}; for index = 1, 4200 do all[index] = ('a'):gmatch('a') end; print(all[4200]())";
    // A debug build may be too slow for that many, but must not panic.
    assert!(matches!(run(script).as_deref(), Ok("a") | Err(Failure::Time)));
}

#[test]
fn values_that_share_their_parts_are_refused_before_they_are_copied() {
    for (statements, reason) in [
        ("local t = {}; t.t = t; handle:streamInfo():dynamicMetadata():set('a', 'b', t)", "levels"),
        (
            "local t = {1}; for _ = 1, 30 do t = {t, t} end; handle:streamInfo():dynamicMetadata():set('a', 'b', t)",
            "MiB",
        ),
        ("local t = {}; for i = 1, 1000 do t[i] = ('a'):rep(1000) end; handle:respond({a = t})", "KiB"),
    ] {
        let result = run(statements);
        assert!(matches!(&result, Err(Failure::Error(text)) if text.contains(reason)), "{statements}: {result:?}");
    }
}

#[test]
fn a_dropped_run_ends_even_if_its_script_catches_errors() {
    let program = program(&format!("while true do pcall(function() {ENDLESS_CALL} end); print('caught') end"));
    let mut run = Run::new(&program, "");
    assert!(run.settle().is_pending());
    let notes = Rc::clone(&run.notes);
    drop(run);
    assert!(notes.log.borrow().is_empty());
    assert_eq!(Rc::strong_count(&notes), 1);
}

#[test]
fn open_runs_are_limited() {
    let program = program(&format!("if input == 'wait' then {ENDLESS_CALL} end"));
    let mut waiting: Vec<_> = (0..MAX_RUNS).map(|_| Run::new(&program, "wait")).collect();
    assert!(waiting.iter_mut().all(|run| run.settle().is_pending()));
    assert_eq!(Run::new(&program, "").finish(), Err(Failure::Overflow));
    waiting.pop();
    assert!(Run::new(&program, "").finish().is_ok());
}

#[test]
fn the_meter_counts_waiting_and_idle_instances_until_they_are_dropped() {
    let bytes = Rc::new(Cell::new(0));
    let metered = Rc::clone(&bytes);
    let engine = Rc::new(Engine::metered(move |total| metered.set(total)));
    let waits = format!("if handle:headers():get('input') == 'wait' then {ENDLESS_CALL} end");
    let source = format!("kept = ('a'):rep(2^20); function envoy_on_request(handle) {waits} end");
    let program = Program::new(&engine, source.into());
    let mut waiting = Run::new(&program, "wait");
    assert!(waiting.settle().is_pending());
    let of_waiting = bytes.get();
    assert!(of_waiting > 1 << 20);
    Run::new(&program, "").finish().unwrap();
    assert!(bytes.get() < of_waiting + (1 << 20), "both runs have the same state");
    drop(waiting);
    drop(program);
    assert_eq!(bytes.get(), 0);
}

#[test]
fn a_host_can_raise_the_limits() {
    for demanding in ["local began = os.clock(); while os.clock() < began + 0.4 do end", "string.rep('a', 40 * 2^20)"] {
        let run = Run::new(&program(demanding), "");
        run.notes.limits.set(Limits { time: Duration::from_secs(60), memory: 128 << 20 });
        assert_eq!(run.finish().as_deref(), Ok(""), "{demanding}");
    }
}
