//! Runs the binary in tests, and checks its output and its processes.

use std::{
    ffi::OsString,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::mpsc::{Receiver, channel},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// How long to wait for an expected event. It takes far less time, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// A state directory, and the mesh that may run in it. The mesh is stopped when this is dropped.
pub struct TestMesh {
    folder: tempfile::TempDir,
    number: u8,
}

impl TestMesh {
    /// Creates a directory. `number` is the second octet of the mesh's addresses; concurrent tests need different ones.
    pub fn new(number: u8) -> Self {
        Self { folder: tempfile::tempdir().expect("a folder for the mesh"), number }
    }

    /// Returns the state directory, which does not exist until a command creates it.
    pub fn state(&self) -> PathBuf {
        self.folder.path().join("mesh")
    }

    /// Returns a command for this mesh, to which a test can add variables.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_isthmus"));
        command.env("ISTHMUS_STATE_DIR", self.state()).env("PATH", path_without_program()).args(args);
        if args.first() == Some(&"up") {
            command.args(["--first-number", &self.number.to_string()]);
        }
        command
    }

    /// Runs a command, and returns its output.
    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the binary runs")
    }

    /// Returns the completions that the shell fish gets for the last of these words.
    pub fn complete(&self, words: &[&str]) -> String {
        let typed = [&["--", "isthmus"], words].concat();
        let output = self.command(&typed).env("ISTHMUS_COMPLETE", "fish").output().expect("the binary runs");
        let lines = String::from_utf8_lossy(&output.stdout).into_owned();
        // A description follows each completion after a tab.
        lines.lines().filter_map(|line| line.split('\t').next()).map(|line| format!("{line}\n")).collect()
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub fn run_ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "isthmus {args:?}: {stdout}{stderr}{}", self.logs());
        stdout.into_owned()
    }

    /// Runs a command that must fail with an error of one line, and returns the error.
    pub fn run_err(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && error.lines().count() == 1, "isthmus {args:?}: {error}");
        error
    }

    /// Starts a command in the background.
    pub fn start(&self, args: &[&str]) -> RunningCommand {
        RunningCommand::start(self.command(args))
    }

    pub fn status(&self) -> Value {
        serde_json::from_str(&self.run_ok(&["status", "-o", "json"])).expect("status is JSON")
    }

    /// Returns the processes with the state directory in their command line.
    pub fn processes(&self) -> Vec<u32> {
        let pid_of_mesh = |entry: std::fs::DirEntry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let line = std::fs::read(entry.path().join("cmdline")).ok()?;
            String::from_utf8_lossy(&line).contains(self.state().to_str()?).then_some(pid)
        };
        std::fs::read_dir("/proc").expect("/proc is there").flatten().filter_map(pid_of_mesh).collect()
    }

    pub fn wait_until_stopped(&self) {
        eventually("all processes have exited", || match self.processes() {
            remaining if remaining.is_empty() => Ok(()),
            remaining => Err(format!("{remaining:?}")),
        });
    }

    /// Returns the log of the mesh, for error messages.
    fn logs(&self) -> String {
        let log = std::fs::read_to_string(self.state().join("logs/up.log")).unwrap_or_default();
        format!("\n--- up.log\n{log}")
    }
}

impl Drop for TestMesh {
    fn drop(&mut self) {
        let _ = self.run(&["down"]);
    }
}

/// Returns `PATH` without the directories in which a shell finds the program under test. The program's hints depend on
/// that, and the README tells users to add such a directory.
fn path_without_program() -> OsString {
    let program = Path::new(env!("CARGO_BIN_EXE_isthmus")).canonicalize().expect("the program exists");
    let has_program = |directory: &PathBuf| directory.join("isthmus").canonicalize().is_ok_and(|file| file == program);
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(std::env::split_paths(&path).filter(|directory| !has_program(directory)))
        .expect("the directories come from PATH")
}

fn boxed(stream: impl Read + Send + 'static) -> Box<dyn Read + Send> {
    Box::new(stream)
}

/// A running command.
pub struct RunningCommand {
    child: Child,
    lines: Receiver<String>,
    output: Vec<String>,
}

impl RunningCommand {
    pub fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
        let (send, lines) = channel();
        for stream in [child.stdout.take().map(boxed), child.stderr.take().map(boxed)].into_iter().flatten() {
            let send = send.clone();
            std::thread::spawn(move || {
                BufReader::new(stream).lines().map_while(Result::ok).for_each(|line| drop(send.send(line)));
            });
        }
        Self { child, lines, output: vec![] }
    }

    /// Waits for a line that contains this text.
    pub fn wait_for_line(&mut self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.output.last().is_some_and(|line| line.contains(text)) {
            let line = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            self.output.push(line.unwrap_or_else(|_| panic!("no line with {text:?}:\n{}", self.output.join("\n"))));
        }
    }

    /// Returns the line that was last waited for.
    pub fn last_line(&self) -> &str {
        self.output.last().expect("a line was waited for")
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.child.id(), signal);
    }

    /// Waits until it exits. Returns true if it succeeded, and its whole output.
    pub fn wait(mut self) -> (bool, String) {
        let status = self.child.wait().expect("it ends");
        self.output.extend(self.lines.iter());
        (status.success(), self.output.join("\n"))
    }
}

pub fn kill(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("a process id");
    kill_process(pid, signal).expect("the process is there");
}

/// Repeats a check until it succeeds.
pub fn eventually(expectation: &str, mut check: impl FnMut() -> Result<(), String>) {
    let deadline = Instant::now() + TIMEOUT;
    let mut pause = Duration::from_millis(50);
    while let Err(reason) = check() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {expectation}: {reason}");
        std::thread::sleep(pause);
        // Most checks start a program. The pauses grow, so that a test that waits leaves the cores to others.
        pause = (2 * pause).min(Duration::from_millis(500));
    }
}

/// Returns the entry of a process in the JSON of `isthmus status`.
pub fn process<'a>(status: &'a Value, name: &str) -> &'a Value {
    let processes = status["clusters"][0]["processes"].as_array().expect("processes");
    processes.iter().find(|one| one["name"] == name).unwrap_or_else(|| panic!("no {name} in {status}"))
}

/// Returns the configuration directory of a cluster.
pub fn config(state: &Path, cluster: &str) -> PathBuf {
    state.join("clusters").join(cluster).join("config")
}
