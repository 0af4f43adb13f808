//! `isthmus cni-plugin`: what the container runtime of a node runs for each sandbox.

use std::io::{self, BufReader, Write};

use anyhow::{Context, Result, ensure};
use isthmus_node::cni::plugin::Call;

/// Answers the call in the environment and on standard input.
///
/// # Errors
/// Fails if the runtime no longer reads the result, or if the pod must not start yet.
pub fn run() -> Result<()> {
    let output = Call::from_environment().answer(BufReader::new(io::stdin()));
    let is_error = output.is_error();
    if let Some(warning) = output.warning {
        // Nobody may read this stream, which is no reason to fail a pod.
        let _ = writeln!(io::stderr(), "isthmus-cni: {warning}");
    }
    output.result.map_or(Ok(()), |result| writeln!(io::stdout(), "{result}")).context("cannot write the result")?;
    ensure!(!is_error, "the call has failed; its result has the reason");
    Ok(())
}
