//! Tells the changes that can alter a finding or an answer from those that a large mesh has all the time, such as round
//! trips and the number of pods in other clusters. The cost follows what has changed, and not what there is.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_config::{compile::ServiceFailover, readiness::internal::has_same_objects};
use isthmus_mesh::{
    failover::tiers::TierList,
    model::{Endpoints, Resource},
    name::ServiceName,
    statement::{EXPORT_PREFIX, content_index::service_of_key},
};

use crate::{reconciler::RehearsalInputs, remote_clusters::RemoteClusters};

/// The kinds of resources that say something about one service alone. Their keys end with its name.
const KINDS_OF_ONE_SERVICE: [&str; 9] =
    ["service/", "endpoints/", "unmeshed/", "terminating/", "import/", "pods/", "udp/", "split/", "transit/"];

/// What has to be judged again.
pub(super) enum Changes {
    /// These services differ, and so may everything that calls them.
    Of(BTreeSet<ServiceName>),
    /// Anything may differ.
    Any,
}

impl Changes {
    /// Adds later changes.
    pub(super) fn and(self, later: Self) -> Self {
        match (self, later) {
            (Self::Of(mut services), Self::Of(more)) => {
                services.extend(more);
                Self::Of(services)
            }
            _ => Self::Any,
        }
    }
}

/// Returns `None` if `new` need not be judged, because `old` was.
pub(super) fn between(old: &RehearsalInputs, new: &RehearsalInputs) -> Option<Changes> {
    let has_same_clusters = old.remote.memberships.keys().eq(new.remote.memberships.keys())
        && old.remote.contents.keys().eq(new.remote.contents.keys());
    let has_same_subjects = Arc::ptr_eq(&old.calls, &new.calls) && old.backends == new.backends;
    if !has_same_subjects || old.accepted != new.accepted || !has_same_clusters {
        return Some(Changes::Any);
    }
    let mut services = BTreeSet::new();
    let mut has_other_pods = false;
    for (key, _) in new.resources.slot_changes_since(&old.resources, is_equivalent) {
        let service = KINDS_OF_ONE_SERVICE.iter().find_map(|kind| key.strip_prefix(kind)?.parse::<ServiceName>().ok());
        match service {
            Some(service) => drop(services.insert(service)),
            // A pod counts for a service as one of its endpoints, and these have resources of their own.
            None if key.starts_with("workload/") => has_other_pods = true,
            None => return Some(Changes::Any),
        }
    }
    services.extend(new.failover.changes_since(&old.failover, has_same_order).map(|(service, _)| service.clone()));
    services.extend(with_other_exporters(&old.remote, &new.remote));
    let has_other_objects = !has_same_objects(&old.configuration, &new.configuration);
    (has_other_pods || has_other_objects || !services.is_empty()).then_some(Changes::Of(services))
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
fn with_other_exporters<'a>(old: &'a RemoteClusters, new: &'a RemoteClusters) -> impl Iterator<Item = ServiceName> {
    let pairs = old.contents.values().zip(new.contents.values()).filter(|(old, new)| !Arc::ptr_eq(old, new));
    let added_or_removed = pairs.flat_map(|(old, new)| new.packed().changes_since(old.packed(), |_, _| true));
    added_or_removed.filter(|(key, _)| key.starts_with(EXPORT_PREFIX)).filter_map(|(key, _)| service_of_key(key))
}
