//! Generates load: wrk with one thread, and a script that prints the results as one line of JSON.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::{http::Target, traffic::Traffic, workspace::BODY_BYTES};

/// Runs when wrk ends; `RESULT ` marks this line in its output.
const SCRIPT: &str = r#"done = function(summary, latency, requests)
  local e = summary.errors
  io.write(string.format('RESULT {"requests":%d,"micros":%d,"bytes":%d,"p50":%d,"p99":%d,"max":%d,"errors":%d}\n', summary.requests, summary.duration,
    summary.bytes, latency:percentile(50), latency:percentile(99), latency.max, e.connect + e.read + e.write + e.status + e.timeout))
end
"#;

/// Connections of the load generator.
pub const CONNECTIONS: u32 = 32;

/// The response headers of all proxies are shorter than this.
const MAX_HEADER_BYTES: u64 = 1000;

/// Results of one run of the load generator.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Outcome {
    /// Complete responses.
    pub requests: u64,
    /// Duration in microseconds.
    pub micros: u64,
    /// Bytes of headers and bodies.
    pub bytes: u64,
    /// Median latency in microseconds.
    pub p50: u64,
    /// 99th percentile of the latency in microseconds.
    pub p99: u64,
    /// Maximum latency in microseconds.
    pub max: u64,
    /// Failed connections, timeouts, and responses with status 400 and above.
    pub errors: u64,
}

/// wrk and its script.
#[derive(Clone, Debug)]
pub struct LoadGenerator {
    wrk: PathBuf,
    script: PathBuf,
}

impl LoadGenerator {
    /// Writes the script into `directory`.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub fn new(wrk: &Path, directory: &Path) -> Result<Self> {
        let script = directory.join("load.lua");
        std::fs::write(&script, SCRIPT).with_context(|| format!("cannot write {}", script.display()))?;
        Ok(Self { wrk: wrk.to_owned(), script })
    }

    /// Sends requests to `target` for `seconds`.
    ///
    /// # Errors
    /// Fails if wrk fails or any request does: results with failures are useless.
    pub fn run(&self, target: &Target, seconds: u32) -> Result<Outcome> {
        let mut command = self.command(CONNECTIONS.into(), seconds);
        command.args(["-H", &format!("Host: {}", target.host)]).arg(format!("http://{}/", target.address));
        Self::finish(&mut command, BODY_BYTES).with_context(|| format!("the load on {}", target.address))
    }

    /// Sends the requests of `traffic` to `url` for `seconds`, each on a new connection.
    ///
    /// # Errors
    /// See [`Self::run`].
    pub fn run_without_keep_alive(&self, url: &str, traffic: Traffic, seconds: u32) -> Result<Outcome> {
        let mut command = self.command(traffic.connections(), seconds);
        Self::finish(command.args(["-H", "Connection: close", url]), traffic.response_bytes())
    }

    fn command(&self, connections: u64, seconds: u32) -> Command {
        let mut command = Command::new(&self.wrk);
        command.args(["-t1", &format!("-c{connections}"), &format!("-d{seconds}s"), "--timeout", "5s", "-s"]);
        command.arg(&self.script);
        command
    }

    fn finish(command: &mut Command, body_bytes: usize) -> Result<Outcome> {
        let output = command.output().context("cannot start wrk")?;
        let text = String::from_utf8_lossy(&output.stdout);
        let outcome = parse(&text)
            .with_context(|| format!("invalid output of wrk: {text}{}", String::from_utf8_lossy(&output.stderr)))?;
        outcome.check(body_bytes as u64)?;
        Ok(outcome)
    }
}

impl Outcome {
    /// Checks that no request failed and that the average response has the expected size.
    fn check(&self, body_bytes: u64) -> Result<()> {
        if self.errors > 0 || self.requests == 0 {
            bail!("{} of {} requests failed", self.errors, self.requests);
        }
        let size = self.bytes / self.requests;
        if !(body_bytes + 1..body_bytes + MAX_HEADER_BYTES).contains(&size) {
            bail!("a response had {size} bytes on average instead of {body_bytes} and its headers");
        }
        Ok(())
    }
}

fn parse(text: &str) -> Result<Outcome> {
    let line = text.lines().find_map(|line| line.strip_prefix("RESULT ")).context("no result")?;
    Ok(serde_json::from_str(line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_found_in_the_output_of_wrk() {
        let text = "Running 1s test\nRESULT {\"requests\":10,\"micros\":1000,\"bytes\":2500,\"p50\":1,\"p99\":2,\"max\":3,\"errors\":0}\n";
        assert_eq!(parse(text).unwrap().requests, 10);
        assert!(parse("nothing").is_err());
    }

    #[test]
    fn failures_and_responses_of_another_size_are_errors() {
        let right = Outcome { requests: 10, micros: 1000, bytes: 2500, p50: 1, p99: 2, max: 3, errors: 0 };
        assert!(right.check(100).is_ok());
        for wrong in [
            Outcome { errors: 1, ..right },
            Outcome { requests: 0, ..right },
            Outcome { bytes: 900, ..right },
            Outcome { bytes: 20_000, ..right },
        ] {
            assert!(wrong.check(100).is_err(), "{wrong:?}");
        }
    }
}
