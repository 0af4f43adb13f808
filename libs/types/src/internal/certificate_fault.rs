//! The refusals of a certificate to which a reader reacts, and their words.
//!
//! QUIC hands on a failed handshake only as text, and so do the gateways and control planes of every release. So these words
//! are part of the protocol, and must not change.

/// The words before the trust domain, if no root of that domain has signed a certificate.
pub const UNKNOWN_ROOT: &str = "is signed by no root of its own trust domain";
/// The words for a certificate from a clock that is far ahead.
pub const NOT_VALID_YET: &str = "is not valid yet";

/// A reason for which a certificate was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateFault<'a> {
    /// No known root has signed it.
    UnknownRoot {
        /// The first label of the trust domain that it claims.
        cluster: &'a str,
    },
    /// Its validity has not begun.
    NotValidYet,
}

impl<'a> CertificateFault<'a> {
    /// Returns the faults in the errors of one or more handshakes.
    pub fn all_in(errors: &'a str) -> impl Iterator<Item = Self> {
        let domains = errors.split(UNKNOWN_ROOT).skip(1);
        let clusters = domains.filter_map(|domain| domain.trim_start().split(['.', ' ']).next());
        let unknown_roots = clusters.map(|cluster| Self::UnknownRoot { cluster });
        unknown_roots.chain(errors.contains(NOT_VALID_YET).then_some(Self::NotValidYet))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_released_versions_are_recognised() {
        let errors = "certificate of a is signed by no root of its own trust domain west.mesh.test (known roots: 1); \
                      certificate of b is not valid yet, for another 9 s";
        let faults = Vec::from_iter(CertificateFault::all_in(errors));
        assert_eq!(faults, [CertificateFault::UnknownRoot { cluster: "west" }, CertificateFault::NotValidYet]);
        assert_eq!(CertificateFault::all_in("the gateway does not answer").next(), None);
    }
}
