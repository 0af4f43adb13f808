//! The steps with which the process of every role begins.

use crate::{disk, logs, open_files, parent_death};

/// The reason why the process of a role cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Its supervisor is gone.
    #[error("the process that started this one has already ended")]
    Orphaned,
    /// Its log filter is invalid.
    #[error("{0}")]
    Logs(String),
}

/// Ties the process to its supervisor, makes its files private, starts its logs, and raises its limit of open files. The logs go
/// to standard error, at level `info` if there is no filter.
///
/// # Errors
/// [`Error`].
pub fn prepare(role: &str, log_filter: Option<&str>) -> Result<(), Error> {
    if !parent_death::exit_with_parent() {
        return Err(Error::Orphaned);
    }
    disk::create_private_files();
    logs::init(role, log_filter.unwrap_or("info"), false).map_err(Error::Logs)?;
    let limit = open_files::raise_limit();
    tracing::info!(limit, "the limit of open files is set");
    Ok(())
}
