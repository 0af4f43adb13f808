//! How a program is stopped: a signal, and the time until SIGKILL follows. The defaults are those of Docker Compose.

use std::{fmt, str::FromStr, time::Duration};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(3600);
/// The signals that servers take as a request to stop, with their numbers in Linux on x86 and Arm.
const SIGNALS: [(&str, i32); 9] = [
    ("TERM", 15),
    ("INT", 2),
    ("QUIT", 3),
    ("HUP", 1),
    ("USR1", 10),
    ("USR2", 12),
    ("WINCH", 28),
    ("ABRT", 6),
    ("KILL", 9),
];

/// How a program is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StopSettings {
    /// The first signal.
    pub signal: StopSignal,
    /// The time between that signal and SIGKILL.
    pub grace_period: Duration,
}

impl StopSettings {
    /// Takes the defaults for what is not given.
    #[must_use]
    pub fn new(signal: Option<StopSignal>, grace_period: Option<Duration>) -> Self {
        Self { signal: signal.unwrap_or_default(), grace_period: grace_period.unwrap_or(DEFAULT_GRACE_PERIOD) }
    }
}

impl Default for StopSettings {
    fn default() -> Self {
        Self::new(None, None)
    }
}

/// Reads a grace period such as `1m30s`. A plain number counts seconds, as for `docker stop`.
///
/// # Errors
/// Fails if it is no duration, or longer than an hour.
pub fn parse_grace_period(text: &str) -> Result<Duration> {
    let period = text.parse().ok().map(Duration::from_secs).or_else(|| isthmus_mesh::duration::parse(text));
    let period = period.filter(|period| *period <= MAX_GRACE_PERIOD);
    period.with_context(|| format!("{text:?} is not a time of up to 1h, such as 30s or 1m30s"))
}

/// A signal, written `SIGINT`, `INT` or `2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopSignal(i32);

impl Default for StopSignal {
    fn default() -> Self {
        let [(_, terminate), ..] = SIGNALS;
        Self(terminate)
    }
}

impl FromStr for StopSignal {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let upper = text.to_ascii_uppercase();
        let wanted = upper.strip_prefix("SIG").unwrap_or(&upper);
        let found = SIGNALS.iter().find(|(name, number)| *name == wanted || text.parse() == Ok(*number));
        found.map(|(_, number)| Self(*number)).with_context(|| {
            format!("the signal {text:?} is none of {}", SIGNALS.map(|(name, _)| format!("SIG{name}")).join(", "))
        })
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

#[cfg(target_os = "linux")]
impl From<StopSignal> for rustix::process::Signal {
    fn from(signal: StopSignal) -> Self {
        Self::from_named_raw(signal.0).unwrap_or(Self::TERM)
    }
}
