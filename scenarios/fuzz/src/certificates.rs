//! No certificate proves another identity than the one it was issued for, whatever it, its chain or its request says.

use std::time::SystemTime;

use isthmus_ca::{Ca, Settings};
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{
    certificate, tls,
    trust::{RevocationList, TrustRoots},
};
use rcgen::{
    CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::pki_types::CertificateDer;

use crate::target::Target;

pub(crate) fn target() -> Target {
    let (directory, mesh) = (tempfile::tempdir().unwrap(), "mesh.test".parse().unwrap());
    let ca =
        Ca::open_or_create(&directory.path().join("ca"), &mesh, &"east".parse().unwrap(), Settings::default()).unwrap();
    let id: SpiffeId = "spiffe://east.mesh.test/ns/shop/sa/cart".parse().unwrap();
    let chain = ca.issue_local(&id).unwrap().certified.cert.clone();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = CertificateParams::new(["other.test".into()]).unwrap().serialize_request(&key);
    let mut seeds: Vec<_> = chain.iter().chain(&ca.roots()).map(|der| der.to_vec()).collect();
    seeds.extend([request.unwrap().der().to_vec(), revocation_list()]);
    let (roots, now) = (ca.trust_roots(), SystemTime::now());
    Target::new(seeds, move |input| {
        let der = CertificateDer::from(input.to_vec());
        for position in 0..chain.len() {
            let mut changed = chain.clone();
            changed.splice(position..=position, [der.clone()]);
            assert!(tls::verify_chain(&roots, &changed, now).ok().is_none_or(|proven| proven == id));
        }
        let issued = ca.sign_request(&id, input, None, None).ok().and_then(|issued| issued.chain.into_iter().next());
        let is_issued = issued.map(|leaf| assert_eq!(tls::claimed_spiffe_id(&leaf.into()).unwrap(), id)).is_some();
        let _ = (certificate::authority_key_id(&der), TrustRoots::for_domain(ca.trust_domain(), [der.clone()]));
        is_issued | certificate::validity(&der).is_ok() | RevocationList::from_der(input).is_ok()
    })
}

fn revocation_list() -> Vec<u8> {
    let time = date_time_ymd(2026, 1, 1);
    let revoked =
        RevokedCertParams { serial_number: 7.into(), revocation_time: time, reason_code: None, invalidity_date: None };
    let list = CertificateRevocationListParams {
        this_update: time,
        next_update: date_time_ymd(2126, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    list.signed_by(&Issuer::new(CertificateParams::default(), key)).unwrap().der().to_vec()
}
