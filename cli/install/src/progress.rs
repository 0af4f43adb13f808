//! Prints the steps of an installation, one in each line, for people or for programs.

use isthmus_output::{OutputArgs, stdout};
use serde_json::json;

/// Prints each step when it is done.
pub struct Progress {
    output: OutputArgs,
    dry_run: bool,
    reported_missing: Vec<String>,
}

impl Progress {
    /// Creates the output. With `dry_run`, each line is marked as such.
    pub fn new(output: OutputArgs, dry_run: bool) -> Self {
        Self { output, dry_run, reported_missing: vec![] }
    }

    /// Prints a step: its outcome, such as `created`, and the object or message.
    pub fn step(&self, outcome: &str, object: impl ToString) {
        let object = object.to_string();
        stdout::write_line(if !self.output.is_table() {
            self.output.record(json!({ "outcome": outcome, "thing": object, "dry_run": self.dry_run }).to_string())
        } else if self.dry_run {
            format!("{outcome:<11} {object} (dry run)")
        } else {
            format!("{outcome:<11} {object}")
        });
    }

    /// Prints what is still missing, if it was not in the previous report.
    pub fn report_new(&mut self, outcome: &str, missing: Vec<String>) {
        for reason in missing.iter().filter(|reason| !self.reported_missing.contains(reason)) {
            self.step(outcome, reason);
        }
        self.reported_missing = missing;
    }
}
