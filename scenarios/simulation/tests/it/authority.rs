//! The certificate authority of a cluster. TLS reads the wall clock, so an authority expires by issuing certificates that
//! have expired.

use isthmus_runtime::identity::Leaf;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use rustls_pki_types::CertificateDer;

pub const MESH: &str = "mesh.test";

pub struct Authority {
    pub root: CertificateDer<'static>,
    pub has_expired: bool,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn generate() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, format!("root {}", fastrand::u64(..)));
        let root = params.self_signed(&key).unwrap().der().clone();
        Self { root, has_expired: false, issuer: Issuer::new(params, key) }
    }

    pub fn issue(&self, cluster: &str, component: &str) -> Leaf {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let id = format!("spiffe://{cluster}.{MESH}/ns/isthmus-system/sa/{component}");
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(id.as_str().try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if self.has_expired {
            params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        }
        let certificate = params.signed_by(&key, &self.issuer).unwrap().der().clone();
        Leaf::new(vec![certificate], &key.serialize_der()).unwrap()
    }
}
