//! The certificates and keys that control sends to this proxy's service account.

use std::{collections::HashMap, sync::Arc};

use isthmus_mesh::model::{Resource, credential::Pem};
use isthmus_runtime::feed::Upsert;
use parking_lot::RwLock;
use rustls::{crypto::aws_lc_rs, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// The file by which many DestinationRules name the public roots. The image of every proxy has it.
const PUBLIC_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The last valid version of each credential, by name.
#[derive(Default)]
pub(crate) struct Credentials {
    by_name: RwLock<HashMap<String, Arc<Pem>>>,
    /// True if the files of this process are not those of the workload.
    is_on_node: bool,
}

impl Credentials {
    pub(crate) fn new(is_on_node: bool) -> Self {
        Self { is_on_node, ..Self::default() }
    }

    /// Fails for a file that an object must not make this proxy read. A node proxy has the keys of all its pods.
    pub(crate) fn check_file(&self, path: &str) -> Result<(), String> {
        if self.is_on_node && !["", PUBLIC_ROOTS].contains(&path) {
            return Err(format!("{path} cannot be read for a pod in ambient mode; name a Secret by credentialName"));
        }
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Pem>> {
        self.by_name.read().get(name).cloned()
    }

    /// Applies an update of the feed. Returns the keys of invalid credentials, with the reasons.
    pub(crate) fn update(&self, upserts: &[Upsert], removals: &[String]) -> Vec<(String, String)> {
        let mut refusals = vec![];
        for upsert in upserts {
            let Resource::Credential(credential) = &upsert.resource else { continue };
            let pem = &credential.pem;
            match (!pem.private_key.is_empty()).then(|| certified_key(pem)) {
                Some(Err(reason)) => refusals.push((upsert.key.to_string(), reason)),
                _ => drop(self.by_name.write().insert(credential.name.clone(), Arc::new(pem.clone()))),
            }
        }
        for name in removals.iter().filter_map(|key| name_in(key)) {
            self.by_name.write().remove(name);
        }
        refusals
    }
}

/// Returns the name in the key of a credential. It follows the namespace and the service account.
pub(crate) fn name_in(key: &str) -> Option<&str> {
    key.strip_prefix("credential/")?.splitn(3, '/').nth(2)
}

/// Returns the certificate chain with its key, or why they cannot be used.
pub(crate) fn certified_key(pem: &Pem) -> Result<CertifiedKey, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.chain.as_bytes()).collect();
    let chain = chain.map_err(|_| "the certificate is not valid PEM")?;
    // The parser's error may quote the key.
    let key = PrivateKeyDer::from_pem_slice(pem.private_key.as_bytes()).map_err(|_| "the key is not valid PEM")?;
    let key = aws_lc_rs::sign::any_supported_type(&key)
        .map_err(|_| "the key is not supported; use RSA of 2048 bits or more, ECDSA or Ed25519")?;
    // Not by webpki, which refuses the certificates of version 1 that `openssl x509 -req` makes.
    let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let (_, leaf) = leaf.ok_or("the certificate cannot be read as X.509")?;
    if key.public_key().is_some_and(|public| *public != *leaf.public_key().raw) {
        return Err("the key is not that of the first certificate; replace both together".into());
    }
    Ok(CertifiedKey::new(chain, key))
}
