//! Decides whether a process that has ended starts again, and whether it keeps crashing.

use std::{str::FromStr, time::Duration};

use anyhow::{Context, Result};

/// So many failures in a row are a crash loop.
const CRASH_LOOP: u32 = 3;
/// The failure of a longer run begins a new row.
const STABLE_RUN: Duration = Duration::from_secs(60);
/// A crash loop is over when a run has lasted this much longer than twice the last one.
const RECOVERY_MARGIN: Duration = Duration::from_secs(10);

/// The `restart` of Docker Compose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    Always,
    Never,
    OnFailure { max_restarts: Option<u32> },
}

impl RestartPolicy {
    pub(super) fn restarts(self, is_success: bool, earlier_restarts: u32) -> bool {
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::OnFailure { max_restarts } => !is_success && max_restarts.is_none_or(|max| earlier_restarts < max),
        }
    }
}

impl FromStr for RestartPolicy {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match text {
            "always" | "unless-stopped" => Self::Always,
            // Tools for YAML 1.1 rewrite an unquoted `no` as `false`.
            "no" | "false" => Self::Never,
            "on-failure" => Self::OnFailure { max_restarts: None },
            _ => {
                let max = text.strip_prefix("on-failure:").and_then(|max| max.trim().parse().ok());
                let expected = "no, always, unless-stopped, on-failure and on-failure:NUMBER";
                Self::OnFailure { max_restarts: Some(max.with_context(|| format!("{text:?} is none of {expected}"))?) }
            }
        })
    }
}

/// How the runs of a process have ended by themselves.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Exits {
    /// It is 0 if the last run has succeeded.
    pub(crate) failures_in_a_row: u32,
    /// True if the process does not start again.
    pub(crate) is_final: bool,
    pub(crate) last_run: Duration,
}

impl Exits {
    pub(super) fn record(&mut self, is_success: bool, run: Duration) {
        let earlier = if run > STABLE_RUN { 0 } else { self.failures_in_a_row };
        self.failures_in_a_row = if is_success { 0 } else { earlier.saturating_add(1) };
        self.last_run = run;
    }

    /// Returns true if the process has failed for good, or keeps crashing.
    pub(super) fn is_failing(self, current_run: Duration) -> bool {
        if self.is_final {
            return self.failures_in_a_row > 0;
        }
        self.failures_in_a_row >= CRASH_LOOP && current_run < 2 * self.last_run + RECOVERY_MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_lasts_through_its_runs_and_ends_with_a_long_run_or_a_success() {
        let seconds = Duration::from_secs;
        let mut exits = Exits::default();
        for _ in 0..CRASH_LOOP {
            assert!(!exits.is_failing(seconds(0)));
            exits.record(false, seconds(20));
        }
        assert!(exits.is_failing(seconds(25)));
        assert!(!exits.is_failing(seconds(50)));
        exits.record(true, seconds(1));
        assert!(!exits.is_failing(seconds(0)));
    }
}
