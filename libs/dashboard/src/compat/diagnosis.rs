//! What the diagnosis offered.

use isthmus_mesh::internal::certificate_fault;

/// The words before the trust domain in the error of a handshake, if the certificate has an unknown root.
pub const UNKNOWN_ROOT: &str = certificate_fault::UNKNOWN_ROOT;
