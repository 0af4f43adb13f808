//! One message of a pass over the buckets.

use std::sync::Arc;

use isthmus_wire::feed::Resource as WireResource;

use crate::reconciler::snapshot_cache::{Difference, VersionedResource};

/// A message for the client.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) upserts: Vec<Arc<VersionedResource>>,
    /// The upserts that exist only as bytes: those of further kinds, and old forms.
    pub(super) encoded: Vec<WireResource>,
    pub(super) removals: Vec<String>,
    pub(super) complete: Vec<u32>,
    /// The version of the snapshot that the client has once the pass is over.
    pub(super) version: u64,
    /// True if this is the first message of its pass.
    pub(super) first: bool,
    /// True if the client is up to date with `version` after this message.
    pub(super) last: bool,
    /// The approximate size of `upserts` and `removals`.
    pub(super) bytes: usize,
}

impl Part {
    pub(super) fn is_empty(&self) -> bool {
        self.upserts.is_empty() && self.encoded.is_empty() && self.removals.is_empty() && self.complete.is_empty()
    }

    /// Adds the difference of a bucket.
    pub(super) fn add(&mut self, bucket: usize, difference: Difference) {
        self.bytes += size_of(&difference);
        self.upserts.extend(difference.upserts);
        self.removals.extend(difference.removals.iter().map(ToString::to_string));
        self.complete.extend(difference.complete.then(|| u32::try_from(bucket).unwrap_or(u32::MAX)));
    }

    /// Returns the resources as they are sent.
    pub(super) fn wire_resources(&self) -> Vec<WireResource> {
        let encode = |resource: &Arc<VersionedResource>| WireResource {
            key: resource.key.to_string(),
            version: resource.version,
            body: resource.json.clone(),
        };
        self.encoded.iter().cloned().chain(self.upserts.iter().map(encode)).collect()
    }
}

/// Returns the approximate size of a difference, in bytes.
pub(super) fn size_of(difference: &Difference) -> usize {
    let upserts: usize = difference.upserts.iter().map(|resource| resource.key.len() + resource.json.len()).sum();
    upserts + difference.removals.iter().map(|key| key.len()).sum::<usize>()
}
