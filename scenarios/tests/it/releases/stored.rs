//! A mesh that `isthmus up` starts from an existing state directory.

use std::{
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use serde_json::Value;
use tokio::process::{Child, Command};

use crate::support::eventually;

/// A running `isthmus up`. Dropping it kills the process.
pub struct StoredMesh {
    process: Child,
    binary: PathBuf,
    state: PathBuf,
}

impl StoredMesh {
    /// Starts the mesh in `state` with `binary`, and returns when it serves requests.
    pub async fn start(binary: &Path, state: &Path, first_number: u64) -> Self {
        let mut command = Command::new(binary);
        command.args(["up", "--plain", "--first-number", &first_number.to_string(), "--state-dir"]).arg(state);
        let process = command.stdout(Stdio::null()).kill_on_drop(true).spawn().expect("the binary runs");
        let mesh = Self { process, binary: binary.to_owned(), state: state.to_owned() };
        eventually("the stored mesh serves requests", Duration::from_secs(120), || async {
            let status = mesh.json("status").await?;
            anyhow::ensure!(status["answered_ms"].is_u64(), "not ready yet: {}", status["coming_up"]);
            Ok(())
        })
        .await;
        mesh
    }

    /// Returns what a command prints with `-o json`.
    pub async fn json(&self, command: &str) -> anyhow::Result<Value> {
        let output = self.run(&format!("{command} -o json")).await;
        anyhow::ensure!(output.status.success(), "isthmus {command}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    async fn run(&self, command: &str) -> Output {
        let mut process = Command::new(&self.binary);
        process.args(command.split(' ')).arg("--state-dir").arg(&self.state);
        process.output().await.expect("the binary runs")
    }

    /// Stops the mesh with `isthmus down`.
    pub async fn stop(mut self) {
        let output = self.run("down").await;
        assert!(output.status.success(), "isthmus down: {}", String::from_utf8_lossy(&output.stderr));
        self.process.wait().await.expect("isthmus up exits");
    }
}
