//! The CPU time of a process in nanoseconds, from the scheduler's statistics of its threads. `/proc/PID/stat` counts in
//! steps of 10 ms, which is too coarse for a measurement of a second.

use std::{collections::BTreeMap, ffi::OsString, fs, time::Duration};

use anyhow::{Context, Result, ensure};

/// The nanoseconds that each thread of a process has run so far.
#[derive(Clone, Debug)]
pub struct Reading(BTreeMap<OsString, u64>);

impl Reading {
    /// Reads the clocks of all threads of a process.
    ///
    /// # Errors
    /// Fails if the process has ended or the kernel keeps no such statistics.
    pub fn take(pid: u32) -> Result<Self> {
        let tasks = format!("/proc/{pid}/task");
        let mut threads = BTreeMap::new();
        for task in fs::read_dir(&tasks).with_context(|| format!("cannot read {tasks}; the process has ended"))? {
            let task = task?;
            // A thread may end while the directory is read.
            let Ok(line) = fs::read_to_string(task.path().join("schedstat")) else { continue };
            threads.insert(task.file_name(), parse(&line).with_context(|| format!("invalid schedstat: {line}"))?);
        }
        ensure!(!threads.is_empty(), "{tasks} has no schedstat; use a kernel with CONFIG_SCHED_INFO");
        Ok(Self(threads))
    }

    /// The CPU time since an earlier reading. A thread that has ended meanwhile is not counted; the workers of a proxy
    /// live as long as their process.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Duration {
        // A thread that the earlier reading lacks has started since.
        let before = |thread| earlier.0.get(thread).copied().unwrap_or(0);
        Duration::from_nanos(self.0.iter().map(|(thread, nanos)| nanos.saturating_sub(before(thread))).sum())
    }
}

/// The first of the three numbers is the time on a processor.
fn parse(line: &str) -> Option<u64> {
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_threads_count_in_full_and_ended_threads_take_nothing_away() {
        let earlier = Reading([("1".into(), 100), ("2".into(), 5_000)].into());
        let later = Reading([("1".into(), 130), ("3".into(), 7)].into());
        assert_eq!(later.since(&earlier), Duration::from_nanos(37));
    }

    #[test]
    fn the_time_on_a_processor_is_read() {
        assert_eq!(parse("310222 1644132 1\n"), Some(310_222));
        assert_eq!(parse(""), None);
        assert!(
            Reading::take(std::process::id()).unwrap().0.contains_key(&OsString::from(std::process::id().to_string()))
        );
    }
}
