//! Makes revocation lists. The tests of control and of the proxy use it too.

use isthmus_base::certificate;
use rcgen::{
    CertificateRevocationList, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
};
use rustls_pki_types::CertificateDer;

/// Returns a list of an authority for one year.
pub fn revoke(
    authority: &CertificateDer<'_>,
    key: &KeyPair,
    year: i32,
    revoked: &[&CertificateDer<'_>],
) -> CertificateRevocationList {
    let this_update = rcgen::date_time_ymd(year, 1, 1);
    let entry = |der: &&CertificateDer<'_>| RevokedCertParams {
        serial_number: certificate::parse(der).unwrap().raw_serial().to_vec().into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let parsed = certificate::parse(authority).unwrap();
    let key_id = parsed.extensions().iter().find(|extension| extension.oid.to_id_string() == "2.5.29.14").unwrap();
    let params = CertificateRevocationListParams {
        this_update,
        next_update: rcgen::date_time_ymd(year + 1, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::PreSpecified(key_id.value[2..].to_vec()),
    };
    params.signed_by(&Issuer::from_ca_cert_der(authority, key).unwrap()).unwrap()
}
