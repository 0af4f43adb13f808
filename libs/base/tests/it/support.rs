//! A certificate authority without checks, a listener, and a time limit for tests.

use std::{net::SocketAddr, time::Duration};

use isthmus_base::{
    identity::{Identity, Leaf},
    listen,
    trust::TrustRoots,
};
use isthmus_types::name::{SpiffeId, TrustDomain};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;
use tokio::net::TcpListener;

/// A root that signs any certificate.
pub struct Root {
    pub certificate: Certificate,
    pub issuer: Issuer<'static, KeyPair>,
}

impl Root {
    pub fn new() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "root of a test");
        let certificate = params.self_signed(&key).unwrap();
        Self { certificate, issuer: Issuer::new(params, key) }
    }

    pub fn der(&self) -> CertificateDer<'static> {
        self.certificate.der().clone()
    }

    pub fn trust(&self, domain: &str) -> TrustRoots {
        TrustRoots::for_domain(&domain.parse().unwrap(), [self.der()])
    }

    /// Signs a certificate for these names. `change` modifies its parameters.
    pub fn sign(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> (CertificateDer<'static>, KeyPair) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names = names.iter().map(|name| SanType::URI((*name).try_into().unwrap())).collect();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = OffsetDateTime::now_utc() - Duration::from_secs(60);
        params.not_after = OffsetDateTime::now_utc() + Duration::from_secs(600);
        change(&mut params);
        (params.signed_by(&key, &self.issuer).unwrap().der().clone(), key)
    }

    pub fn leaf(&self, name: &str) -> Leaf {
        let (der, key) = self.sign(&[name], |_| {});
        Leaf::new(vec![der], &key.serialize_der()).unwrap()
    }

    pub fn identity(&self, name: &str) -> Identity {
        let id: SpiffeId = name.parse().unwrap();
        Identity::new(self.leaf(name), self.trust(id.trust_domain().as_str()))
    }
}

/// Returns the roots of two trust domains.
pub fn both(first: (&Root, &str), second: (&Root, &str)) -> TrustRoots {
    let mut roots = first.0.trust(first.1);
    let domain: TrustDomain = second.1.parse().unwrap();
    roots.add(&domain, second.0.der());
    roots
}

pub fn listener() -> (TcpListener, SocketAddr) {
    let listener = listen::tcp("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns the output of a future, and panics after 60 s.
pub async fn within_limit<T>(description: &str, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(Duration::from_secs(60), future).await;
    ended.unwrap_or_else(|_| panic!("no result within 60 s: {description}"))
}
