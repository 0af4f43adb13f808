//! FNV-1a: a hash that is the same in every run, build and release. It is not for secrets.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

/// The hash of no bytes.
const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
/// What each step multiplies by.
const PRIME: u64 = 0x0100_0000_01b3;

/// The 64-bit FNV-1a hash of `bytes`.
#[must_use]
pub fn fnv1a(bytes: impl IntoIterator<Item = u8>) -> u64 {
    bytes.into_iter().fold(OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}

/// Spreads each bit of a number over all bits of the result (the finalizer of MurmurHash3).
#[must_use]
pub fn mix(mut number: u64) -> u64 {
    for factor in [0xff51_afd7_ed55_8ccdu64, 0xc4ce_b9fe_1a85_ec53] {
        number = (number ^ (number >> 33)).wrapping_mul(factor);
    }
    number ^ (number >> 33)
}

/// Returns the score of an endpoint for a hash, which goes to the one with the highest (Thaler and Ravishankar, 1998). If
/// an endpoint appears or disappears, only its own share of the hashes moves.
#[must_use]
pub fn rendezvous(hash: u64, id: &str) -> u64 {
    mix(fnv1a(id.bytes()) ^ hash)
}

/// A map with a cheap hash. Its keys must come from configuration: a peer that chose them could make them collide.
pub(crate) type FastMap<K, V> = HashMap<K, V, BuildHasherDefault<WordHasher>>;

/// Hashes eight bytes at a time.
#[derive(Default)]
pub(crate) struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.write_u64(u64::from_le_bytes(*word)));
        self.write_u64(rest.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(PRIME).rotate_left(29);
    }

    fn finish(&self) -> u64 {
        mix(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::fnv1a;

    #[test]
    fn the_hash_equals_published_test_vectors() {
        assert_eq!(fnv1a([]), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(*b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a(*b"foobar"), 0x8594_4171_f739_67e8);
    }
}
