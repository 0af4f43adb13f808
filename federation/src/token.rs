//! The secrets of join tokens. The mesh stores only the hash of a secret.

use aws_lc_rs::{digest, rand};
pub use isthmus_base::membership::Token;

use crate::{error::Refusal, state::Blob};

/// Returns the SHA-256 hash of a token's secret.
#[must_use]
pub fn hash_secret(secret: &[u8]) -> Blob {
    Blob(digest::digest(&digest::SHA256, secret).as_ref().to_vec())
}

/// Returns the hash of a shared token's secret. It differs from every result of [`hash_secret`]. So a member that does not
/// know the token's limits cannot take it for a single-use token, which may replace a cluster.
pub(crate) fn hash_shared_secret(secret: &[u8]) -> Blob {
    Blob(digest::digest(&digest::SHA384, secret).as_ref().to_vec())
}

/// Returns the id for a new token.
pub(crate) fn random_id() -> Result<String, Refusal> {
    Ok(to_hex(&random_bytes(8)?))
}

/// Returns bytes from the system's secure random source.
///
/// # Errors
/// Fails if the system has no randomness.
pub fn random_bytes(length: usize) -> Result<Vec<u8>, Refusal> {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes).map_err(|_| Refusal::new("the system has no randomness", "try again"))?;
    Ok(bytes)
}

/// Returns bytes in hexadecimal.
pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
