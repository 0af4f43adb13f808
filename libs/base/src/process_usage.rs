//! Memory and CPU time of a process, as proc(5) has them.

use std::{fs, time::Duration};

/// Returns a size in the status of a process in KiB: `VmRSS` for its resident memory, `VmHWM` for the peak of that, or
/// `RssAnon` for the part that is no file. `None` if the process has ended.
#[must_use]
pub fn memory_kb(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    line.trim().trim_end_matches(" kB").parse().ok()
}

/// Returns the user and system time of a process since its start. `None` if it has ended.
#[must_use]
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let ticks = ticks(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
    Some(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

/// `utime + stime` of a line of `/proc/PID/stat` (proc(5): fields 14 and 15, after a name that may contain any
/// character).
fn ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_found_behind_any_process_name() {
        let line = "12 (a) b (c)) S 1 12 12 0 -1 4194560 100 0 0 0 250 50 7 9 20 0 3 0 100 0 0";
        assert_eq!(ticks(line), Some(300));
        assert_eq!(ticks("12 (cut"), None);
    }
}
