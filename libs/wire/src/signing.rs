//! Signatures with a cluster's federation key (docs/architecture/decisions.md, 9).
//!
//! Each field is signed with its length in front, so that no two different messages have the same signed bytes.
//!
//! Statements come by the thousand, so they can be verified in batches. The rules of ZIP 215 apply to them, under which a
//! signature has the same result alone and in any batch. So the state of a member does not depend on how they arrived.

mod member_keys;

use std::sync::Arc;

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey},
};
use ed25519_zebra::{Signature, VerificationKeyBytes, batch};

use crate::federation::{
    JoinRequest, LogState, MemberRecord, SignedMembershipChange, SignedStatement, SignedSummary, TokenSharing,
};

/// The length of a federation public key, in bytes.
pub const PUBLIC_KEY_LENGTH: usize = 32;
/// The most statements that are worth verifying together. A larger batch saves little more, and delays its first statement.
pub const MAX_BATCH: usize = 256;

/// The error for an invalid signature.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{what} of cluster {cluster:?} is not signed by that cluster's federation key")]
pub struct InvalidSignature {
    /// The signed object, for the message.
    pub what: String,
    /// The cluster that should have signed it.
    pub cluster: String,
}

/// What a signature of a list of fields means. A signature of one kind is not valid as another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The cluster agrees to a takeover.
    Agreement,
    /// The cluster's member is running, and another process with its key is a copy.
    Original,
}

impl Claim {
    fn bytes(self, fields: &[&[u8]]) -> Vec<u8> {
        let domain = match self {
            Self::Agreement => "isthmus-agreement-v1",
            Self::Original => "isthmus-original-v1",
        };
        length_prefixed(domain, fields.iter().copied())
    }
}

/// The private key with which a cluster signs.
#[derive(Clone)]
pub struct FederationKey(Arc<Ed25519KeyPair>);

impl FederationKey {
    /// Reads a key from PKCS#8 DER.
    ///
    /// # Errors
    /// Fails if the bytes are not an Ed25519 key in PKCS#8.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, String> {
        Ed25519KeyPair::from_pkcs8(der).map(Arc::new).map(Self).map_err(|reason| reason.to_string())
    }

    /// Generates a key as PKCS#8 DER.
    ///
    /// # Errors
    /// Fails if the system has no randomness.
    pub fn generate_pkcs8() -> Result<Vec<u8>, String> {
        let random = aws_lc_rs::rand::SystemRandom::new();
        Ed25519KeyPair::generate_pkcs8(&random).map(|der| der.as_ref().to_vec()).map_err(|reason| reason.to_string())
    }

    /// Returns the public key, which has [`PUBLIC_KEY_LENGTH`] bytes.
    #[must_use]
    pub fn public(&self) -> Vec<u8> {
        self.0.public_key().as_ref().to_vec()
    }

    /// Signs a statement, and its extension if it has one.
    pub fn sign(&self, statement: &mut SignedStatement) {
        statement.signature = self.0.sign(&statement_bytes(statement)).as_ref().to_vec();
        statement.extension_signature.clear();
        if !statement.extension.is_empty() {
            statement.extension_signature = self.0.sign(&extension_bytes(statement)).as_ref().to_vec();
        }
    }

    /// Returns the signature of a claim.
    #[must_use]
    pub fn sign_claim(&self, claim: Claim, fields: &[&[u8]]) -> Vec<u8> {
        self.0.sign(&claim.bytes(fields)).as_ref().to_vec()
    }

    /// Returns the proof that the holder of this key agrees to a step of the rotation that leads to this key.
    #[must_use]
    pub fn sign_key_change(&self, fields: &[&[u8]]) -> Vec<u8> {
        self.0.sign(&key_change_bytes(fields)).as_ref().to_vec()
    }

    /// Signs a summary.
    pub fn sign_summary(&self, summary: &mut SignedSummary) {
        summary.signature = self.0.sign(&summary_bytes(summary)).as_ref().to_vec();
    }

    /// Signs a membership change.
    pub fn sign_membership_change(&self, change: &mut SignedMembershipChange) {
        change.signature = self.0.sign(&membership_change_bytes(change)).as_ref().to_vec();
    }

    /// Signs the terms on which clusters share the token that `change` issues.
    pub fn sign_token_sharing(&self, change: &SignedMembershipChange, sharing: &mut TokenSharing) {
        sharing.signature = self.0.sign(&token_sharing_bytes(change, sharing)).as_ref().to_vec();
    }

    /// Signs the state of a member's Raft log.
    pub fn sign_log_state(&self, state: &mut LogState) {
        state.signature = self.0.sign(&log_state_bytes(state)).as_ref().to_vec();
    }

    /// Signs a join request, to prove that the joining cluster has the key that it names.
    pub fn sign_join_request(&self, request: &mut JoinRequest) {
        request.proof = self.0.sign(&join_bytes(request)).as_ref().to_vec();
    }

    /// Countersigns a join entry, as the cluster that issued the token.
    pub fn countersign_record(&self, record: &mut MemberRecord) {
        record.countersignature = self.0.sign(&record_bytes(record)).as_ref().to_vec();
    }
}

