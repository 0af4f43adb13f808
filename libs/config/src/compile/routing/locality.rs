//! What control knows of a service's locality setting. Each proxy applies the setting for itself. Control orders its
//! tiers likewise, and computes for `failover status` what the proxies of each zone do.

use std::{cmp::Reverse, collections::BTreeMap};

use isthmus_mesh::{
    failover::tiers::{self, TierList},
    model::{ClusterHealth, Endpoints, Failover, RemoteCluster, TrafficPolicy},
    name::{ClusterName, Locality},
    request::priority::{Inputs, PriorityList, Scope, locality::Place},
    selector::REGION_PROPERTY,
    statement::GatewayAddresses,
};

use crate::compile::{LocalCluster, inputs::remote::Exported};

/// The locality setting of a service, as it applies to clients without labels and rules of their own.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceLocality {
    /// The field and the object that have the setting.
    source: String,
    policy: TrafficPolicy,
    cluster: ClusterName,
    /// The zones of the local cluster. There is at least one.
    clients: Vec<Locality>,
    endpoints: Endpoints,
    remote_clusters: BTreeMap<ClusterName, RemoteCluster>,
}

impl ServiceLocality {
    /// Returns `None` if the policy has no locality setting.
    pub(crate) fn new(
        policy: &TrafficPolicy,
        local: &LocalCluster,
        endpoints: &Endpoints,
        exports: &[Exported<'_>],
    ) -> Option<Self> {
        let source = policy.load_balancer.locality.as_ref()?.source.clone();
        let zones = local.zones.iter().cloned().chain(local.zones.is_empty().then(String::new));
        let remote = |exported: &Exported<'_>| RemoteCluster {
            name: exported.cluster.clone(),
            region: exported.remote.properties.get(REGION_PROPERTY).cloned().unwrap_or_default(),
            trust_domain: exported.remote.trust_domain.clone(),
            gateways: GatewayAddresses::default(),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 0,
        };
        Some(Self {
            source,
            policy: policy.clone(),
            cluster: local.cluster.clone(),
            clients: zones.map(|zone| Locality { region: local.region.clone(), zone }).collect(),
            endpoints: endpoints.clone(),
            remote_clusters: exports.iter().map(|exported| (exported.cluster.clone(), remote(exported))).collect(),
        })
    }

    /// Orders the tiers that no policy lists by the most preferred endpoint of each.
    pub(crate) fn order(&self, list: &mut TierList) {
        let (Some(setting), labels) = (&self.policy.load_balancer.locality, &BTreeMap::new()) else { return };
        let best_for = |client: &Locality, cluster: &ClusterName| {
            let here = Place { cluster: self.cluster.as_str(), region: &client.region, zone: &client.zone, labels };
            let places = self.inputs(client, None).places(cluster);
            let preferences = places.iter().filter_map(|place| here.preference(&setting.order, place));
            preferences.map(|one| (Reverse(one.rank), one.portion.map(|(_, percent)| percent))).max()
        };
        list.tiers.sort_by_cached_key(|tier| {
            let cluster = &tier.clusters.first().filter(|_| tiers::is_by_distance(&tier.name))?.name;
            Some(Reverse(self.clients.iter().filter_map(|client| best_for(client, cluster)).max()))
        });
    }

    /// Returns the part of the requests that each cluster gets, if all zones send equally many.
    #[must_use]
    pub fn traffic_split(&self, decision: &Failover) -> BTreeMap<ClusterName, f64> {
        let mut split = BTreeMap::new();
        for (cluster, traffic) in self.clients.iter().flat_map(|client| self.traffic_from(client, decision)) {
            *split.entry(cluster).or_default() += traffic / self.clients.len() as f64;
        }
        split
    }

    /// Says what decides between the clusters, and where the requests of each zone go.
    #[must_use]
    pub fn explain(&self, decision: &Failover) -> Vec<String> {
        let listed = decision.tiers.iter().filter(|tier| !tiers::is_by_distance(&tier.name));
        let listed: Vec<_> = listed.flat_map(|tier| &tier.clusters).map(|cluster| cluster.name.as_str()).collect();
        let (source, listed) = (&self.source, listed.join(", "));
        let decides = if listed.is_empty() {
            format!("{source} decides between clusters and zones")
        } else {
            format!("the failover policy or a pin decides on {listed}; {source} decides within each, and after them")
        };
        let of_zone = |client: &Locality| {
            let parts = self.traffic_from(client, decision).into_iter().filter(|(_, traffic)| *traffic > 0.0);
            let parts: Vec<_> = parts.map(|(cluster, traffic)| format!("{cluster} {:.0} %", traffic * 100.0)).collect();
            format!("from {client}: {}", if parts.is_empty() { "no endpoint".into() } else { parts.join(", ") })
        };
        std::iter::once(decides).chain(self.clients.iter().map(of_zone)).collect()
    }

    fn traffic_from(&self, client: &Locality, decision: &Failover) -> BTreeMap<ClusterName, f64> {
        let list = PriorityList::with_policy(&self.inputs(client, Some(decision)), &self.policy, &BTreeMap::new());
        let mut split = BTreeMap::new();
        for (index, priority) in list.priorities().iter().enumerate() {
            let cluster = if let Scope::Remote(cluster) = &priority.scope { cluster } else { &self.cluster };
            *split.entry(cluster.clone()).or_default() += list.traffic(index);
        }
        split
    }

    fn inputs<'a>(&'a self, locality: &'a Locality, failover: Option<&'a Failover>) -> Inputs<'a> {
        static ANY: BTreeMap<String, String> = BTreeMap::new();
        let Self { cluster: local_cluster, endpoints, remote_clusters, .. } = self;
        Inputs {
            client: "",
            local_cluster,
            locality,
            endpoints,
            failover,
            remote_clusters,
            labels: &ANY,
            allow_remote: true,
        }
    }
}
