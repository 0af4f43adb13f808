//! Repeats a step of the start that needs a write to the federation's log.
//!
//! A member waits only seconds for a write. The first mesh often starts right after a build, when the disk can take longer.

use anyhow::Result;

/// There is no pause between attempts. A timeout has taken its time, and a lasting refusal should be shown at once.
const ATTEMPTS: usize = 8;

/// Returns the first success of `step`, or else its first error, because later errors may only follow from that one.
pub(crate) async fn repeat<T, F: Future<Output = Result<T>>>(step: impl Fn() -> F) -> Result<T> {
    let first_error = match step().await {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    for _ in 1..ATTEMPTS {
        if let Ok(value) = step().await {
            return Ok(value);
        }
    }
    Err(first_error)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    async fn with_failures(failures: usize) -> Result<usize> {
        let calls = Cell::new(0);
        let step = || async {
            calls.set(calls.get() + 1);
            anyhow::ensure!(calls.get() > failures, "failure {}", calls.get());
            Ok(calls.get())
        };
        repeat(step).await
    }

    #[tokio::test]
    async fn a_step_is_repeated_until_it_succeeds_or_shows_its_first_error() {
        assert_eq!(with_failures(0).await.unwrap(), 1);
        assert_eq!(with_failures(ATTEMPTS - 1).await.unwrap(), ATTEMPTS);
        assert_eq!(with_failures(ATTEMPTS).await.unwrap_err().to_string(), "failure 1");
    }
}
