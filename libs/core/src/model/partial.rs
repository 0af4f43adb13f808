//! Merges updates from a control plane that knows only its local cluster. A control plane that starts without saved
//! state and cannot reach a federation member is in that situation. Its clients then keep what they know of remote
//! clusters.

use super::{Endpoints, Failover, Resource, Service, TrustBundles};
use crate::name::ServiceName;

/// Rewrites an update that is marked `partial`, so that the receiver can apply it like any other. It neither removes
/// nor changes what the receiver knows of remote clusters. `known` returns a resource that the receiver has.
pub fn merge_partial<'a>(
    known: impl Fn(&str) -> Option<&'a Resource>,
    upserts: Vec<Resource>,
    removals: Vec<String>,
) -> (Vec<Resource>, Vec<String>) {
    let imported = |service: &ServiceName| match known(&format!("endpoints/{service}")) {
        Some(Resource::Endpoints(endpoints)) => !endpoints.remote.is_empty(),
        _ => false,
    };
    let merge_known = |new: Resource| match known(&new.key()) {
        Some(old) => merge(new, old),
        None => new,
    };
    let mut upserts: Vec<_> = upserts.into_iter().map(merge_known).collect();
    let mut remaining_removals = vec![];
    for key in removals {
        match known(&key) {
            Some(Resource::TrustBundles(_) | Resource::Cluster(_)) => {}
            // Its policy may be that of an operator, which this control plane does not know yet.
            Some(Resource::TransitExclusion(_) | Resource::SpillRules(_)) => {}
            // So may the operation.
            Some(Resource::Drained(_)) => {}
            // These follow from the exports of all clusters.
            Some(Resource::Import(_) | Resource::Pods(_) | Resource::ClusterProxyListeners(_)) => {}
            Some(Resource::Service(Service { name: service, .. }) | Resource::Failover(Failover { service, .. }))
                if imported(service) => {}
            Some(Resource::Endpoints(Endpoints { service, remote, .. })) if !remote.is_empty() => {
                let (service, remote) = (service.clone(), remote.clone());
                upserts.push(Resource::Endpoints(Endpoints { service, local: vec![], remote }));
            }
            _ => remaining_removals.push(key),
        }
    }
    (upserts, remaining_removals)
}

