//! Stores the certificate of a process in `identity.json`, with its key and gateway credential. The mode is 0600.

use std::{path::Path, time::SystemTime};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_wire::identity::{GatewayCredential, IssueResponse};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::{EnrolError, Enrolment};
use crate::{
    disk::{self, DiskError},
    identity::{Leaf, LeafError},
    tls,
    trust::TrustRoots,
};

/// The version of the file's layout.
const LAYOUT: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedIdentity {
    chain: Vec<String>,
    key: String,
    #[serde(rename = "pass")]
    credential: Option<(String, String)>,
    #[serde(rename = "pass_roots")]
    credential_keys: Vec<String>,
}

pub(super) fn store(file: &Path, key: &[u8], answer: &IssueResponse) -> Result<(), DiskError> {
    let text = |bytes: &Vec<u8>| STANDARD.encode(bytes);
    let saved = SavedIdentity {
        chain: answer.chain.iter().map(text).collect(),
        key: STANDARD.encode(key),
        credential: answer.credential.as_ref().map(|credential| (text(&credential.ticket), text(&credential.key))),
        credential_keys: answer.credential_keys.iter().map(text).collect(),
    };
    disk::store_versioned(file, LAYOUT, &saved)
}

/// Reads the certificate. Returns `None` if it expired, belongs to another workload, or is not signed by a root of the
/// enrolment.
pub(super) fn load(
    file: &Path,
    enrolment: &Enrolment,
    roots: &TrustRoots,
    now: SystemTime,
) -> Result<Option<Leaf>, EnrolError> {
    let Some(saved) = disk::load_versioned::<SavedIdentity>(file, LAYOUT)? else { return Ok(None) };
    let decode = |text: &String| STANDARD.decode(text).map_err(|error| LeafError::Certificate(error.to_string()));
    let chain: Vec<_> =
        saved.chain.iter().map(|text| decode(text).map(CertificateDer::from)).collect::<Result<_, _>>()?;
    let credential = match &saved.credential {
        Some((ticket, key)) => Some(GatewayCredential { ticket: decode(ticket)?, key: decode(key)? }),
        None => None,
    };
    let pass_roots = saved.credential_keys.iter().map(decode).collect::<Result<_, _>>()?;
    let leaf = Leaf::new(chain, &decode(&saved.key)?)?.with_credential(credential, pass_roots);
    tls::verify_chain(roots, leaf.chain(), now).map_err(LeafError::Name)?;
    Ok((claimed_service_account(&enrolment.token).is_none_or(|account| account == service_account(&leaf)))
        .then_some(leaf))
}

fn service_account(leaf: &Leaf) -> (String, String) {
    (leaf.spiffe.namespace().to_owned(), leaf.spiffe.service_account().to_owned())
}

/// Returns the namespace and service account that an enrolment token names, unverified. It shows whether the state
/// directory belonged to another workload.
fn claimed_service_account(token: &str) -> Option<(String, String)> {
    #[derive(Deserialize)]
    struct Claims {
        ns: String,
        sa: String,
    }
    let (claims, _) = token.split_once('.')?;
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).ok()?;
    let claims: Claims = serde_json::from_slice(&claims).ok()?;
    Some((claims.ns, claims.sa))
}
