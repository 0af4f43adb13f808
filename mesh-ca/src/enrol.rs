//! Creates enrolments offline, from the CA's directory, for processes that start before the CA does.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use isthmus_base::enrolment::Enrolment;
use isthmus_types::name::{SpiffeId, TrustDomain};
use rustls_pki_types::CertificateDer;

use crate::{
    CaError, Settings,
    anchors::Anchors,
    plugin::PluginCa,
    store,
    token::{self, Claims},
};

/// The workload to enrol.
#[derive(Clone, Debug)]
pub struct EnrolmentRequest<'a> {
    /// The cluster's trust domain.
    pub trust_domain: TrustDomain,
    /// The namespace of the workload.
    pub namespace: &'a str,
    /// The service account of the workload.
    pub service_account: &'a str,
    /// The name of the workload, used in messages only.
    pub workload: &'a str,
    /// The lifetime of the enrolment token.
    pub ttl: Duration,
    /// The address of the cluster's control, `host:port` (port 15012).
    pub control: &'a str,
}

/// Creates an enrolment. Creates the CA too if `ca_dir` has none.
///
/// # Errors
/// Fails if a name is invalid, or if the directory is damaged or belongs to another cluster.
pub fn mint(ca_dir: &Path, request: &EnrolmentRequest<'_>) -> Result<Enrolment, CaError> {
    request.validate()?;
    // A stored signer has replaced the first root.
    if let Ok(Some(signer)) = PluginCa::load(ca_dir, &request.trust_domain, SystemTime::now()) {
        return mint_with_plugin(ca_dir, &signer, request);
    }
    let authority = store::open_or_create(ca_dir, &request.trust_domain)?;
    Ok(build_enrolment(&roots_with(ca_dir, &authority.root)?, &authority.token_key, request))
}

/// Creates an enrolment for a cluster with a plugin CA. It trusts the plugin CA and everything that signed before it.
///
/// # Errors
/// As [`mint`].
pub fn mint_with_plugin(
    ca_dir: &Path,
    plugin: &PluginCa,
    request: &EnrolmentRequest<'_>,
) -> Result<Enrolment, CaError> {
    request.validate()?;
    let (token_key, _) = store::open_for_plugin(ca_dir, &request.trust_domain)?;
    Ok(build_enrolment(&roots_with(ca_dir, plugin.certificate())?, &token_key, request))
}

/// Returns the trust anchors, and `signer` if control has not added it yet.
fn roots_with(ca_dir: &Path, signer: &CertificateDer<'static>) -> Result<Vec<CertificateDer<'static>>, CaError> {
    let mut roots = Anchors::open(ca_dir, Settings::default().leaf_ttl, SystemTime::now())?.certificates();
    if !roots.contains(signer) {
        roots.push(signer.clone());
    }
    Ok(roots)
}

impl EnrolmentRequest<'_> {
    /// Checks the names now, while a person reads the error, and not when the token is used.
    fn validate(&self) -> Result<(), CaError> {
        SpiffeId::new(self.trust_domain.clone(), self.namespace, self.service_account)?;
        Ok(())
    }
}

fn build_enrolment(roots: &[CertificateDer<'_>], token_key: &[u8], request: &EnrolmentRequest<'_>) -> Enrolment {
    let claims = Claims {
        ns: request.namespace.to_owned(),
        sa: request.service_account.to_owned(),
        workload: request.workload.to_owned(),
        exp: token::expiry(SystemTime::now(), request.ttl),
    };
    Enrolment {
        trust_domain: request.trust_domain.clone(),
        roots: roots.iter().map(|root| to_pem(root)).collect(),
        control: request.control.to_owned(),
        token: token::mint(token_key, &claims),
    }
}

/// Encodes a certificate as PEM (RFC 7468).
#[must_use]
pub fn to_pem(der: &[u8]) -> String {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let text = STANDARD.encode(der);
    let mut out = String::from("-----BEGIN CERTIFICATE-----\n");
    for (index, character) in text.chars().enumerate() {
        if index > 0 && index % 64 == 0 {
            out.push('\n');
        }
        out.push(character);
    }
    out.push_str("\n-----END CERTIFICATE-----\n");
    out
}
