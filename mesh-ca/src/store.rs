//! The CA's directory. `authority.json` holds the self-signed root, its private key and the token key, all created
//! once. With a plugin CA, `token-key.json` holds the token key instead. All files have mode 0600. See
//! [`crate::credential_keys`] and `anchors` for the files beside them.

use std::path::{Path, PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::{disk, trust_report::fingerprint};
use isthmus_types::name::TrustDomain;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose, SanType};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use time::OffsetDateTime;

use crate::{
    CaError,
    crypto::{BACKDATE, random_bytes, random_serial},
};

/// The format of the files.
const FORMAT_VERSION: u32 = 1;
/// The lifetime of a root, in years.
const ROOT_YEARS: i64 = 10;
/// The start of the organizational unit of a root that a rotation has created.
const NEXT_ROOT_UNIT: &str = "Isthmus self-signed root ";
/// The length of the key that signs enrolment tokens, in bytes.
const TOKEN_KEY_LENGTH: usize = 32;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredAuthority {
    trust_domain: TrustDomain,
    root: String,
    key: String,
    token_key: String,
}

/// The content of `authority.json`.
pub(crate) struct Authority {
    pub(crate) trust_domain: TrustDomain,
    pub(crate) root: CertificateDer<'static>,
    pub(crate) key: KeyPair,
    pub(crate) token_key: Vec<u8>,
}

pub(crate) fn authority_path(dir: &Path) -> PathBuf {
    dir.join("authority.json")
}

/// Opens the CA of `domain`, or creates it. Two processes that do this at once get the same CA.
pub(crate) fn open_or_create(dir: &Path, domain: &TrustDomain) -> Result<Authority, CaError> {
    let path = authority_path(dir);
    if let Some(stored) = disk::load_versioned(&path, FORMAT_VERSION)? {
        return decode_authority(&path, stored, domain);
    }
    disk::make_dir(dir)?;
    disk::create_versioned(&path, FORMAT_VERSION, &generate_authority(domain)?)?;
    let stored = disk::load_versioned(&path, FORMAT_VERSION)?;
    let removed = || CaError::Damaged { path: path.clone(), reason: "it was removed while it was being opened".into() };
    decode_authority(&path, stored.ok_or_else(removed)?, domain)
}

/// Adds the checksum to those files of a release before 0.4.0 that may never be written again.
pub(crate) fn add_checksums(dir: &Path) {
    for name in ["authority.json", "token-key.json", "rotation.json", "revocations.json"] {
        // The reader of each file reports what is wrong with it.
        let _ = disk::load_and_migrate::<IgnoredAny>(dir.join(name), FORMAT_VERSION);
    }
}

/// Parses the content of `authority.json`. `path` is used in messages only.
pub(crate) fn parse(path: &Path, bytes: &[u8], domain: &TrustDomain) -> Result<Authority, CaError> {
    decode_authority(path, disk::parse_versioned(path, FORMAT_VERSION, bytes)?, domain)
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredTokenKey {
    trust_domain: TrustDomain,
    token_key: String,
}

/// Returns the key of enrolment tokens for a cluster with a plugin CA, and creates it if there is none. Also returns
/// the root that signed before the plugin CA, if there was one.
pub(crate) fn open_for_plugin(
    dir: &Path,
    domain: &TrustDomain,
) -> Result<(Vec<u8>, Option<CertificateDer<'static>>), CaError> {
    let path = authority_path(dir);
    if let Some(stored) = disk::load_versioned(&path, FORMAT_VERSION)? {
        let previous = decode_authority(&path, stored, domain)?;
        return Ok((previous.token_key, Some(previous.root)));
    }
    disk::make_dir(dir)?;
    let path = dir.join("token-key.json");
    let load = || disk::load_versioned::<StoredTokenKey>(&path, FORMAT_VERSION);
    let damaged = |reason: String| CaError::Damaged { path: path.clone(), reason };
    let stored = match load()? {
        Some(stored) => stored,
        None => {
            let body = StoredTokenKey {
                trust_domain: domain.clone(),
                token_key: STANDARD.encode(random_bytes(TOKEN_KEY_LENGTH)?),
            };
            disk::create_versioned(&path, FORMAT_VERSION, &body)?;
            load()?.ok_or_else(|| damaged("it was removed while it was being opened".into()))?
        }
    };
    if stored.trust_domain != *domain {
        let found = stored.trust_domain;
        let expected = domain.clone();
        return Err(CaError::TrustDomainMismatch { path, found, expected });
    }
    let key = STANDARD.decode(&stored.token_key).map_err(|error| damaged(error.to_string()))?;
    if key.len() == TOKEN_KEY_LENGTH {
        Ok((key, None))
    } else {
        Err(damaged("the token key has the wrong length".into()))
    }
}

fn decode_authority(path: &Path, stored: StoredAuthority, domain: &TrustDomain) -> Result<Authority, CaError> {
    let damaged = |reason: String| CaError::Damaged { path: path.to_owned(), reason };
    if stored.trust_domain != *domain {
        let found = stored.trust_domain;
        let expected = domain.clone();
        return Err(CaError::TrustDomainMismatch { path: path.to_owned(), found, expected });
    }
    let decode = |text: &str| STANDARD.decode(text).map_err(|error| damaged(error.to_string()));
    let key = PrivatePkcs8KeyDer::from(decode(&stored.key)?);
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|error| damaged(format!("the root's key: {error}")))?;
    let root = CertificateDer::from(decode(&stored.root)?);
    let token_key = decode(&stored.token_key)?;
    if token_key.len() != TOKEN_KEY_LENGTH {
        return Err(damaged("the token key has the wrong length".into()));
    }
    Ok(Authority { trust_domain: stored.trust_domain, root, key, token_key })
}

fn generate_authority(domain: &TrustDomain) -> Result<StoredAuthority, CaError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let root = root_params(domain)?.self_signed(&key)?;
    Ok(StoredAuthority {
        trust_domain: domain.clone(),
        root: STANDARD.encode(root.der()),
        key: STANDARD.encode(key.serialize_der()),
        token_key: STANDARD.encode(random_bytes(TOKEN_KEY_LENGTH)?),
    })
}

/// Creates a root that replaces the first one. Its subject is unique, because verifiers look up issuers by subject.
pub(crate) fn generate_next_root(domain: &TrustDomain) -> Result<(rcgen::Certificate, KeyPair), CaError> {
    let mut params = root_params(domain)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let unit = format!("{NEXT_ROOT_UNIT}{:016x}", fingerprint(key.public_key_raw()));
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    Ok((params.self_signed(&key)?, key))
}

/// Returns true if [`generate_next_root`] created the certificate.
pub(crate) fn is_next_root(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        let mut units = parsed.subject().iter_organizational_unit();
        units.any(|unit| unit.as_str().is_ok_and(|unit| unit.starts_with(NEXT_ROOT_UNIT)))
    })
}

fn root_params(domain: &TrustDomain) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::default();
    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATE;
    params.not_after = now + time::Duration::days(365 * ROOT_YEARS);
    params.serial_number = Some(random_serial()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Isthmus");
    // A common name has at most 64 characters (RFC 5280, upper bound ub-common-name). A domain may be longer.
    params.distinguished_name.push(DnType::CommonName, domain.as_str().chars().take(64).collect::<String>());
    params.subject_alt_names = vec![SanType::URI(format!("spiffe://{domain}").try_into()?)];
    Ok(params)
}
