//! Verifies signatures in batches, and remembers the valid ones until their statements are checked one by one. The result
//! is the same with and without this cache, so the state machine stays deterministic.

use std::collections::BTreeSet;

use isthmus_wire::{federation::SignedStatement, signing};
use parking_lot::Mutex;
use prost::Message;

use super::shared::Verified;

/// The most signatures that wait for a check.
const CAPACITY: usize = 32_768;

/// The fingerprints of verified statements whose check is still to come.
static VERIFIED: Mutex<BTreeSet<Vec<u8>>> = Mutex::new(BTreeSet::new());

/// Returns true if a statement is signed with the federation key `key`.
pub(super) fn is_signed_with(statement: &SignedStatement, key: &[u8]) -> bool {
    take(|| signing::statement_fingerprint(statement, key)) || signing::verify_statement(statement, key).is_ok()
}

/// Returns true if a statement has no extension, or one that is signed with the federation key `key`.
pub(crate) fn is_extension_signed_with(statement: &SignedStatement, key: &[u8]) -> bool {
    let is_remembered = !statement.extension.is_empty() && take(|| signing::extension_fingerprint(statement, key));
    is_remembered || signing::verify_extension(statement, key).is_ok()
}

/// Returns true if a signature is remembered, and forgets it.
fn take(fingerprint: impl FnOnce() -> Vec<u8>) -> bool {
    let mut verified = VERIFIED.lock();
    !verified.is_empty() && verified.remove(&fingerprint())
}

fn remember(fingerprints: impl Iterator<Item = Vec<u8>>) {
    let mut verified = VERIFIED.lock();
    if verified.len() >= CAPACITY {
        verified.clear();
    }
    verified.extend(fingerprints);
}

/// Verifies statements with their keys in batches, so that their checks find them verified. If a batch has an invalid
/// one, its statements are left to their checks.
pub fn verify_ahead<'a>(statements: impl Iterator<Item = (&'a SignedStatement, &'a [u8])>) {
    let mut unknown: Vec<_> = statements.collect();
    if unknown.len() < 2 {
        return;
    }
    // Heartbeats are never kept, and looking one up would cost an encoding and a hash.
    unknown.retain(|(statement, key)| {
        statement.key == "lease" || Verified::find(&statement.encode_to_vec(), key).is_none()
    });
    for batch in unknown.chunks(signing::MAX_BATCH).filter(|batch| batch.len() > 1 && signing::are_all_signed(batch)) {
        remember(batch.iter().map(|(statement, key)| signing::statement_fingerprint(statement, key)));
    }
}

/// Does the same for the extensions of statements.
pub(crate) fn verify_extensions_ahead<'a>(statements: impl Iterator<Item = (&'a SignedStatement, &'a [u8])>) {
    let extended: Vec<_> = statements.filter(|(statement, _)| !statement.extension.is_empty()).collect();
    for batch in extended.chunks(signing::MAX_BATCH) {
        if batch.len() > 1 && signing::are_all_extensions_signed(batch) {
            remember(batch.iter().map(|(statement, key)| signing::extension_fingerprint(statement, key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_wire::signing::FederationKey;

    use super::*;

    #[test]
    fn a_remembered_signature_counts_for_no_other_statement_or_key() {
        let [key, other] =
            [(); 2].map(|()| FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap());
        let mut statement = SignedStatement { key: "card".into(), ..SignedStatement::default() };
        key.sign(&mut statement);
        verify_ahead([(&statement, key.public().as_slice()); 2].into_iter());
        for _ in 0..2 {
            assert!(!is_signed_with(&statement, &other.public()));
            assert!(!is_signed_with(&SignedStatement { content: vec![1], ..statement.clone() }, &key.public()));
            assert!(!is_signed_with(&SignedStatement { signature: vec![0; 64], ..statement.clone() }, &key.public()));
            assert!(is_signed_with(&statement, &key.public()));
        }
    }

    #[test]
    fn a_remembered_extension_counts_for_no_other_extension_and_not_for_its_statement() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let public = key.public();
        let mut statement = SignedStatement { key: "card".into(), extension: b"{}".into(), ..Default::default() };
        key.sign(&mut statement);
        verify_extensions_ahead([(&statement, public.as_slice()); 2].into_iter());
        assert!(VERIFIED.lock().contains(&signing::extension_fingerprint(&statement, &public)));
        assert!(!is_extension_signed_with(&SignedStatement { extension: vec![1], ..statement.clone() }, &public));
        assert!(!is_extension_signed_with(&SignedStatement { number: 1, ..statement.clone() }, &public));
        let signature = statement.extension_signature.clone();
        assert!(!is_signed_with(&SignedStatement { signature, ..statement.clone() }, &public));
        assert!(is_extension_signed_with(&statement, &public));
    }

    #[test]
    fn a_batch_vouches_for_no_forged_statement_and_is_forgotten_after_its_checks() {
        let key = FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap();
        let public = key.public();
        let signed = |number| {
            let mut statement = SignedStatement { key: "card".into(), number, ..SignedStatement::default() };
            key.sign(&mut statement);
            statement
        };
        let is_remembered = |statement| VERIFIED.lock().contains(&signing::statement_fingerprint(statement, &public));
        let statements = [signed(1), signed(2), SignedStatement { number: 4, ..signed(3) }];
        verify_ahead(statements.iter().map(|statement| (statement, public.as_slice())));
        assert!(!statements.iter().any(is_remembered));
        verify_ahead(statements[..2].iter().map(|statement| (statement, public.as_slice())));
        assert!(statements[..2].iter().all(is_remembered));
        assert_eq!(statements.each_ref().map(|statement| is_signed_with(statement, &public)), [true, true, false]);
        assert!(!statements.iter().any(is_remembered));
    }
}
