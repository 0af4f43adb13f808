//! Compares the resources of a feed client with those of control, without a list of them.
//!
//! The keys are divided into [`COUNT`] buckets. Both sides compute a digest of each bucket from the keys and versions in
//! it, and control sends only the buckets whose digests differ. Versions are hashes of the content, so a client that has
//! everything gets nothing again from another replica or after a restart of control.
//!
//! Clients and controls of different releases compare their results, so no result for a released key may ever change.

use aws_lc_rs::digest::{SHA256, digest};

/// The number of buckets.
pub const COUNT: usize = 1024;
/// The `run` of a control whose versions are those of [`content_version`].
pub const CONTENT_RUN: &str = "content-1";

/// Returns the version of a resource by its encoding. It is never 0, which stands for an unknown version.
#[must_use]
pub fn content_version(body: &[u8]) -> u64 {
    first_bytes(body).max(1)
}

/// Returns the bucket of a resource. The resources of one service are in the same one. `None`: the resource is not part of
/// the comparison, because control sends it to some clients only.
#[must_use]
pub fn bucket_of(key: &str) -> Option<usize> {
    if key == "lease"
        || is_scoped(key)
        || ["node/", "telemetry/", "filters/", "security/"].iter().any(|kind| key.starts_with(kind))
    {
        return None;
    }
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    // FNV-1a. It only has to spread the names.
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    usize::try_from((hash ^ (hash >> 32)) % COUNT as u64).ok()
}

/// Returns true for the resources that a client gets by its identity, or because it has asked for them. It lists those
/// that it has in its hello.
#[must_use]
pub fn is_scoped(key: &str) -> bool {
    ["ingress/", "credential/", "pods/", "cluster-proxy/", "node-pod/", "further/"]
        .iter()
        .any(|kind| key.starts_with(kind))
}

/// Returns what a resource adds to the digest of its bucket: the digest is the wrapping sum over its resources, 0 if there
/// are none.
#[must_use]
pub fn digest_of(key: &str, version: u64) -> u64 {
    first_bytes(&[key.as_bytes(), &version.to_be_bytes()].concat())
}

/// Returns the digests of all buckets.
#[must_use]
pub fn digests<'a>(resources: impl IntoIterator<Item = (&'a str, u64)>) -> Vec<u64> {
    let mut digests = vec![0_u64; COUNT];
    for (key, version) in resources {
        if let Some(digest) = bucket_of(key).and_then(|bucket| digests.get_mut(bucket)) {
            *digest = digest.wrapping_add(digest_of(key, version));
        }
    }
    digests
}

/// Returns the first eight bytes of the SHA-256 hash.
fn first_bytes(bytes: &[u8]) -> u64 {
    let hash = digest(&SHA256, bytes);
    hash.as_ref().iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_releases_compute_the_same_values() {
        assert_eq!(content_version(b"{}"), 0x4413_6fa3_55b3_678a);
        assert_eq!(
            ["mesh", "service/shop/cart", "endpoints/shop/cart", "failover/shop/cart"].map(bucket_of),
            [Some(542), Some(511), Some(511), Some(511)]
        );
        assert_eq!((bucket_of("lease"), bucket_of("node/n1")), (None, None));
        assert_eq!(digest_of("mesh", 7), 0xee8f_c21a_26eb_6056);
    }

    #[test]
    fn a_digest_depends_on_what_is_in_the_bucket_and_not_on_the_order() {
        let one = ("service/shop/cart", 1);
        let other = ("endpoints/shop/cart", 2);
        assert_eq!(digests([one, other]), digests([other, one]));
        assert_ne!(digests([one, other]), digests([one]));
        assert_ne!(digests([one]), digests([("service/shop/cart", 2)]));
        assert_eq!(digests([("node/n1", 1)]), vec![0; COUNT]);
    }
}
