//! Randomness and dates that every certificate needs.

pub(crate) use isthmus_base::certificate::BACKDATE;
use isthmus_base::trust::Lineage;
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
    Ok(positive_serial(random_bytes(16)?))
}

/// Returns a serial number of 63 random bits, followed by the lineage.
pub(crate) fn renewal_serial(lineage: Lineage) -> Result<SerialNumber, CaError> {
    let mut bytes = random_bytes(8)?;
    bytes.extend(lineage.as_bytes());
    Ok(positive_serial(bytes))
}

fn positive_serial(mut bytes: Vec<u8>) -> SerialNumber {
    if let Some(first) = bytes.first_mut() {
        *first &= 0x7f;
    }
    SerialNumber::from_slice(&bytes)
}
