//! The entrances of releases 0.4.0 and 0.5.0.

use anyhow::Result;
use isthmus_args::RunOptions;
use isthmus_localmesh::state::StateDir;

use crate::{args::RunArgs, launch::exec};

/// Runs `isthmus run`. The process must have only one thread, or it cannot enter a user namespace.
///
/// # Errors
/// It returns only with an error: if no mesh runs, or if the mesh refuses the workload.
pub fn launch(state: &StateDir, args: &isthmus_args::RunArgs) -> Result<()> {
    launch_with(state, args, &RunOptions::default())
}

/// Runs `isthmus run` with its later options.
///
/// # Errors
/// As [`launch`].
pub fn launch_with(state: &StateDir, args: &isthmus_args::RunArgs, options: &RunOptions) -> Result<()> {
    exec(state, &RunArgs::from_released(args, options)?)
}
