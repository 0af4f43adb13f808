//! Repeats requests while the API server is unavailable, unless local files can be used.

use std::time::Duration;

use isthmus_runtime::{backoff::Backoff, drain::Drain};
use kube::Client;

use super::{REQUEST_TIMEOUT, SecretContents, SharedSecret, SharedSecretError};

/// Reads a Secret that others manage; `None` if it does not exist.
///
/// # Errors
/// [`SharedSecretError::Request`].
pub async fn find_secret(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Option<SecretContents>, SharedSecretError> {
    SharedSecret::new(client, namespace, name, &[]).fetch().await
}

/// Like [`find_secret`], but repeats the request until the API server responds, or until the drain. If the Secret
/// `is_optional`, an unavailable API server counts as a missing Secret.
///
/// # Errors
/// [`SharedSecretError`].
pub async fn wait_for_secret(
    client: &Client,
    (namespace, name): (&str, &str),
    is_optional: bool,
    drain: &Drain,
) -> Result<Option<SecretContents>, SharedSecretError> {
    if !is_optional {
        return retry_while_unavailable(name, drain, || find_secret(client, namespace, name)).await;
    }
    match tokio::time::timeout(REQUEST_TIMEOUT, find_secret(client, namespace, name)).await {
        Ok(Err(error)) if error.is_transient() => Ok(None),
        Ok(outcome) => outcome,
        Err(_) => Ok(None),
    }
}

/// Repeats the request as long as the error is transient.
pub(super) async fn retry_while_unavailable<T, F>(
    name: &str,
    drain: &Drain,
    mut request: impl FnMut() -> F,
) -> Result<T, SharedSecretError>
where
    F: Future<Output = Result<T, SharedSecretError>>,
{
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        match request().await {
            Err(error) if error.is_transient() => {
                tracing::info!(secret = name, error = error.cause(), "waiting for the API server");
            }
            outcome => return outcome,
        }
        drain.unless_draining(tokio::time::sleep(backoff.next())).await.ok_or(SharedSecretError::Drained)?;
    }
}
