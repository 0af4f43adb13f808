//! Puts the resources of [further kinds](further) into the snapshot, which keeps them as bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use isthmus_mesh::{
    feed::internal::further::{self, FurtherKind},
    model::{Resource, SidecarScope, internal::NamespacePools},
};
use isthmus_wire::{buckets, feed::Resource as WireResource};

use super::SnapshotCache;

impl SnapshotCache {
    /// Replaces all resources of a kind. Returns the number of those that changed.
    pub(crate) fn set_further<'a, K: FurtherKind + 'a>(
        &mut self,
        resources: impl IntoIterator<Item = &'a K>,
    ) -> Result<u64, serde_json::Error> {
        let encoded = resources.into_iter().map(further::encode).collect::<Result<_, _>>()?;
        Ok(self.replace_kind(K::NAME, encoded))
    }

    fn replace_kind(&mut self, kind: &'static str, encoded: Vec<(String, Vec<u8>)>) -> u64 {
        let keys: BTreeSet<_> = encoded.iter().map(|(key, _)| key.clone()).collect();
        let known_keys = self.further_keys.entry(kind).or_default();
        let all = &mut self.snapshot.further;
        let mut count = 0;
        for key in known_keys.difference(&keys) {
            all.remove(key.as_str());
            count += 1;
        }
        *known_keys = keys;
        for (key, json) in encoded {
            if all.get(key.as_str()).is_none_or(|known| known.body != json) {
                let version = buckets::content_version(&json);
                all.insert(key.as_str().into(), WireResource { key, version, body: Bytes::copy_from_slice(&json) });
                count += 1;
            }
        }
        self.snapshot.version += u64::from(count > 0);
        count
    }

    /// Divides the inbound pools as their scopes are divided.
    pub(super) fn pools_by_namespace(&self) -> Vec<NamespacePools> {
        let Some(all) = &self.inbound_pools else { return vec![] };
        let pools_of = |scope: &SidecarScope| Some((scope.origin.clone(), all.get(&scope.origin)?.clone()));
        let mut by_namespace = vec![];
        for (_, resource) in self.inputs.compiled.with_prefix("sidecar/") {
            if let Resource::Sidecars(sidecars) = &**resource {
                let by_origin = sidecars.scopes.iter().filter_map(pools_of).collect();
                by_namespace.push(NamespacePools { namespace: sidecars.namespace.clone(), by_origin });
            }
        }
        by_namespace.retain(|pools| !pools.by_origin.is_empty());
        by_namespace
    }
}
