//! An irreversible command asks in a terminal, and nowhere else. There is no mesh, so a command that goes on says so.

use std::{
    io::Write,
    process::{Command, Stdio},
};

/// Runs `cluster eject` and the rest of a shell's line in a terminal, types an answer, and returns the screen.
fn eject_in_terminal(rest: &str, answer: &str) -> String {
    let state = tempfile::tempdir().unwrap();
    let mut terminal = Command::new("script")
        .args(["--quiet", "--command", &format!("\"$ISTHMUS\" cluster eject us-west {rest}"), "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("ISTHMUS", env!("CARGO_BIN_EXE_isthmus"))
        .env("ISTHMUS_STATE_DIR", state.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script(1) of util-linux is installed");
    terminal.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
    String::from_utf8(terminal.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn in_a_terminal_only_yes_lets_an_ejection_go_on() {
    for (answer, outcome) in [("y\n", "no mesh in"), ("n\n", "nothing was changed"), ("\n", "nothing was changed")] {
        let screen = eject_in_terminal("", answer);
        assert!(screen.contains("Eject us-west from the mesh?") && screen.contains(outcome), "{answer:?}: {screen}");
    }
}

#[test]
fn a_script_is_not_asked_even_if_it_was_started_in_a_terminal() {
    for rest in ["--yes", "</dev/null", "2>&1 | cat"] {
        let screen = eject_in_terminal(rest, "");
        assert!(screen.contains("no mesh in") && !screen.contains("[y/N]"), "{rest}: {screen}");
    }
}

#[test]
fn the_end_of_input_ends_the_line_of_the_question() {
    let screen = eject_in_terminal("", "\x04");
    assert!(screen.contains("[y/N] \r\n") && screen.contains("nothing was changed"), "{screen}");
}
