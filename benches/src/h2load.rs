//! Generates the load of `protocols` with h2load, which speaks HTTP/1.1 and HTTP/2 and logs when each request ends.

use std::{
    fs,
    net::SocketAddr,
    ops::Range,
    path::PathBuf,
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};

use crate::{
    backend::{self, Backend},
    grpc,
    process::Process,
    traffic::{Protocol, Traffic},
    workspace::Workspace,
};

/// Time for h2load to exit after the end of its load.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running h2load.
#[derive(Debug)]
pub struct Load {
    process: Process,
    traffic: Traffic,
    requests: PathBuf,
}

/// The latencies of the requests that ended in the measured interval, in microseconds and in ascending order.
#[derive(Debug)]
pub struct Latencies(Vec<u64>);

impl Load {
    /// Starts to send `traffic` to `address` for `duration`.
    ///
    /// # Errors
    /// Fails if h2load cannot be started.
    pub fn start(
        workspace: &Workspace,
        backend: &Backend,
        address: SocketAddr,
        traffic: Traffic,
        duration: Duration,
    ) -> Result<Self> {
        let directory = workspace.directory("h2load")?;
        let requests = directory.join("requests.tsv");
        // h2load appends to the file.
        fs::write(&requests, "").with_context(|| format!("cannot empty {}", requests.display()))?;
        let mut command = Command::new(&workspace.tools.h2load);
        command.arg(format!("--duration={}ms", duration.as_millis()));
        command.arg(format!("--clients={}", traffic.connections()));
        command.arg(format!("--max-concurrent-streams={}", traffic.streams()));
        command.arg("--log-file").arg(&requests);
        if !traffic.protocol.is_http2() {
            command.arg("--h1");
        }
        if traffic.protocol == Protocol::Grpc {
            command.args(grpc::HEADERS.map(|[name, value]| format!("--header={name}: {value}")));
        }
        if let Some(bytes) = traffic.request_bytes() {
            command.arg("--data").arg(backend.file(bytes));
        }
        command.arg(format!("http://{address}{}", backend::path(traffic)));
        Ok(Self { process: Process::start("h2load", &directory, &mut command)?, traffic, requests })
    }

    /// Waits for the end of the load, and returns the requests that ended in the interval `measured`.
    ///
    /// # Errors
    /// Fails if h2load does, if a request failed, or if the responses were too short.
    pub fn finish(self, measured: &Range<SystemTime>) -> Result<Latencies> {
        let output = self.process.wait_for_output(EXIT_TIMEOUT)?;
        let summary = Summary::parse(&output).with_context(|| format!("invalid output of h2load: {output}"))?;
        summary.check(self.traffic.response_bytes() as u64)?;
        let log = fs::read_to_string(&self.requests);
        let log = log.with_context(|| format!("cannot read {}", self.requests.display()))?;
        latencies(&log, &(epoch_micros(measured.start)?..epoch_micros(measured.end)?)).map(Latencies)
    }
}

impl Latencies {
    /// The number of requests.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }

    /// The latency that `percent` of the measured requests did not exceed; `None` without requests.
    #[must_use]
    pub fn percentile(&self, percent: usize) -> Option<u64> {
        let rank = (self.0.len() * percent).div_ceil(100);
        self.0.get(rank.checked_sub(1)?).copied()
    }
}

/// The totals that h2load prints.
#[derive(Debug, PartialEq, Eq)]
struct Summary {
    succeeded: u64,
    /// Requests with a status of 400 or above, and requests that ended with an error or a timeout.
    failed: u64,
    /// Bytes of response bodies.
    data: u64,
}

impl Summary {
    fn parse(output: &str) -> Option<Self> {
        // Each number stands in front of its name: `7 succeeded, 0 failed` and `2.05KB (2100) data`.
        let number = |line: &str, name: &str| {
            let line = output.lines().find_map(|text| text.strip_prefix(line))?;
            let field = line.split(',').find_map(|field| field.strip_suffix(name))?;
            field.split_whitespace().last()?.trim_matches(['(', ')']).parse().ok()
        };
        Some(Self {
            succeeded: number("requests:", "succeeded")?,
            failed: number("requests:", "failed")?,
            data: number("traffic:", "data")?,
        })
    }

    fn check(&self, response_bytes: u64) -> Result<()> {
        let Self { succeeded, failed, data } = *self;
        ensure!(failed == 0, "{failed} of {} requests failed", succeeded + failed);
        ensure!(
            data >= succeeded * response_bytes,
            "{succeeded} responses had {data} bytes together instead of {response_bytes} each"
        );
        Ok(())
    }
}

/// Returns the sorted latencies of the requests that ended in `measured`. A line of the log has the start in
/// microseconds since the epoch, the status, and the latency in microseconds.
fn latencies(log: &str, measured: &Range<u64>) -> Result<Vec<u64>> {
    let mut latencies = Vec::new();
    for line in log.lines() {
        let mut numbers = line.split('\t').map(|field| field.parse::<u64>().ok());
        let mut next = || numbers.next().flatten().with_context(|| format!("h2load logged a failed request: {line}"));
        let start = next()?;
        let status = next()?;
        let latency = next()?;
        ensure!(status == 200, "a response had the status {status}");
        if measured.contains(&(start + latency)) {
            latencies.push(latency);
        }
    }
    latencies.sort_unstable();
    Ok(latencies)
}

fn epoch_micros(time: SystemTime) -> Result<u64> {
    Ok(time.duration_since(SystemTime::UNIX_EPOCH)?.as_micros().try_into()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "finished in 1.00s, 7.00 req/s, 3.10KB/s
requests: 9 total, 12 started, 9 done, 7 succeeded, 2 failed, 1 errored, 0 timeout
status codes: 7 2xx, 0 3xx, 0 4xx, 1 5xx
traffic: 3.10KB (3170) total, 700B (700) headers (space savings 38.20%), 2.05KB (2100) data
";

    #[test]
    fn the_totals_are_found_in_the_output() {
        assert_eq!(Summary::parse(OUTPUT), Some(Summary { succeeded: 7, failed: 2, data: 2100 }));
        assert_eq!(Summary::parse("starting benchmark..."), None);
    }

    #[test]
    fn failed_requests_and_short_responses_are_errors() {
        let failed = Summary::parse(OUTPUT).unwrap();
        assert_eq!(failed.check(300).unwrap_err().to_string(), "2 of 9 requests failed");
        let complete = Summary { failed: 0, ..failed };
        assert!(complete.check(300).is_ok());
        assert!(complete.check(301).is_err());
    }

    #[test]
    fn a_request_counts_if_it_ends_in_the_measured_interval() {
        let log = "900\t200\t50\n900\t200\t150\n1500\t200\t20\n1990\t200\t30\n";
        assert_eq!(latencies(log, &(1000..2000)).unwrap(), [20, 150]);
        assert!(latencies("900\t-1\t50\n", &(1000..2000)).is_err());
        assert!(latencies("900\t302\t50\n", &(1000..2000)).is_err());
    }

    #[test]
    fn percentiles_have_the_nearest_rank() {
        let latencies = Latencies((1..=200).collect());
        assert_eq!(latencies.percentile(50), Some(100));
        assert_eq!(latencies.percentile(99), Some(198));
        assert_eq!(Latencies(Vec::new()).percentile(50), None);
    }
}
