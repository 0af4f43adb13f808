//! The files of a mesh without a public zone.

use anyhow::Result;

use crate::{config_files::internal::write_all, plan::Plan, state::StateDir};

/// Writes all files for the processes of `plan`.
///
/// # Errors
/// Fails if a file cannot be written or a key cannot be created.
pub fn write(plan: &Plan, state: &StateDir) -> Result<()> {
    write_all(plan, state, None)
}