/// Takes the local part from `new` and the remote part from `old`.
fn merge(new: Resource, old: &Resource) -> Resource {
    match (new, old) {
        (Resource::TrustBundles(new), Resource::TrustBundles(old)) => {
            let mut roots = old.roots.clone();
            roots.extend(new.roots);
            Resource::TrustBundles(TrustBundles { roots })
        }
        (Resource::Endpoints(new), Resource::Endpoints(old)) => {
            Resource::Endpoints(Endpoints { remote: old.remote.clone(), ..new })
        }
        (Resource::Service(mut new), Resource::Service(old)) if old.clusterset => {
            new.clusterset = true;
            new.clusterset_ip = new.clusterset_ip.or(old.clusterset_ip);
            let lacks = |port: u16| new.ports.iter().all(|new_port| new_port.port != port);
            let ports: Vec<_> = old.ports.iter().filter(|port| lacks(port.port)).cloned().collect();
            new.ports.extend(ports);
            Resource::Service(new)
        }
        (Resource::Failover(new), Resource::Failover(old)) => {
            let members = |failover: &Failover| failover.tiers.iter().map(|tier| tier.clusters.len()).sum::<usize>();
            Resource::Failover(if members(old) > members(&new) { old.clone() } else { new })
        }
        (Resource::TransitExclusion(mut new), Resource::TransitExclusion(old)) => {
            new.clusters.extend(old.clusters.iter().cloned());
            Resource::TransitExclusion(new)
        }
        (Resource::SpillRules(mut new), Resource::SpillRules(old)) => {
            new.spill = old.spill.or(new.spill);
            new.when_full = old.when_full.or(new.when_full);
            new.held.extend(old.held.iter().cloned());
            Resource::SpillRules(new)
        }
        // The local export alone says neither which export is the oldest, nor which pods the other clusters have.
        (Resource::Import(_), Resource::Import(_)) | (Resource::Pods(_), Resource::Pods(_)) => old.clone(),
        (new, _) => new,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::model::{
        ClusterHealth, Endpoint, EndpointState, FailoverCluster, FailoverTier, Group, RemoteCluster, TransitExclusion,
    };

    fn service() -> ServiceName {
        ServiceName::new("shop", "cart").unwrap()
    }

    fn endpoints(local: &[&str], remote: &[&str]) -> Resource {
        let endpoint = |id: &&str| Endpoint {
            id: id.parse().unwrap(),
            address: "10.1.0.1:15006".parse().unwrap(),
            locality: crate::name::Locality::default(),
            labels: BTreeMap::new(),
            identity: "spiffe://east.mesh.test/ns/shop/sa/cart".parse().unwrap(),
            weight: 1,
            state: EndpointState::Ready,
            targets: BTreeMap::new(),
            reach: Default::default(),
        };
        let group = Group {
            zone: "a".into(),
            labels: BTreeMap::new(),
            identities: ["spiffe://west.mesh.test/ns/shop/sa/cart".parse().unwrap()].into(),
            usable: 2,
            total: 2,
            weight: 2,
        };
        Resource::Endpoints(Endpoints {
            service: service(),
            local: local.iter().map(endpoint).collect(),
            remote: remote.iter().map(|name| (name.parse().unwrap(), vec![group.clone()])).collect(),
        })
    }

    fn failover(clusters: &[&str]) -> Resource {
        let member = |name: &&str| FailoverCluster { name: name.parse().unwrap(), weight: 1.0, proxy_quotas: None };
        let members = clusters.iter().map(member).collect();
        let tiers = vec![FailoverTier { name: "first".into(), share: 1.0, clusters: members }];
        Resource::Failover(Failover { service: service(), tiers, when_nothing_healthy: None })
    }

    fn cluster() -> Resource {
        let name: crate::name::ClusterName = "west".parse().unwrap();
        Resource::Cluster(RemoteCluster {
            trust_domain: name.trust_domain(&"mesh.test".parse().unwrap()),
            name,
            region: "r".into(),
            gateways: crate::statement::GatewayAddresses::default(),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 1,
        })
    }

    fn trust(domains: &[(&str, &str)]) -> Resource {
        let roots = domains.iter().map(|(domain, root)| (domain.parse().unwrap(), vec![(*root).to_owned()]));
        Resource::TrustBundles(TrustBundles { roots: roots.collect() })
    }

    fn merged(had: &[Resource], upserts: Vec<Resource>, removals: &[&str]) -> (Vec<Resource>, Vec<String>) {
        let had: BTreeMap<_, _> = had.iter().map(|resource| (resource.key(), resource)).collect();
        merge_partial(|key| had.get(key).copied(), upserts, removals.iter().map(|key| (*key).to_owned()).collect())
    }

    #[test]
    fn a_partial_update_replaces_only_the_local_part() {
        let had =
            [endpoints(&["a"], &["west"]), failover(&["east", "west"]), trust(&[("east.t", "1"), ("west.t", "2")])];
        let (upserts, removals) =
            merged(&had, vec![endpoints(&["b"], &[]), failover(&["east"]), trust(&[("east.t", "3")])], &[]);
        let wanted =
            [endpoints(&["b"], &["west"]), failover(&["east", "west"]), trust(&[("east.t", "3"), ("west.t", "2")])];
        assert_eq!((upserts, removals), (wanted.into(), vec![]));
    }

    #[test]
    fn a_partial_update_removes_nothing_of_remote_clusters() {
        let had = [cluster(), endpoints(&[], &["west"]), failover(&["west"])];
        let (upserts, removals) =
            merged(&had, vec![], &["cluster/west", "endpoints/shop/cart", "failover/shop/cart", "node/n1"]);
        assert_eq!((upserts, removals), (vec![endpoints(&[], &["west"])], vec!["node/n1".to_owned()]));
    }

    #[test]
    fn a_partial_update_allows_no_transit_that_was_ruled_out() {
        let exclusion = |clusters: &[&str]| {
            let clusters = clusters.iter().map(|name| name.parse().unwrap()).collect();
            Resource::TransitExclusion(TransitExclusion { service: service(), clusters })
        };
        let had = [exclusion(&["west"])];
        assert_eq!(merged(&had, vec![exclusion(&[])], &[]), (had.to_vec(), vec![]));
        assert_eq!(merged(&had, vec![], &["transit/shop/cart"]), (vec![], vec![]));
    }

    #[test]
    fn purely_local_resources_can_be_removed() {
        let keys = ["endpoints/shop/cart", "failover/shop/cart"];
        let (upserts, removals) = merged(&[endpoints(&["a"], &[]), failover(&["east"])], vec![], &keys);
        assert_eq!((upserts, removals), (vec![], keys.map(str::to_owned).into()));
    }

    #[test]
    fn a_receiver_without_resources_accepts_all() {
        let all = vec![endpoints(&["a"], &[]), failover(&["east"]), trust(&[("east.t", "1")])];
        assert_eq!(merged(&[], all.clone(), &[]), (all, vec![]));
    }
}
