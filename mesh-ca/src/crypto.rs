//! Randomness and dates that every certificate needs.

pub(crate) use isthmus_base::certificate::BACKDATE;
use rcgen::SerialNumber;

use crate::CaError;

/// Returns `length` bytes from the system's secure random source.
pub(crate) fn random_bytes(length: usize) -> Result<Vec<u8>, CaError> {
    let mut bytes = vec![0; length];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| CaError::Crypto("the system has no randomness".into()))?;
    Ok(bytes)
}

/// Returns a serial number of 127 random bits (RFC 5280, 4.1.2.2: positive, at most 20 bytes).
pub(crate) fn random_serial() -> Result<SerialNumber, CaError> {
    let mut bytes = random_bytes(16)?;
    if let Some(first) = bytes.first_mut() {
        *first &= 0x7f;
    }
    Ok(SerialNumber::from_slice(&bytes))
}