/// Verifies a statement with the federation key of its cluster. [`verify_extension`] verifies its extension.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_statement(statement: &SignedStatement, key: &[u8]) -> Result<(), InvalidSignature> {
    let invalid = || InvalidSignature { what: statement.key.clone(), cluster: statement.cluster.clone() };
    // aws-lc also takes a key in DER, which a batch would refuse.
    if key.len() != PUBLIC_KEY_LENGTH {
        return Err(invalid());
    }
    // aws-lc is faster, but it refuses a few odd signatures that ZIP 215 accepts. So only its refusal needs a second check.
    verify(key, &statement_bytes(statement), &statement.signature, &statement.key, &statement.cluster)
        .or_else(|_| batch_item(statement, key).and_then(|item| item.verify_single().ok()).ok_or_else(invalid))
}

/// Verifies the extension of a statement, if it has one, with the federation key of its cluster. An invalid extension
/// does not make its statement invalid, because members of earlier releases accept that statement.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_extension(statement: &SignedStatement, key: &[u8]) -> Result<(), InvalidSignature> {
    if statement.extension.is_empty() && statement.extension_signature.is_empty() {
        return Ok(());
    }
    let what = format!("the extension of {}", statement.key);
    // As for a statement, a single check and a batch must accept the same signatures.
    verify(key, &extension_bytes(statement), &statement.extension_signature, &what, &statement.cluster)
        .or_else(|error| extension_item(statement, key).and_then(|item| item.verify_single().ok()).ok_or(error))
}

/// Returns true if [`verify_statement`] accepts each statement with its key. It costs a fraction of verifying them one by
/// one, but does not say which one is invalid.
#[must_use]
pub fn are_all_signed(statements: &[(&SignedStatement, &[u8])]) -> bool {
    if let [(statement, key)] = statements {
        return verify_statement(statement, key).is_ok();
    }
    let mut verifier = batch::Verifier::new();
    let queued =
        statements.iter().all(|(statement, key)| batch_item(statement, key).map(|item| verifier.queue(item)).is_some());
    queued && (statements.is_empty() || verifier.verify(rand::rng()).is_ok())
}

/// Returns true if the extension of each statement that has one is signed with its key, at a fraction of the cost of
/// [`verify_extension`].
#[must_use]
pub fn are_all_extensions_signed(statements: &[(&SignedStatement, &[u8])]) -> bool {
    let mut verifier = batch::Verifier::new();
    let mut has_any = false;
    for (statement, key) in statements {
        if statement.extension.is_empty() && statement.extension_signature.is_empty() {
            continue;
        }
        let Some(item) = extension_item(statement, key) else { return false };
        verifier.queue(item);
        has_any = true;
    }
    !has_any || verifier.verify(rand::rng()).is_ok()
}

