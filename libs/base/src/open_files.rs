//! The limit of open files. Container runtimes often start a process with a soft limit of 1,024, which a proxy reaches
//! at about 500 connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard one, and returns the limit that is in force afterwards.
pub fn raise_limit() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // A sandbox may forbid the call. The process then works with the limit that it has.
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, limit = limit(), "the limit of open files cannot be raised");
    }
    limit()
}

/// Returns the most files that this process may have open.
#[must_use]
pub fn limit() -> usize {
    let current = getrlimit(Resource::Nofile).current;
    current.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}
