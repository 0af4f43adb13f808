//! The functions with which programs of earlier releases start a proxy.

use std::time::Duration;

use isthmus_runtime::drain::Drain;
use tokio::runtime::Builder;

use super::{config::Config, options::Options};
use crate::{error::Error, run::start};

/// Runs a sidecar until SIGTERM or SIGINT, or until its admin port receives a drain request.
///
/// # Errors
/// Fails if another process uses the address, if enrolment fails, or if a port cannot be bound.
pub fn run(config: Config) -> Result<(), Error> {
    run_with(config, Options::default())
}

/// Does what [`run`] does, with options.
///
/// # Errors
/// As [`run`].
pub fn run_with(config: Config, options: Options) -> Result<(), Error> {
    let runtime = Builder::new_current_thread().enable_all().build().map_err(Error::io("cannot start the runtime"))?;
    let outcome = runtime.block_on(async {
        // `serve_with` sets the deadline.
        let drain = Drain::from_signals(Duration::MAX).map_err(Error::io("cannot listen for signals"))?;
        serve_with(config, options, drain).await
    });
    runtime.shutdown_background();
    outcome
}

/// Runs a sidecar on the current Tokio runtime until `drain` closes. Workers have threads of their own.
///
/// # Errors
/// As [`run`].
pub async fn serve(config: Config, drain: Drain) -> Result<(), Error> {
    serve_with(config, Options::default(), drain).await
}

/// Does what [`serve`] does, with options.
///
/// # Errors
/// As [`run`].
pub async fn serve_with(config: Config, options: Options, drain: Drain) -> Result<(), Error> {
    start(options.into_settings(config), drain).await
}
