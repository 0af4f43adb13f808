//! The credential with which a sidecar opens streams at the gateways of its cluster (docs/architecture/decisions.md, 16).
//!
//! The CA derives the key of a credential from a credential key that only the CA and the gateways have:
//! HMAC-SHA256(credential key, ticket). The sidecar sends the ticket and a MAC of the header, and the gateway derives
//! the key again. So no key is sent, and a gateway needs no list of sidecars.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::{constant_time::verify_slices_are_equal, digest, hmac};
use isthmus_types::name::SpiffeId;
use isthmus_wire::{
    identity::{CredentialTicket, GatewayCredential},
    tunnel::SignedHeader,
};
use prost::Message;

/// The length of a key id in bytes.
pub const KEY_ID_LENGTH: usize = 8;

/// The reason for which a signed header is refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum CredentialError {
    /// The ticket cannot be decoded.
    #[error("malformed ticket: {0}")]
    Malformed(String),
    /// This gateway does not have the credential key of the ticket.
    #[error(
        "the credential key of the ticket is unknown here: the workload or this gateway must renew its certificate"
    )]
    UnknownKey,
    /// The ticket expired.
    #[error("the gateway credential of {id} expired {seconds} s ago: does its renewal fail, or is a clock wrong?")]
    Expired {
        /// The identity in the ticket.
        id: SpiffeId,
        /// Seconds since it expired.
        seconds: u64,
    },
    /// The MAC is wrong.
    #[error("the MAC of the header is wrong: header or ticket was changed, or the sender has no gateway credential")]
    Forged,
}

/// Returns the id of a credential key: the first [`KEY_ID_LENGTH`] bytes of its SHA-256.
#[must_use]
pub fn key_id(key: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, key).as_ref().iter().take(KEY_ID_LENGTH).copied().collect()
}

fn mac(key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref().to_vec()
}

/// Issues a credential under a credential key.
#[must_use]
pub fn issue(key: &[u8], id: &SpiffeId, not_after: SystemTime) -> GatewayCredential {
    let not_after = not_after.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let ticket = CredentialTicket { spiffe_id: id.to_string(), not_after, key_id: key_id(key) }.encode_to_vec();
    let key = mac(key, &ticket);
    GatewayCredential { ticket, key }
}

/// Signs the bytes of a header.
#[must_use]
pub fn sign_header(credential: &GatewayCredential, header: Vec<u8>) -> SignedHeader {
    let mac = mac(&credential.key, &header);
    SignedHeader { header, ticket: credential.ticket.clone(), mac, wire_max: *isthmus_wire::WIRE_VERSIONS.end() }
}

/// Returns the identity that signed a header, and the bytes of the header. The ticket is trusted only after its MAC was
/// verified.
///
/// # Errors
/// [`CredentialError`].
pub fn verify_signed_header(
    keys: &[Vec<u8>],
    signed: &SignedHeader,
    now: SystemTime,
) -> Result<(SpiffeId, Vec<u8>), CredentialError> {
    let malformed = |reason: String| CredentialError::Malformed(reason);
    let ticket = CredentialTicket::decode(signed.ticket.as_slice()).map_err(|error| malformed(error.to_string()))?;
    let root = keys.iter().find(|root| key_id(root) == ticket.key_id).ok_or(CredentialError::UnknownKey)?;
    let expected = mac(&mac(root, &signed.ticket), &signed.header);
    verify_slices_are_equal(&expected, &signed.mac).map_err(|_| CredentialError::Forged)?;
    let id: SpiffeId =
        ticket.spiffe_id.parse().map_err(|error: isthmus_types::name::InvalidName| malformed(error.to_string()))?;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if now >= ticket.not_after {
        return Err(CredentialError::Expired { id, seconds: now - ticket.not_after });
    }
    Ok((id, signed.header.clone()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn id() -> SpiffeId {
        "spiffe://east.mesh/ns/bookinfo/sa/reviews".parse().unwrap()
    }

    #[test]
    fn a_header_signed_under_either_current_key_names_its_sender() {
        let now = SystemTime::now();
        let old = vec![1u8; 32];
        let new = vec![2u8; 32];
        for root in [&old, &new] {
            let credential = issue(root, &id(), now + Duration::from_secs(60));
            let signed = sign_header(&credential, b"header".to_vec());
            let (identity, header) = verify_signed_header(&[new.clone(), old.clone()], &signed, now).unwrap();
            assert_eq!((identity, header.as_slice()), (id(), &b"header"[..]));
        }
        let signed = sign_header(&issue(&old, &id(), now + Duration::from_secs(60)), vec![]);
        assert_eq!(verify_signed_header(&[new], &signed, now), Err(CredentialError::UnknownKey));
    }

    #[test]
    fn a_changed_header_and_an_expired_ticket_are_refused() {
        let now = SystemTime::now();
        let root = vec![7u8; 32];
        let credential = issue(&root, &id(), now + Duration::from_secs(60));
        let signed = sign_header(&credential, b"header".to_vec());
        let roots = [root.clone()];
        let changed = |mut bytes: Vec<u8>, at: usize| {
            bytes[at] ^= 1;
            bytes
        };
        for at in 0..signed.mac.len() {
            let forged = SignedHeader { mac: changed(signed.mac.clone(), at), ..signed.clone() };
            assert_eq!(verify_signed_header(&roots, &forged, now), Err(CredentialError::Forged));
        }
        for at in 0..signed.ticket.len() {
            let forged = SignedHeader { ticket: changed(signed.ticket.clone(), at), ..signed.clone() };
            assert!(verify_signed_header(&roots, &forged, now).is_err());
        }
        let forged = SignedHeader { header: b"other".to_vec(), ..signed.clone() };
        assert_eq!(verify_signed_header(&roots, &forged, now), Err(CredentialError::Forged));
        let cut = SignedHeader { mac: signed.mac[..4].to_vec(), ..signed };
        assert_eq!(verify_signed_header(&roots, &cut, now), Err(CredentialError::Forged));
        let expired = sign_header(&issue(&root, &id(), now - Duration::from_secs(5)), vec![]);
        assert!(matches!(verify_signed_header(&roots, &expired, now), Err(CredentialError::Expired { .. })));
    }
}
