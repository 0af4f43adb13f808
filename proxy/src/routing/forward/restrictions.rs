//! What its attempts so far mean for the priorities that a request, a connection or a flow may still try.

use isthmus_mesh::{name::ClusterName, request::priority::PriorityList};

use super::{RateLimited, Target};
use crate::upstream::cluster::{Attempt, UpstreamCluster};

#[derive(Default)]
pub(crate) struct Restrictions {
    pub(crate) rate_limited: RateLimited,
    /// True once an attempt has been made and has failed.
    pub(crate) has_failed: bool,
    /// The cluster whose server has refused the last attempt, if an operator has pinned the service.
    pub(crate) refused_by: Option<ClusterName>,
    /// The cluster whose application has begun a call that must not run in a second cluster.
    pub(crate) begun_in: Option<ClusterName>,
    /// The cluster in which `retryOn` repeats such a call. Only a failure lets it leave, and not a decline.
    pub(crate) spills_within: Option<ClusterName>,
}

impl Restrictions {
    /// Returns true if a request that was declined may be offered to a cluster.
    pub(super) fn allow_spill(&self, cluster: &ClusterName) -> bool {
        self.allow_cluster(cluster) && self.spills_within.as_ref().is_none_or(|own| own == cluster)
    }

    /// Begins an attempt, unless the cluster is at its rate limit.
    pub(crate) fn start_attempt<'a>(
        &mut self,
        target: &Target<'_>,
        upstream: &'a UpstreamCluster,
        worker: usize,
    ) -> Option<Attempt<'a>> {
        upstream.start_attempt(worker).map_err(|limit| self.rate_limited.add(target, &upstream.cluster, limit)).ok()
    }

    /// Returns true if the priority `index`, which is in this cluster, may follow the one that was chosen.
    pub(super) fn allow(&self, list: &PriorityList, chosen: usize, index: usize, cluster: &ClusterName) -> bool {
        // A call that has only met a rate limit must not spill into a cluster that was failed over.
        let evades_limit = !self.has_failed && self.rate_limited.blocks_fallback(list, chosen, index);
        // A server that restarts must not leave the pools of its clients at a standby. Control decides when a pin gives way.
        let evades_pin = list.traffic(index) <= 0.0 && self.refused_by.as_ref().is_some_and(|other| other != cluster);
        !evades_limit && !evades_pin && self.allow_cluster(cluster)
    }

    pub(super) fn allow_cluster(&self, cluster: &ClusterName) -> bool {
        self.begun_in.as_ref().is_none_or(|begun_in| begun_in == cluster)
    }
}
