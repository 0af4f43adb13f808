//! Ends the program if its relay is killed, because the program would go on without a network.

use std::{
    fs::File,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use isthmus_output::stderr;

use crate::{
    handshake::{Orphan, Task},
    processes::Program,
};

/// A shell that waits for the end of a pipe from the relay. It needs far less memory than a second process of ours.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// The watchdog holds the `network` namespace open, so that no other program's namespace can get its id.
    pub(crate) fn start(orphan: Orphan, network: Option<File>) -> Result<Self> {
        // Variables keep our name out of its command line, so whoever kills the relay by name misses the watchdog.
        let shell = Command::new("/bin/sh")
            .args(["-c", r#"read -r _; exec "$PROGRAM" "$COMMAND" "$TASK""#, "watchdog"])
            .env("PROGRAM", std::env::current_exe()?)
            .env("COMMAND", "run-relay")
            .env("TASK", serde_json::to_string(&Task::End(orphan))?)
            .stdin(Stdio::piped())
            .stdout(network.map_or_else(Stdio::null, Stdio::from))
            .spawn();
        shell.map(Self).context("cannot start the watchdog with /bin/sh")
    }

    /// Dropping the watchdog instead, as a panic does, ends the program.
    pub(crate) fn cancel(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Does what the killed relay would have done at its end.
pub(crate) async fn end(orphan: &Orphan) {
    if let Ok(program) = Program::watch(orphan.pid) {
        stderr::write_line(format_args!("isthmus: ending {}, because its relay was killed", orphan.name));
        program.end(orphan.stop).await;
    }
    orphan.descendants.end(orphan.stop).await;
}
