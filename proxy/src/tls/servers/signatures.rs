//! Limits the algorithms with which a server signs its handshakes. In rustls, the key chooses the algorithm.

use std::sync::Arc;

use isthmus_mesh::model::filter::SIGNATURE_ALGORITHMS;
use rustls::{
    SignatureAlgorithm, SignatureScheme,
    sign::{CertifiedKey, Signer, SigningKey},
};

/// Returns a certificate whose key uses only these algorithms, or all if there are none.
pub(super) fn restrict(certified: &Arc<CertifiedKey>, names: &[String]) -> Arc<CertifiedKey> {
    if names.is_empty() {
        return Arc::clone(certified);
    }
    let named = SIGNATURE_ALGORITHMS.iter().filter(|(own, _)| names.iter().any(|name| name == own));
    let allowed = named.map(|(_, number)| SignatureScheme::from(*number)).collect();
    let key = RestrictedKey { key: Arc::clone(&certified.key), allowed };
    Arc::new(CertifiedKey::new(certified.cert.clone(), Arc::new(key)))
}

#[derive(Debug)]
struct RestrictedKey {
    key: Arc<dyn SigningKey>,
    allowed: Vec<SignatureScheme>,
}

impl SigningKey for RestrictedKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let common: Vec<_> = self.allowed.iter().copied().filter(|scheme| offered.contains(scheme)).collect();
        self.key.choose_scheme(&common)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.key.algorithm()
    }
}