/// Returns `None` if the key or the signature has a wrong length.
fn batch_item(statement: &SignedStatement, key: &[u8]) -> Option<batch::Item> {
    let key = VerificationKeyBytes::try_from(key).ok()?;
    let signature = Signature::from_slice(&statement.signature).ok()?;
    Some((key, signature, &statement_bytes(statement)).into())
}

/// Does the same for the extension of a statement.
fn extension_item(statement: &SignedStatement, key: &[u8]) -> Option<batch::Item> {
    let key = VerificationKeyBytes::try_from(key).ok()?;
    let signature = Signature::from_slice(&statement.extension_signature).ok()?;
    Some((key, signature, &extension_bytes(statement)).into())
}

/// Returns a hash of everything on which the result of [`verify_statement`] depends.
#[must_use]
pub fn statement_fingerprint(statement: &SignedStatement, key: &[u8]) -> Vec<u8> {
    let bytes = length_prefixed("", [key, &statement_bytes(statement), &statement.signature]);
    digest(&SHA256, &bytes).as_ref().to_vec()
}

/// Returns a hash of everything on which the result of [`verify_extension`] depends. It is no statement's fingerprint.
#[must_use]
pub fn extension_fingerprint(statement: &SignedStatement, key: &[u8]) -> Vec<u8> {
    let bytes = length_prefixed("", [key, &extension_bytes(statement), &statement.extension_signature]);
    digest(&SHA256, &bytes).as_ref().to_vec()
}

/// Returns true if a claim is signed with the federation key `key`.
#[must_use]
pub fn is_claim_signed(claim: Claim, fields: &[&[u8]], signature: &[u8], key: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, key).verify(&claim.bytes(fields), signature).is_ok()
}

/// Returns true if [`FederationKey::sign_key_change`] of the federation key `key` has made this proof.
#[must_use]
pub fn is_key_change_signed(fields: &[&[u8]], proof: &[u8], key: &[u8]) -> bool {
    key.len() == PUBLIC_KEY_LENGTH
        && UnparsedPublicKey::new(&ED25519, key).verify(&key_change_bytes(fields), proof).is_ok()
}

/// Returns the SHA-256 hash of a public federation key in hexadecimal digits. Tables and messages show the first 16.
#[must_use]
pub fn key_fingerprint(key: &[u8]) -> String {
    digest(&SHA256, key).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Verifies a summary with the federation key of its cluster.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_summary(summary: &SignedSummary, key: &[u8]) -> Result<(), InvalidSignature> {
    verify(key, &summary_bytes(summary), &summary.signature, "a summary", &summary.cluster)
}

/// Verifies a membership change with the federation key of its cluster.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_membership_change(change: &SignedMembershipChange, key: &[u8]) -> Result<(), InvalidSignature> {
    verify(key, &membership_change_bytes(change), &change.signature, "a change of the membership", &change.cluster)
}

/// Returns the terms on which clusters share the token that `change` issues, if it has terms that `key` has signed.
#[must_use]
pub fn verified_token_sharing<'a>(change: &'a SignedMembershipChange, key: &[u8]) -> Option<&'a TokenSharing> {
    let sharing = change.sharing.as_ref()?;
    verify(key, &token_sharing_bytes(change, sharing), &sharing.signature, "a token", &change.cluster).ok()?;
    Some(sharing)
}

/// Verifies the state of a member's Raft log with the federation key of its cluster.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_log_state(state: &LogState, key: &[u8]) -> Result<(), InvalidSignature> {
    verify(key, &log_state_bytes(state), &state.signature, "the state of a Raft log", &state.cluster)
}

/// Verifies that the joining cluster has the federation key that it names.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_join_request(request: &JoinRequest) -> Result<(), InvalidSignature> {
    verify(&request.federation_key, &join_bytes(request), &request.proof, "a join request", &request.cluster)
}

