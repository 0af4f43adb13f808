//! Certificates and revocation lists as OpenSSL makes them.

use std::{sync::Arc, time::Duration};

use isthmus_base::tls::{
    external::Version1Verifier,
    origination::{Origination, Trust},
};
use isthmus_types::certificates::Pem;
use rustls::{
    CertificateError, ServerConfig,
    crypto::aws_lc_rs,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::support::Root;

const ROOT: &str = include_str!("../../openssl/root.pem");
const LEAF: &str = include_str!("../../openssl/leaf.pem");
const KEY: &str = include_str!("../../openssl/leaf-key.pem");
const HOST: &str = "httpbin.example.com";

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

/// Returns the number of TLS versions in which a server with this certificate and [`KEY`] is accepted.
async fn accepted(certificate: &str, trust: Trust, roots: &str, host: &'static str) -> usize {
    let mut count = 0;
    for version in rustls::ALL_VERSIONS {
        let key = aws_lc_rs::sign::any_supported_type(&PrivateKeyDer::from_pem_slice(KEY.as_bytes()).unwrap()).unwrap();
        let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![der(certificate)], key)));
        let server = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let server =
            server.with_protocol_versions(&[version]).unwrap().with_no_client_auth().with_cert_resolver(resolver);
        let client =
            Origination { pem: Pem { roots: roots.into(), ..Pem::default() }, trust, names: vec![], alpn: &[] };
        let (near, far) = tokio::io::duplex(1 << 16);
        let connecting = TlsConnector::from(client.client_config().unwrap()).connect(host.try_into().unwrap(), near);
        let (connected, _) = tokio::join!(connecting, TlsAcceptor::from(Arc::new(server)).accept(far));
        count += usize::from(connected.is_ok());
    }
    count
}

#[tokio::test]
async fn a_server_of_version_1_needs_a_configured_root_and_its_name() {
    assert_eq!(accepted(LEAF, Trust::Configured, ROOT, HOST).await, 2);
    assert_eq!(accepted(LEAF, Trust::Configured, ROOT, "other.example.com").await, 0);
    assert_eq!(accepted(LEAF, Trust::Configured, &Root::new().certificate.pem(), HOST).await, 0);
}

#[tokio::test]
async fn an_unverified_server_still_needs_the_key_of_its_certificate() {
    assert_eq!(accepted(LEAF, Trust::Any, "", HOST).await, 2);
    assert_eq!(accepted(ROOT, Trust::Any, "", HOST).await, 0);
}

#[test]
fn a_certificate_of_version_1_must_be_current_unchanged_and_not_revoked() {
    let verify = |leaf: &CertificateDer<'_>, lists: &str, year: u64| {
        let pem = Pem { roots: ROOT.into(), revocations: lists.into(), ..Pem::default() };
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        Version1Verifier::new([&pem]).verify(leaf, now).unwrap()
    };
    assert_eq!(verify(&der(LEAF), "", 2030), Ok(()));
    assert_eq!(verify(&der(LEAF), "", 2010), Err(CertificateError::NotValidYet));
    assert_eq!(verify(&der(LEAF), "", 2130), Err(CertificateError::Expired));
    for list in [include_str!("../../openssl/crl-v1.pem"), include_str!("../../openssl/crl-v2.pem")] {
        assert_eq!(verify(&der(LEAF), list, 2030), Err(CertificateError::Revoked));
    }
    let mut changed = der(LEAF).to_vec();
    *changed.last_mut().unwrap() ^= 1;
    assert_eq!(verify(&changed.into(), "", 2030), Err(CertificateError::UnknownIssuer));
}
