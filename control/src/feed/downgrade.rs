//! What an ingress of wire version 3 gets in place of the further kinds: the public zone and the withdrawal as members of the
//! resource `drained`. No other client of that version reads them.
//!
//! The snapshot has only the current forms. So the digest of the bucket with `drained` differs from that of such an ingress,
//! which gets this one bucket again whenever it connects.

use isthmus_mesh::{
    feed::internal::further::{self, version_3::DrainedMembers},
    model::{Drained, Resource},
    public_dns::Steering,
    request::ingress::Withdrawal,
};
use isthmus_wire::{buckets, feed::Resource as WireResource};

use super::part::Part;
use crate::reconciler::snapshot_cache::Snapshot;

/// Adapts the messages for one such ingress.
#[derive(Default)]
pub(super) struct Downgrade {
    /// The versions of the resources from which its `drained` was made. `None`: it was not sent yet.
    sent: Option<[Option<u64>; 3]>,
}

impl Downgrade {
    /// Replaces `drained` in a message by the old form, and adds that form if a member has changed.
    pub(super) fn adapt(&mut self, snapshot: &Snapshot, part: &mut Part) {
        part.upserts.retain(|resource| resource.key != Drained::KEY);
        part.removals.retain(|key| key != Drained::KEY);
        let version_of = |key: String| snapshot.further().get(key.as_str()).map(|resource| resource.version);
        let sources = [
            snapshot.get(Drained::KEY).map(|drained| drained.version),
            version_of(further::key::<Withdrawal>(None)),
            version_of(further::key::<Steering>(None)),
        ];
        // The client removes what is missing from a complete bucket.
        let bucket = buckets::bucket_of(Drained::KEY);
        let is_replaced = part.complete.iter().any(|complete| usize::try_from(*complete).ok() == bucket);
        if self.sent.replace(sources) == Some(sources) && !is_replaced {
            return;
        }
        if sources == [None; 3] {
            part.removals.push(Drained::KEY.into());
        } else {
            part.encoded.push(old_form(snapshot));
        }
    }
}

fn old_form(snapshot: &Snapshot) -> WireResource {
    let drained = match snapshot.get(Drained::KEY).map(|one| &*one.resource) {
        Some(Resource::Drained(drained)) => drained.clone(),
        _ => Drained::default(),
    };
    let members = DrainedMembers {
        withdrawal: snapshot.read_further(None).unwrap_or_default(),
        public_dns: snapshot.read_further(None),
    };
    // A client rejects an empty body, and keeps what it has.
    let json = members.encode_in(drained).unwrap_or_else(|error| {
        tracing::error!(%error, "the public zone cannot be encoded for ingresses of earlier releases; upgrade them");
        vec![]
    });
    WireResource { key: Drained::KEY.into(), version: buckets::content_version(&json), body: json.into() }
}