/// Verifies a join entry with the federation key of the cluster that issued the token.
///
/// # Errors
/// Returns [`InvalidSignature`] if the signature does not match.
pub fn verify_record(record: &MemberRecord, issuer_key: &[u8]) -> Result<(), InvalidSignature> {
    verify(issuer_key, &record_bytes(record), &record.countersignature, "a join entry", &record.issuer)
}

fn verify(key: &[u8], message: &[u8], signature: &[u8], what: &str, cluster: &str) -> Result<(), InvalidSignature> {
    UnparsedPublicKey::new(&ED25519, key)
        .verify(message, signature)
        .map_err(|_| InvalidSignature { what: what.to_owned(), cluster: cluster.to_owned() })
}

fn length_prefixed<'a>(domain: &'a str, fields: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    for field in std::iter::once(domain.as_bytes()).chain(fields) {
        out.extend_from_slice(&(field.len() as u64).to_be_bytes());
        out.extend_from_slice(field);
    }
    out
}

fn statement_bytes(s: &SignedStatement) -> Vec<u8> {
    let epoch = s.epoch.to_be_bytes();
    let number = s.number.to_be_bytes();
    let fields = [s.mesh.as_bytes(), s.cluster.as_bytes(), s.key.as_bytes(), &epoch, &number, &s.content];
    length_prefixed("isthmus-statement-v1", fields)
}

fn extension_bytes(statement: &SignedStatement) -> Vec<u8> {
    length_prefixed("isthmus-statement-extension-v1", [statement_bytes(statement).as_slice(), &statement.extension])
}

fn summary_bytes(s: &SignedSummary) -> Vec<u8> {
    length_prefixed(
        "isthmus-summary-v1",
        [s.mesh.as_bytes(), s.cluster.as_bytes(), &s.version.to_be_bytes(), &s.content],
    )
}

fn membership_change_bytes(d: &SignedMembershipChange) -> Vec<u8> {
    length_prefixed("isthmus-deed-v1", [d.mesh.as_bytes(), d.cluster.as_bytes(), &d.content])
}

fn key_change_bytes(fields: &[&[u8]]) -> Vec<u8> {
    length_prefixed("isthmus-key-change-v1", fields.iter().copied())
}

fn token_sharing_bytes(change: &SignedMembershipChange, sharing: &TokenSharing) -> Vec<u8> {
    let terms = [sharing.max_clusters, u32::from(sharing.configured)].map(u32::to_be_bytes).concat();
    length_prefixed("isthmus-token-sharing-v1", [membership_change_bytes(change).as_slice(), terms.as_slice()])
}

fn log_state_bytes(s: &LogState) -> Vec<u8> {
    let numbers = [s.raft_id, s.stamp, s.stamp_id, s.term, s.index, s.voted_term].map(u64::to_be_bytes).concat();
    length_prefixed("isthmus-log-state-v1", [s.mesh.as_bytes(), s.cluster.as_bytes(), &numbers])
}

fn join_bytes(r: &JoinRequest) -> Vec<u8> {
    let counts = [(r.roots.len() as u64).to_be_bytes(), (r.addresses.len() as u64).to_be_bytes()].concat();
    let head = [
        r.mesh.as_bytes(),
        r.cluster.as_bytes(),
        r.token_id.as_bytes(),
        &r.federation_key,
        r.trust_domain.as_bytes(),
        &counts,
    ];
    let lists = r.roots.iter().map(Vec::as_slice).chain(r.addresses.iter().map(|address| address.as_bytes()));
    length_prefixed("isthmus-join-v1", head.into_iter().chain(lists))
}

