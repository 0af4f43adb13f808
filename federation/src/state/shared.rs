//! Interns verified statements. The store and the Raft state get most statements on different paths. Whichever comes
//! second finds the statement here, so that its bytes are in memory once and its signature is verified once.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use aws_lc_rs::digest::{Context, SHA256};
use isthmus_types::statement::compressed::Compressed;
use isthmus_wire::federation::SignedStatement;
use parking_lot::Mutex;
use prost::Message;

/// The statements that are in use, by their fingerprints.
static IN_USE: Mutex<BTreeMap<u64, Weak<Verified>>> = Mutex::new(BTreeMap::new());

/// SHA-256 of a list of byte strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hash(pub(crate) [u8; 32]);

impl Hash {
    pub(crate) fn of(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut context = Context::new(&SHA256);
        for part in parts {
            context.update(&(part.as_ref().len() as u64).to_be_bytes());
            context.update(part.as_ref());
        }
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        Self(hash)
    }

    /// Returns the first 64 bits.
    pub(crate) fn fingerprint(self) -> u64 {
        self.0.iter().take(8).fold(0, |bits, byte| (bits << 8) | u64::from(*byte))
    }
}

/// An encoded statement that its cluster has signed. That says nothing about its extension.
#[derive(Debug, PartialEq)]
pub(crate) struct Verified {
    /// The hash of the federation key and of the bytes.
    hash: Hash,
    /// The statement's key, which the maps of the store and of the Raft state share.
    pub(super) key: Arc<str>,
    bytes: Compressed,
    pub(crate) is_deletion: bool,
}

impl Verified {
    /// Returns the statement with these bytes, if it is in use and was verified with this federation key.
    pub(super) fn find(bytes: &[u8], key: &[u8]) -> Option<Arc<Self>> {
        let hash = Hash::of([key, bytes]);
        let found = IN_USE.lock().get(&hash.fingerprint())?.upgrade();
        found.filter(|found| found.hash == hash)
    }

    /// Adds a statement that the caller has verified with this federation key.
    pub(super) fn intern(key: &str, bytes: &[u8], federation_key: &[u8], is_deletion: bool) -> Arc<Self> {
        let hash = Hash::of([federation_key, bytes]);
        let verified = Arc::new(Self { hash, key: key.into(), bytes: Compressed::new(bytes), is_deletion });
        IN_USE.lock().insert(verified.fingerprint(), Arc::downgrade(&verified));
        verified
    }

    /// Identifies the statement, with its extension, among those of its cluster.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.hash.fingerprint()
    }

    /// Returns true if it was verified with this federation key.
    pub(super) fn is_signed_by(&self, key: &[u8]) -> bool {
        self.with_signer(std::iter::once(key)).is_some()
    }

    /// Returns the statement as it was encoded, with the federation key that it was verified with, if that is among `keys`.
    pub(super) fn with_signer<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<(Vec<u8>, &'k [u8])> {
        let bytes = self.bytes()?;
        let signer = keys.find(|key| self.hash == Hash::of([*key, &bytes]))?;
        Some((bytes, signer))
    }

    /// Returns the statement as it was encoded.
    pub(super) fn bytes(&self) -> Option<Vec<u8>> {
        self.bytes.decompress()
    }

    pub(crate) fn decode(&self) -> Option<SignedStatement> {
        SignedStatement::decode(self.bytes()?.as_slice()).ok()
    }
}

impl Drop for Verified {
    fn drop(&mut self) {
        let mut in_use = IN_USE.lock();
        // Another thread may have interned the same statement meanwhile.
        if in_use.get(&self.fingerprint()).is_some_and(|entry| entry.strong_count() == 0) {
            in_use.remove(&self.fingerprint());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_shared_under_its_own_key_for_as_long_as_it_is_used() {
        let first = Verified::intern("card", b"statement", b"key", false);
        assert!(Arc::ptr_eq(&first, &Verified::find(b"statement", b"key").unwrap()));
        assert_eq!(Verified::find(b"statement", b"another key"), None);
        let fingerprint = first.fingerprint();
        drop(first);
        assert!(!IN_USE.lock().contains_key(&fingerprint));
    }
}
