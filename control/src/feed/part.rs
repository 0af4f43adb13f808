//! One message of a pass over the buckets.

use isthmus_wire::feed::Resource as WireResource;

use crate::reconciler::snapshot_cache::Changes;

/// A message for the client.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) upserts: Vec<WireResource>,
    /// The upserts of further kinds, and old forms. They are sent first.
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

    /// Adds the changes of a bucket.
    pub(super) fn add(&mut self, bucket: usize, changes: Changes) {
        self.bytes += size_of(&changes);
        self.upserts.extend(changes.upserts);
        self.removals.extend(changes.removals.iter().map(ToString::to_string));
        self.complete.extend(changes.complete.then(|| u32::try_from(bucket).unwrap_or(u32::MAX)));
    }

    /// Returns the resources as they are sent.
    pub(super) fn wire_resources(&self) -> Vec<WireResource> {
        self.encoded.iter().chain(&self.upserts).cloned().collect()
    }
}

/// Returns the approximate size of changes, in bytes.
pub(super) fn size_of(changes: &Changes) -> usize {
    let upserts: usize = changes.upserts.iter().map(|resource| resource.key.len() + resource.body.len()).sum();
    upserts + changes.removals.iter().map(|key| key.len()).sum::<usize>()
}
