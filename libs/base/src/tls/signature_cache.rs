//! Remembers which signatures of certificates are valid.
//!
//! A peer shows the same chain in each handshake, and verifying one of its signatures costs as much as the key exchange.
//! Only the arithmetic is remembered. Roots, validity and revocation are checked in every handshake, and so is the
//! signature by which the peer proves that it has the key.

use std::{collections::HashSet, sync::LazyLock};

use aws_lc_rs::digest;
use parking_lot::Mutex;
use rustls_pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

/// The signatures of one generation. Two generations take about 270 kB for each algorithm in use.
const GENERATION: usize = 3_500;

static CACHES: LazyLock<Vec<Cached>> =
    LazyLock::new(|| webpki::ALL_VERIFICATION_ALGS.iter().map(|algorithm| Cached::new(*algorithm)).collect());
static ALGORITHMS: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> =
    LazyLock::new(|| CACHES.iter().map(|cached| cached as _).collect());

/// Returns all algorithms with which certificates may be signed, each with a cache.
pub(super) fn algorithms() -> &'static [&'static dyn SignatureVerificationAlgorithm] {
    &ALGORITHMS
}

/// The SHA-256 of a public key, a message and a signature.
type Fingerprint = [u8; digest::SHA256_OUTPUT_LEN];

/// An algorithm that verifies each valid signature once.
#[derive(Debug)]
struct Cached {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    valid: Mutex<Generations>,
}

impl Cached {
    fn new(algorithm: &'static dyn SignatureVerificationAlgorithm) -> Self {
        Self { algorithm, valid: Mutex::default() }
    }
}

impl SignatureVerificationAlgorithm for Cached {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let fingerprint = fingerprint([public_key, message, signature]).ok_or(InvalidSignature)?;
        if !self.valid.lock().contains(&fingerprint) {
            self.algorithm.verify_signature(public_key, message, signature)?;
            self.valid.lock().insert(fingerprint);
        }
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }

    fn fips(&self) -> bool {
        self.algorithm.fips()
    }
}

fn fingerprint(parts: [&[u8]; 3]) -> Option<Fingerprint> {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        // Without the lengths, bytes could move from one part to the next and keep the fingerprint.
        context.update(&part.len().to_be_bytes());
        context.update(part);
    }
    context.finish().as_ref().try_into().ok()
}

/// A bounded set. When the current generation is full, the previous one is forgotten.
#[derive(Debug, Default)]
struct Generations {
    current: HashSet<Fingerprint>,
    previous: HashSet<Fingerprint>,
}

impl Generations {
    fn contains(&self, fingerprint: &Fingerprint) -> bool {
        self.current.contains(fingerprint) || self.previous.contains(fingerprint)
    }

    fn insert(&mut self, fingerprint: Fingerprint) {
        if self.current.len() == GENERATION {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(fingerprint);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Takes a signature for valid if it equals its key, and counts how often it is asked.
    #[derive(Debug, Default)]
    struct Counting(AtomicUsize);

    impl SignatureVerificationAlgorithm for Counting {
        fn verify_signature(&self, key: &[u8], _: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
            self.0.fetch_add(1, Ordering::Relaxed);
            if key == signature { Ok(()) } else { Err(InvalidSignature) }
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            rustls_pki_types::alg_id::ED25519
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            rustls_pki_types::alg_id::ED25519
        }
    }

    #[test]
    fn only_the_same_valid_signature_is_not_verified_again() {
        let counting: &Counting = Box::leak(Box::default());
        let cached = Cached::new(counting);
        for _ in 0..3 {
            assert!(cached.verify_signature(b"ab", b"message", b"ab").is_ok());
        }
        assert_eq!(counting.0.load(Ordering::Relaxed), 1);
        for _ in 0..2 {
            assert!(cached.verify_signature(b"a", b"bmessage", b"ab").is_err());
            assert!(cached.verify_signature(b"ab", b"message", b"ac").is_err());
        }
        assert!(cached.verify_signature(b"ab", b"another", b"ab").is_ok());
        assert_eq!(counting.0.load(Ordering::Relaxed), 6);
    }

    #[test]
    fn the_oldest_signatures_are_forgotten() {
        let numbered = |number: usize| fingerprint([&number.to_be_bytes(), b"", b""]).unwrap();
        let mut valid = Generations::default();
        (0..=2 * GENERATION).for_each(|number| valid.insert(numbered(number)));
        assert!(!valid.contains(&numbered(GENERATION - 1)));
        assert!(valid.contains(&numbered(GENERATION)));
    }
}
