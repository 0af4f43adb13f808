//! What only the program `isthmus` and the tests need.

use futures_util::future::BoxFuture;
use isthmus_runtime::drain::Drain;

use crate::{Config, Error, Options, run::run_until_drained};

/// Runs one cluster's control plane until the drain.
///
/// # Errors
/// Fails if it cannot start: a port is in use, a state file cannot be read, or the CA cannot be opened.
pub fn serve(config: Config, options: Options, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    // Behind a pointer, its code is compiled with this crate and not with the command line.
    Box::pin(run_until_drained(config, options, drain))
}
