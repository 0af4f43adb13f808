//! Checks that each sidecar logs its requests, in the case with access logs: one that loses lines would have an unfair
//! advantage.

use std::{
    fs::{self, OpenOptions},
    io::BufRead,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};

/// Timeout until all lines are in the file. Proxies write them in batches, Envoy at least once a second.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The access log of a sidecar, which appends to it.
#[derive(Clone, Debug)]
pub struct AccessLog(pub PathBuf);

impl AccessLog {
    /// Removes all lines, so that long measurements do not fill the disk.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub fn clear(&self) -> Result<()> {
        let file = OpenOptions::new().write(true).open(&self.0);
        file.and_then(|file| file.set_len(0)).with_context(|| format!("cannot empty {}", self.0.display()))
    }

    /// Checks that the log has a line for each of `received` responses.
    ///
    /// # Errors
    /// Fails if lines are still missing after some seconds.
    pub fn check(&self, received: u64) -> Result<()> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        loop {
            let lines = self.count_lines()?;
            if lines >= received {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{} has {lines} lines for {received} requests", self.0.display());
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn count_lines(&self) -> Result<u64> {
        let text = fs::read(&self.0).with_context(|| format!("cannot read {}", self.0.display()))?;
        let mut rest = text.as_slice();
        let mut lines = 0;
        while rest.skip_until(b'\n')? > 0 {
            lines += 1;
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_since_the_log_was_cleared() {
        let directory = tempfile::tempdir().unwrap();
        let log = AccessLog(directory.path().join("access.log"));
        assert!(log.clear().is_err(), "there is no file yet");
        fs::write(&log.0, "one\ntwo\n").unwrap();
        log.check(2).unwrap();
        log.clear().unwrap();
        assert_eq!(log.count_lines().unwrap(), 0);
    }
}
