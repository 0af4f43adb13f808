//! Tells the changes that can alter a finding or an answer from those that a large mesh has all the time, such as round
//! trips and the number of pods in other clusters. The cost follows what has changed, and not what there is.

use std::sync::Arc;

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::tiers::TierList,
    model::{Endpoints, Resource},
    statement::content_index::{ContentIndex, ServiceContents},
};

use crate::{reconciler::RehearsalInputs, remote_clusters::RemoteClusters};

/// Returns true if `new` has to be judged, although `old` was.
pub(super) fn matter(old: &RehearsalInputs, new: &RehearsalInputs) -> bool {
    !Arc::ptr_eq(&old.calls, &new.calls)
        || old.accepted != new.accepted
        || new.resources.changes_since(&old.resources, is_equivalent).next().is_some()
        || new.failover.changes_since(&old.failover, has_same_order).next().is_some()
        || !Arc::ptr_eq(&old.remote, &new.remote) && !have_same_exports(&old.remote, &new.remote)
}

fn is_equivalent(old: &Arc<Resource>, new: &Arc<Resource>) -> bool {
    Arc::ptr_eq(old, new)
        || match (&**old, &**new) {
            (Resource::Cluster(old), Resource::Cluster(new)) => old.region == new.region,
            (Resource::Endpoints(old), Resource::Endpoints(new)) => {
                old.local == new.local && remote_groups(old).eq(remote_groups(new))
            }
            (Resource::TrustBundles(_) | Resource::Telemetry(_) | Resource::Node(_), _) => true,
            _ => old == new,
        }
}

fn remote_groups(endpoints: &Endpoints) -> impl Iterator<Item = impl PartialEq> {
    let clusters = endpoints.remote.iter();
    clusters.flat_map(|(cluster, groups)| groups.iter().map(move |group| (cluster, &group.labels, group.usable > 0)))
}

fn has_same_order(old: &ServiceFailover, new: &ServiceFailover) -> bool {
    old == new
        || old.policy == new.policy
            && old.tier_list.excluded == new.tier_list.excluded
            && order(&old.tier_list).eq(order(&new.tier_list))
}

fn order(list: &TierList) -> impl Iterator<Item = impl PartialEq> {
    let tiers = list.tiers.iter().enumerate();
    tiers.flat_map(|(index, tier)| tier.clusters.iter().map(move |cluster| (index, &cluster.name, cluster.healthy > 0)))
}

/// An export that the local cluster does not import changes none of its resources.
fn have_same_exports(old: &RemoteClusters, new: &RemoteClusters) -> bool {
    let has_export = |contents: &Arc<ServiceContents>| contents.keys().any(|key| key.starts_with("export/"));
    let is_same = |old: &ContentIndex, new: &ContentIndex| {
        new.services().changes_since(old.services(), |old, new| has_export(old) == has_export(new)).next().is_none()
    };
    old.memberships.keys().eq(new.memberships.keys())
        && old.contents.keys().eq(new.contents.keys())
        && old.contents.values().zip(new.contents.values()).all(|(old, new)| is_same(old, new))
}
