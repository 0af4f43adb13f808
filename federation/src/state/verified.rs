//! Remembers valid signatures. A member gets each statement twice, from its cluster and in the log, and the check of the
//! signature is most of what a statement costs. The result is the same with and without this cache, so the state machine
//! stays deterministic.

use std::collections::BTreeMap;

use isthmus_wire::{federation::SignedStatement, signing};
use parking_lot::Mutex;

/// The most signatures that wait for a check.
const CAPACITY: usize = 32_768;
/// How often a member checks a statement: for its store and for its state machine.
const CHECKS: u8 = 2;

/// The fingerprints of verified statements, each with the number of checks that are still to come.
static VERIFIED: Mutex<BTreeMap<Vec<u8>, u8>> = Mutex::new(BTreeMap::new());

/// Returns true if a statement is signed with the federation key `key`.
pub(super) fn is_signed_with(statement: &SignedStatement, key: &[u8]) -> bool {
    let fingerprint = signing::statement_fingerprint(statement, key);
    let remembered = VERIFIED.lock().remove(&fingerprint);
    if remembered.is_none() && signing::verify_statement(statement, key).is_err() {
        return false;
    }
    if let checks @ 1.. = remembered.unwrap_or(CHECKS) - 1
        && !is_heartbeat(statement)
    {
        remember(fingerprint, checks);
    }
    true
}

/// Verifies statements with their keys in batches, so that their checks find them verified. If a batch has an invalid
/// one, its statements are left to their checks.
pub fn verify_ahead<'a>(statements: impl Iterator<Item = (&'a SignedStatement, &'a [u8])>) {
    let (fingerprints, unknown): (Vec<_>, Vec<_>) = statements
        .filter(|(statement, _)| !is_heartbeat(statement))
        .map(|(statement, key)| (signing::statement_fingerprint(statement, key), (statement, key)))
        .filter(|(fingerprint, _)| !VERIFIED.lock().contains_key(fingerprint))
        .unzip();
    for (fingerprints, batch) in fingerprints.chunks(signing::MAX_BATCH).zip(unknown.chunks(signing::MAX_BATCH)) {
        if signing::are_all_signed(batch) {
            fingerprints.iter().for_each(|fingerprint| remember(fingerprint.clone(), CHECKS));
        }
    }
}

/// Heartbeats are never in the log, so they are checked once.
fn is_heartbeat(statement: &SignedStatement) -> bool {
    statement.key == "lease"
}

fn remember(fingerprint: Vec<u8>, checks: u8) {
    let mut verified = VERIFIED.lock();
    if verified.len() >= CAPACITY {
        verified.clear();
    }
    verified.insert(fingerprint, checks);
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
        for _ in 0..2 {
            assert!(is_signed_with(&statement, &key.public()));
            assert!(!is_signed_with(&statement, &other.public()));
            assert!(!is_signed_with(&SignedStatement { content: vec![1], ..statement.clone() }, &key.public()));
            assert!(!is_signed_with(&SignedStatement { signature: vec![0; 64], ..statement.clone() }, &key.public()));
        }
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
        let is_remembered =
            |statement| VERIFIED.lock().contains_key(&signing::statement_fingerprint(statement, &public));
        let statements = [signed(1), signed(2), SignedStatement { number: 4, ..signed(3) }];
        verify_ahead(statements.iter().map(|statement| (statement, public.as_slice())));
        assert!(!statements.iter().any(is_remembered));
        verify_ahead(statements[..2].iter().map(|statement| (statement, public.as_slice())));
        for _ in 0..CHECKS {
            assert!(statements[..2].iter().all(is_remembered));
            assert_eq!(statements.each_ref().map(|statement| is_signed_with(statement, &public)), [true, true, false]);
        }
        assert!(!statements.iter().any(is_remembered));
    }
}
