//! Runs nft or iptables. A child process has the network namespace of the thread that starts it.

use std::{
    io::{ErrorKind, Write},
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::error::Error;

/// These programs take milliseconds. The limit keeps one namespace from holding up the node agent's work for others.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a program with a text on its standard input, and returns its output.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, Error> {
    run_within(TIMEOUT, program, arguments, input)
}

fn run_within(limit: Duration, program: &str, arguments: &[&str], input: &str) -> Result<String, Error> {
    let not_run = |cause: std::io::Error| match cause.kind() {
        ErrorKind::NotFound => Error::Missing(program.to_owned()),
        _ => Error::NotRun { program: program.to_owned(), cause },
    };
    let mut command = Command::new(program);
    // A read-only root filesystem has no place for the lock file. No other process in the pod needs the lock yet.
    command.env("XTABLES_LOCKFILE", "/dev/null").args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().map_err(not_run)?;
    let pid = Pid::from_child(&process);
    let (running, ended) = mpsc::channel::<()>();
    let kill_if_late = move || {
        let is_late = ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
        is_late && kill_process(pid, Signal::KILL).is_ok()
    };
    // Without a watchdog the program runs unwatched, which is better than a pod without rules.
    let watchdog = std::thread::Builder::new().spawn(kill_if_late).ok();
    if let Some(mut stdin) = process.stdin.take() {
        // If the program ends early, its error output has the reason.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = process.wait_with_output();
    drop(running);
    if watchdog.is_some_and(|watchdog| matches!(watchdog.join(), Ok(true))) {
        return Err(Error::Timeout { program: program.to_owned(), limit });
    }
    let output = output.map_err(not_run)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let line = errors.lines().map(str::trim).find(|line| !line.is_empty());
    let message = line.map_or_else(|| output.status.to_string(), str::to_owned);
    Err(Error::Failed { program: program.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_missing_or_fails_is_named() {
        let error = run("isthmus-no-such-program", &[], "").unwrap_err().to_string();
        assert!(error.contains("not on the PATH") && error.contains("image"), "{error}");
        let error = run("ls", &["--no-such-option"], "").unwrap_err().to_string();
        assert!(error.starts_with("ls failed: \""), "{error}");
        assert_eq!(run("cat", &[], "rules").unwrap(), "rules");
    }

    #[test]
    fn the_signal_that_ends_a_program_is_named_and_no_module_is_blamed() {
        let error = run("sh", &["-c", "kill -KILL $$"], "").unwrap_err();
        assert!(error.to_string().contains("SIGKILL") && !error.lacks_module(), "{error}");
    }

    #[test]
    fn a_program_that_hangs_is_killed() {
        let result = run_within(Duration::from_millis(10), "tail", &["-f", "/dev/null"], "");
        assert!(matches!(result, Err(Error::Timeout { .. })), "{result:?}");
    }
}
