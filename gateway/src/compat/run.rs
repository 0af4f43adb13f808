//! The functions with which programs of earlier releases start a gateway.

use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_runtime::drain::Drain;

use crate::{config::Config, error::Error, run::start};

/// Runs a gateway until it has drained.
///
/// # Errors
/// As [`start`].
pub fn run(config: Config, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    start(config, drain, Duration::ZERO)
}

/// As [`run`], but once `drain` starts, the gateway first waits for successors for up to `handover_timeout`.
///
/// # Errors
/// As [`start`].
pub fn run_with_handover(
    config: Config,
    drain: Drain,
    handover_timeout: Duration,
) -> BoxFuture<'static, Result<(), Error>> {
    start(config, drain, handover_timeout)
}
