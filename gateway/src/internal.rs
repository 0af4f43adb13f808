//! What only the program `isthmus` uses. It may change.

use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_runtime::drain::Drain;

use crate::{config::Config, error::Error, run::run_until_drained};

/// Runs a gateway until it has drained. Once `drain` starts, the gateway first [waits for successors](crate::handover) for up
/// to `handover_timeout`. The grace period of `drain` must cover that time and the drain deadline.
///
/// # Errors
/// [`Error`] if another process holds its addresses, or if it gets no certificate.
pub fn start(config: Config, drain: Drain, handover_timeout: Duration) -> BoxFuture<'static, Result<(), Error>> {
    // Behind a pointer, its code is compiled with this crate and not with the command line, which is optimised for size.
    Box::pin(run_until_drained(config, drain, handover_timeout))
}