/// Returns the signed bytes of a join entry: without the fields that change later (addresses, ejection) and without the
/// countersignature.
fn record_bytes(r: &MemberRecord) -> Vec<u8> {
    let id = r.raft_id.to_be_bytes();
    let head = [r.cluster.as_bytes(), &r.federation_key, r.trust_domain.as_bytes(), r.issuer.as_bytes(), id.as_slice()];
    length_prefixed("isthmus-record-v1", head.into_iter().chain(r.roots.iter().map(Vec::as_slice)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_verifies_only_unchanged_and_under_its_key() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let other = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let mut statement = SignedStatement {
            mesh: "m".into(),
            cluster: "east".into(),
            key: "card".into(),
            epoch: 1,
            number: 2,
            content: b"{}".to_vec(),
            ..SignedStatement::default()
        };
        key.sign(&mut statement);
        assert!(verify_statement(&statement, &key.public()).is_ok());
        assert!(verify_statement(&statement, &other.public()).is_err());
        for change in [
            SignedStatement { cluster: "west".into(), ..statement.clone() },
            SignedStatement { number: 3, ..statement.clone() },
            SignedStatement { mesh: "me".into(), cluster: "ast".into(), ..statement.clone() },
            SignedStatement { content: b"{ }".to_vec(), ..statement.clone() },
        ] {
            assert!(verify_statement(&change, &key.public()).is_err());
        }
    }

    #[test]
    fn an_extension_verifies_only_with_its_statement_which_verifies_without_it() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let other = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let mut whole = SignedStatement { extension: b"{}".to_vec(), ..SignedStatement::default() };
        key.sign(&mut whole);
        assert!(verify_extension(&whole, &key.public()).is_ok());
        assert!(verify_extension(&whole, &other.public()).is_err());
        for change in [
            SignedStatement { extension: b"{ }".to_vec(), ..whole.clone() },
            SignedStatement { extension: vec![], ..whole.clone() },
            SignedStatement { extension_signature: vec![], ..whole.clone() },
            SignedStatement { extension_signature: whole.signature.clone(), ..whole.clone() },
        ] {
            assert!(verify_extension(&change, &key.public()).is_err());
            assert!(verify_statement(&change, &key.public()).is_ok());
        }
        assert!(verify_extension(&SignedStatement { number: 1, ..whole.clone() }, &key.public()).is_err());
        assert!(verify_extension(&SignedStatement { content: vec![1], ..whole.clone() }, &key.public()).is_err());

        let mut stripped = SignedStatement { extension: vec![], ..whole.clone() };
        key.sign(&mut stripped);
        assert_eq!(stripped.signature, whole.signature, "earlier releases verify the same signature");
        assert!(stripped.extension_signature.is_empty() && verify_extension(&stripped, &key.public()).is_ok());
    }

    #[test]
    fn a_batch_is_signed_only_if_each_statement_is() {
        let keys = [(); 2].map(|()| FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap());
        let signed = |(number, key): (u64, &FederationKey)| {
            let mut statement = SignedStatement { number, ..SignedStatement::default() };
            key.sign(&mut statement);
            (statement, key.public())
        };
        let is_signed = |batch: &[(SignedStatement, Vec<u8>)]| {
            are_all_signed(&batch.iter().map(|(statement, key)| (statement, key.as_slice())).collect::<Vec<_>>())
        };
        let faults: [fn(&mut SignedStatement, &mut Vec<u8>); 6] = [
            |statement, _| statement.epoch += 1,
            |statement, _| statement.signature[0] ^= 1,
            |statement, _| statement.signature[40] ^= 1,
            |statement, _| statement.signature.clear(),
            |_, key| key[0] ^= 1,
            |_, key| key.clear(),
        ];
        assert!(is_signed(&[]));
        for size in [1, 2, 9, MAX_BATCH] {
            let batch: Vec<_> = (0..).zip(keys.iter().cycle()).take(size).map(signed).collect();
            assert!(is_signed(&batch));
            for (index, fault) in faults.iter().enumerate() {
                let mut batch = batch.clone();
                let (statement, key) = &mut batch[index * 51 % size];
                fault(statement, key);
                assert!(!is_signed(&batch), "fault {index} among {size}");
            }
        }
    }
}
