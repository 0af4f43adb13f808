//! The two functions that have started control.

use futures_util::future::BoxFuture;
use isthmus_runtime::drain::Drain;

use crate::{Config, Error, Options, run::start};

/// Runs one cluster's control plane until the drain.
///
/// # Errors
/// Fails if it cannot start: a port is in use, a state file cannot be read, or the CA cannot be opened.
pub fn run(config: Config, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    start(config, Options::default(), drain)
}

/// Does what [`run`] does, with options.
///
/// # Errors
/// As [`run`].
pub fn run_with(config: Config, options: Options, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    start(config, options, drain)
}
