//! The runs of a script share its variables, as those of a worker of Envoy do.

use isthmus_lua::Failure;

use crate::host::{ENDLESS_CALL, Run, program};

/// It takes many time slices.
const LONG_LOOP: &str = "for _ = 1, 1e6 do end";

#[test]
fn runs_that_wait_see_the_changes_of_others_and_keep_their_own_requests() {
    let program = program(&format!(
        "count = (count or 0) + 1; pcall(function() {ENDLESS_CALL} end); print(count, input, handle:headers():get('a'))"
    ));
    let mut runs = ["a", "b", "c"].map(|input| Run::new(&program, input));
    assert!(runs.iter_mut().all(|run| run.settle().is_pending()));
    for run in runs {
        let expected = format!("3\t{0}\t{0}", run.notes.input);
        run.notes.answers_calls.set(true);
        assert_eq!(run.finish(), Ok(expected));
    }
}

#[test]
fn no_run_changes_a_variable_while_another_one_computes() {
    let program = program(&format!("user = input; {LONG_LOOP}; handle:body(); print(user)"));
    let mut runs = ["a", "b"].map(|input| Run::new(&program, input));
    assert!(runs.iter_mut().all(|run| run.poll().is_pending()));
    assert_eq!(runs.map(|run| run.finish().unwrap()), ["a", "b"]);
}

#[test]
fn a_run_that_exceeds_a_limit_does_not_reset_a_counter() {
    for (fault, failure) in [("while true do end", Failure::Time), ("string.rep('a', 2^30)", Failure::Memory)] {
        let program = program(&format!("count = (count or 0) + 1; if input == 'bad' then {fault} end; print(count)"));
        assert_eq!(Run::new(&program, "bad").finish(), Err(failure));
        assert_eq!(Run::new(&program, "").finish().unwrap(), "2");
    }
}

#[test]
fn an_abandoned_run_goes_on_until_it_waits() {
    let mut run = Run::new(&program(&format!("{LONG_LOOP}; print('before'); {ENDLESS_CALL}; print('after')")), "");
    assert!(run.poll().is_pending());
    run.notes.is_abandoned.set(true);
    assert_eq!(run.finish().unwrap(), "before");
}

#[test]
fn a_script_can_wait_where_it_cannot_yield() {
    for caller in ["string.gsub('a', 'a', call)", "coroutine.wrap(call)()"] {
        let mut run =
            Run::new(&program(&format!("local function call() print(type(({ENDLESS_CALL}))) end; {caller}")), "");
        assert!(run.settle().is_pending(), "{caller}");
        run.notes.answers_calls.set(true);
        assert_eq!(run.finish().unwrap(), "table", "{caller}");
    }
}
