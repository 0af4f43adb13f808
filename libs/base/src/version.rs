//! The commit from which this process was built.
//!
//! The program sets it at its start. If this crate knew it at compile time, every commit would rebuild the whole workspace.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit. Later calls have no effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit, or an empty text if the build did not know it.
#[must_use]
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}
