//! Which imported endpoints have lost their control plane.
//!
//! The compiled groups count an unknown endpoint as usable, because its sidecar may still serve. An ingress has to know better
//! before it attracts visitors, so it probes the groups that are named here.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::compile::Resources;
use isthmus_mesh::{
    model::{Resource, internal::RemoteGroup},
    name::ClusterName,
    persistent_map::PersistentMap,
    statement::{content_index::ContentIndex, packed::PackedContent},
};

/// The groups of other clusters whose usable endpoints are all unknown. It unpacks only the summaries that have changed.
#[derive(Debug, Default)]
pub(super) struct UnknownGroups(BTreeMap<ClusterName, Followed>);

#[derive(Debug, Default)]
struct Followed {
    /// The exports and summaries at the last look.
    seen: PersistentMap<Arc<str>, PackedContent>,
    /// The unknown groups by the key of their summary.
    groups: BTreeMap<Arc<str>, RemoteGroup>,
}

impl UnknownGroups {
    pub(super) fn follow(&mut self, contents: &BTreeMap<ClusterName, Arc<ContentIndex>>) {
        self.0.retain(|cluster, _| contents.contains_key(cluster));
        for (cluster, index) in contents {
            let followed = self.0.entry(cluster.clone()).or_default();
            let seen = std::mem::replace(&mut followed.seen, index.packed().clone());
            for (key, packed) in index.packed().changes_since(&seen, PackedContent::eq) {
                followed.groups.remove(key);
                let summary = packed.and_then(PackedContent::summary);
                if let Some(summary) = summary.filter(|one| one.count.ready == 0 && one.count.unknown > 0) {
                    let group = RemoteGroup::new(summary.service, cluster.clone(), summary.zone, summary.labels);
                    followed.groups.insert(Arc::clone(key), group);
                }
            }
        }
    }

    /// Returns the groups that the compiled `resources` import.
    pub(super) fn imported<'a>(&'a self, resources: &'a Resources) -> impl Iterator<Item = &'a RemoteGroup> {
        self.iter().filter(|group| {
            let resource = resources.get(format!("endpoints/{}", group.service).as_str());
            matches!(resource.map(AsRef::as_ref), Some(Resource::Endpoints(all)) if all.remote.contains_key(&group.cluster))
        })
    }

    fn iter(&self) -> impl Iterator<Item = &RemoteGroup> {
        self.0.values().flat_map(|followed| followed.groups.values())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_group_is_unknown_while_it_has_unknown_endpoints_and_no_ready_one() {
        let mut unknown_groups = UnknownGroups::default();
        let mut index = ContentIndex::default();
        let mut count_after = |ready: u32, unknown: u32| {
            let summary = json!({
                "kind": "summary", "service": "shop/db", "zone": "a", "group": "g", "labels": {}, "identities": [],
                "weight": 1, "count": {"ready": ready, "draining": 0, "unready": 0, "unknown": unknown},
            });
            index.insert(Arc::new(serde_json::from_value(summary).unwrap()));
            unknown_groups.follow(&[("west".parse().unwrap(), Arc::new(index.clone()))].into());
            unknown_groups.iter().count()
        };
        for (ready, unknown, expected) in [(2, 0, 0), (1, 1, 0), (0, 2, 1), (0, 2, 1), (0, 0, 0), (0, 1, 1)] {
            assert_eq!(count_after(ready, unknown), expected, "{ready} ready, {unknown} unknown");
        }
        unknown_groups.follow(&BTreeMap::new());
        assert_eq!(unknown_groups.iter().count(), 0, "the cluster has left");
    }
}
