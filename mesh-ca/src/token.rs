//! Enrolment tokens: the CA signs who may get a first certificate, and until when, and verifies that later.
//!
//! A token is `base64url(claims JSON) . base64url(HMAC-SHA256)`. Its holder can enrol as that workload until it
//! expires, so it must be kept as secret as a key.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

/// Largest accepted token, in bytes.
const MAX_TOKEN: usize = 4096;
/// Precedes the signed text, so that a signature of this key is valid for enrolment tokens only.
const SIGNING_CONTEXT: &str = "isthmus-enrolment-v1.";

/// The content of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claims {
    /// The namespace.
    pub ns: String,
    /// The service account.
    pub sa: String,
    /// The name of the workload, used in messages only.
    pub workload: String,
    /// The expiry in Unix seconds.
    pub exp: u64,
}

/// The reason why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not an enrolment token.
    #[error("this is not an enrolment token: {0}")]
    Malformed(&'static str),
    /// The signature is wrong: another CA signed the token, or it was changed.
    #[error(
        "the enrolment token was not minted by this cluster's CA: it is from another cluster, from before \
         a reinstallation, or changed"
    )]
    Forged,
    /// The token has expired.
    #[error("the enrolment token of workload {workload:?} expired {seconds} s ago; create a new one")]
    Expired {
        /// The name of the workload.
        workload: String,
        /// The seconds since the expiry.
        seconds: u64,
    },
}

/// Signs a token.
#[must_use]
pub fn mint(key: &[u8], claims: &Claims) -> String {
    let text = URL_SAFE_NO_PAD.encode(serde_json::to_vec(claims).unwrap_or_default());
    let tag = hmac::sign(&hmac_key(key), signing_input(&text).as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(tag))
}

/// Returns the time `ttl` after `now`, in Unix seconds.
#[must_use]
pub fn expiry(now: SystemTime, ttl: Duration) -> u64 {
    now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_add(ttl).as_secs()
}

/// Verifies a token and returns its claims.
///
/// # Errors
/// Fails if this CA did not sign the token, or if it has expired.
pub fn verify(key: &[u8], token: &str, now: SystemTime) -> Result<Claims, TokenError> {
    if token.len() > MAX_TOKEN {
        return Err(TokenError::Malformed("it is too long"));
    }
    let (text, tag) = token.split_once('.').ok_or(TokenError::Malformed("it has no signature"))?;
    let tag = URL_SAFE_NO_PAD.decode(tag).map_err(|_| TokenError::Malformed("its signature is not base64url"))?;
    hmac::verify(&hmac_key(key), signing_input(text).as_bytes(), &tag).map_err(|_| TokenError::Forged)?;
    let claims = URL_SAFE_NO_PAD.decode(text).map_err(|_| TokenError::Malformed("it is not base64url"))?;
    let claims: Claims =
        serde_json::from_slice(&claims).map_err(|_| TokenError::Malformed("it is from another version"))?;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    match now.checked_sub(claims.exp) {
        Some(seconds) => Err(TokenError::Expired { workload: claims.workload, seconds }),
        None => Ok(claims),
    }
}

fn signing_input(text: &str) -> String {
    format!("{SIGNING_CONTEXT}{text}")
}

fn hmac_key(key: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_until_it_expires_and_any_changed_byte_is_refused() {
        let key = [1u8; 32];
        let now = SystemTime::now();
        let claims = Claims {
            ns: "bookinfo".into(),
            sa: "reviews".into(),
            workload: "reviews-v1".into(),
            exp: expiry(now, Duration::from_secs(60)),
        };
        let token = mint(&key, &claims);
        assert_eq!(verify(&key, &token, now), Ok(claims.clone()));
        assert_eq!(verify(&[2; 32], &token, now), Err(TokenError::Forged));
        let later = verify(&key, &token, now + Duration::from_secs(61)).unwrap_err();
        assert!(later.to_string().contains("reviews-v1"), "{later}");
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).unwrap();
            if changed != token {
                assert!(verify(&key, &changed, now).is_err(), "byte {at}");
            }
        }
        for nonsense in ["", ".", "a.b", &"x".repeat(10_000)] {
            assert!(verify(&key, nonsense, now).is_err());
        }
    }
}
