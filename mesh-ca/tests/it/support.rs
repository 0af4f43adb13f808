//! Certificate authorities as operators provide them: a root, and an intermediate certificate for each cluster.

use std::time::{Duration, SystemTime};

use isthmus_ca::{
    Ca, PluginCa, PluginCaError, Settings,
    plugin::{CERTIFICATE, CHAIN, FileContents, KEY, ROOT},
};
use isthmus_types::name::{ClusterName, MeshDomain};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use time::OffsetDateTime;

pub const LOCATION: &str = "Secret isthmus-system/cacerts";

/// A certificate that may sign, with its private key.
pub struct Authority {
    pub pem: String,
    pub key: String,
    issuer: Issuer<'static, KeyPair>,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.distinguished_name.push(DnType::OrganizationName, "Istio");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::now_utc() - Duration::from_secs(3600);
    params.not_after = OffsetDateTime::now_utc() + Duration::from_secs(24 * 3600 * 365);
    params
}

impl Authority {
    pub fn root(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = params("Root CA");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        change(&mut params);
        let pem = params.self_signed(&key).unwrap().pem();
        let text = key.serialize_pem();
        Self { pem, key: text, issuer: Issuer::new(params, key) }
    }

    /// Creates an intermediate certificate. All have the same name, because names do not distinguish them.
    pub fn intermediate(&self, change: impl FnOnce(&mut CertificateParams)) -> Self {
        self.intermediate_with_key(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), change)
    }

    pub fn intermediate_with_key(&self, key: KeyPair, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = params("Intermediate CA");
        change(&mut params);
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        let text = key.serialize_pem();
        Self { pem, key: text, issuer: Issuer::new(params, key) }
    }

    /// Returns the four files of a plugin CA.
    pub fn files(&self, chain: &[&Self], root: &Self) -> FileContents {
        let chain: String = std::iter::once(&self).chain(chain).map(|authority| authority.pem.as_str()).collect();
        let files = [(CERTIFICATE, &self.pem), (KEY, &self.key), (ROOT, &root.pem), (CHAIN, &(chain + &root.pem))];
        files.map(|(name, text)| (name.to_owned(), text.clone().into_bytes())).into()
    }
}

/// Reads a plugin CA for the cluster `east`.
pub fn read_plugin(files: &FileContents) -> Result<PluginCa, PluginCaError> {
    PluginCa::read(LOCATION, files, &"east.mesh.test".parse().unwrap(), SystemTime::now())
}

/// Opens the CA of a cluster with a plugin CA.
pub fn plugin_ca(dir: &tempfile::TempDir, cluster: &str, files: &FileContents) -> Ca {
    let mesh: MeshDomain = "mesh.test".parse().unwrap();
    let cluster: ClusterName = cluster.parse().unwrap();
    let plugin = PluginCa::read(LOCATION, files, &cluster.trust_domain(&mesh), SystemTime::now()).unwrap();
    Ca::open_with_plugin(dir.path(), &mesh, &cluster, plugin, Settings::default()).unwrap()
}
