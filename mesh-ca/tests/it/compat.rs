//! Programs of earlier releases.
#![allow(deprecated)]

use std::time::SystemTime;

use isthmus_base::tls;
use isthmus_ca::{Ca, Settings};
use isthmus_types::name::SpiffeId;
use rcgen::{CertificateParams, KeyPair};

#[test]
fn issue_signs_a_certificate_request() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Ca::open_or_create(
        directory.path(),
        &"mesh.test".parse().unwrap(),
        &"east".parse().unwrap(),
        Settings::default(),
    )
    .unwrap();
    let id = SpiffeId::system(ca.trust_domain(), "control").unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = CertificateParams::default().serialize_request(&key).unwrap();
    let chain: Vec<_> = ca.issue(&id, request.der(), None).unwrap().chain.into_iter().map(Into::into).collect();
    assert_eq!(tls::verify_chain(&ca.trust_roots(), &chain, SystemTime::now()).unwrap(), id);
}
