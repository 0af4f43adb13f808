//! Creates a root and two P-256 leaf certificates, for proxies without a certificate authority of their own.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};

/// SPIFFE id of the client side.
pub const CLIENT: &str = "spiffe://bench.mesh.local/ns/bench/sa/client";

/// SPIFFE id of the server side.
pub const SERVER: &str = "spiffe://bench.mesh.local/ns/bench/sa/server";

/// DNS name in both leaves, for proxies that verify only names.
pub const NAME: &str = "bench.mesh.local";

/// The directory with the PEM files.
#[derive(Clone, Debug)]
pub struct Certificates {
    directory: PathBuf,
}

impl Certificates {
    /// Creates and writes the files.
    ///
    /// # Errors
    /// Fails if a key cannot be created or a file cannot be written.
    pub fn create(directory: &Path) -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(Vec::<String>::new())?;
        params.distinguished_name = named("bench root");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let root = params.self_signed(&key)?;
        let issuer = Issuer::new(params, key);
        write(directory, "root.pem", &root.pem())?;
        for (name, spiffe) in [("client", CLIENT), ("server", SERVER)] {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            let mut params = CertificateParams::new(vec![NAME.to_owned()])?;
            params.distinguished_name = named(name);
            params.subject_alt_names.push(SanType::URI(spiffe.try_into()?));
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
            let leaf = params.signed_by(&key, &issuer)?;
            write(directory, &format!("{name}.pem"), &leaf.pem())?;
            write(directory, &format!("{name}.key"), &key.serialize_pem())?;
            // HAProxy reads a certificate and its key from one file.
            write(directory, &format!("{name}-bundle.pem"), &(leaf.pem() + &key.serialize_pem()))?;
        }
        Ok(Self { directory: directory.to_owned() })
    }

    /// The directory with the files.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Path of `root.pem`, `client.pem`, `client.key`, `server.pem` or `server.key`.
    #[must_use]
    pub fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }
}

/// Each certificate has a different subject: OpenSSL regards one whose issuer has the same name as self-signed.
fn named(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn write(directory: &Path, name: &str, text: &str) -> Result<()> {
    let path = directory.join(name);
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}
