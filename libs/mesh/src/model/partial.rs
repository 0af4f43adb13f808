//! Merges updates from a control plane that knows only its local cluster. A control plane that starts without saved
//! state and cannot reach a federation member is in that situation. Its clients then keep what they know of remote
//! clusters.

use super::{Endpoints, Failover, Resource, Service, Splits, TrustBundles};
use crate::name::ServiceName;

/// Rewrites an update that is marked `partial`, so that the receiver can apply it like any other. It neither removes
/// nor changes what the receiver knows of remote clusters. `known` returns a resource that the receiver has.
pub fn merge_partial<'a>(
    known: impl Fn(&str) -> Option<&'a Resource>,
    upserts: Vec<Resource>,
    removals: Vec<String>,
) -> (Vec<Resource>, Vec<String>) {
    let merge_known = |new: Resource| match known(&new.key()) {
        Some(old) => merge(new, old),
        None => new,
    };
    let endpoints_of = |service: &ServiceName| match known(&format!("endpoints/{service}")) {
        Some(Resource::Endpoints(endpoints)) => Some(endpoints),
        _ => None,
    };
    let mut upserts: Vec<_> = upserts.into_iter().map(merge_known).collect();
    let mut remaining_removals = vec![];
    for key in removals {
        match known(&key).map_or(Remainder::Nothing, |old| remainder(old, endpoints_of)) {
            Remainder::All => {}
            Remainder::Part(remote) => upserts.push(*remote),
            Remainder::Nothing => remaining_removals.push(key),
        }
    }
    (upserts, remaining_removals)
}

/// What stays of a resource that a partial update removes.
enum Remainder {
    All,
    Part(Box<Resource>),
    Nothing,
}

/// Decides what stays of a removed resource. Like [`merge`], it names every kind, so that a new kind needs a decision.
fn remainder<'a>(old: &Resource, endpoints_of: impl Fn(&ServiceName) -> Option<&'a Endpoints>) -> Remainder {
    let imported = |service| endpoints_of(service).filter(|endpoints| !endpoints.remote.is_empty());
    match old {
        Resource::TrustBundles(_) | Resource::Cluster(_) | Resource::Fences(_) => Remainder::All,
        // The policy or operation may be that of an operator, which this control plane does not know yet.
        Resource::TransitExclusion(_) | Resource::SpillRules(_) | Resource::Drained(_) => Remainder::All,
        Resource::ConnectionRules(_) => Remainder::All,
        // These follow from the exports of all clusters.
        Resource::Import(_) | Resource::Pods(_) | Resource::ClusterProxyListeners(_) => Remainder::All,
        Resource::Service(Service { name: service, .. }) | Resource::Failover(Failover { service, .. }) => {
            imported(service).map_or(Remainder::Nothing, |_| Remainder::All)
        }
        // This control plane compiles no routing for a service that only other clusters have.
        Resource::CallerRouting(routing) => match imported(&routing.service) {
            Some(endpoints) if endpoints.local.is_empty() => Remainder::All,
            _ => Remainder::Nothing,
        },
        Resource::Endpoints(old) if old.remote.is_empty() => Remainder::Nothing,
        Resource::Endpoints(old) => {
            Remainder::Part(Resource::Endpoints(Endpoints { local: vec![], ..old.clone() }).into())
        }
        Resource::Splits(old) if old.remote.is_empty() => Remainder::Nothing,
        Resource::Splits(old) => Remainder::Part(Resource::Splits(Splits { local: vec![], ..old.clone() }).into()),
        Resource::Mesh(_)
        | Resource::UnmeshedEndpoints(_)
        | Resource::TerminatingEndpoints(_)
        | Resource::UdpTargets(_)
        | Resource::ClusterProxyReplicas(_)
        | Resource::ClusterProxyEndpoints(_)
        | Resource::Workload(_)
        | Resource::ExternalService(_)
        | Resource::Sidecars(_)
        | Resource::Node(_)
        | Resource::NodePod(_)
        | Resource::Telemetry(_)
        | Resource::Ingress(_)
        | Resource::IngressRoutes(_)
        | Resource::IngressSettings(_)
        | Resource::Credential(_)
        | Resource::Filters(_)
        | Resource::Security(_)
        | Resource::IstioSettings(_)
        | Resource::IstioPod(_)
        | Resource::IstioWaypoint(_)
        | Resource::Heartbeat { .. } => Remainder::Nothing,
    }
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
        (Resource::Splits(new), Resource::Splits(old)) => {
            Resource::Splits(Splits { remote: old.remote.clone(), ..new })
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
        // This control plane may know neither the policy nor the last switchover.
        (Resource::Fences(mut new), Resource::Fences(old)) => {
            for (service, known) in &old.services {
                if new.services.get(service).is_none_or(|fence| fence.record < known.record) {
                    new.services.insert(service.clone(), known.clone());
                }
            }
            Resource::Fences(new)
        }
        // One key has one kind, so only a service that no cluster exports gets here.
        (
            new,
            Resource::TrustBundles(_)
            | Resource::Endpoints(_)
            | Resource::Splits(_)
            | Resource::Service(_)
            | Resource::Failover(_)
            | Resource::TransitExclusion(_)
            | Resource::SpillRules(_)
            | Resource::Fences(_)
            | Resource::Import(_)
            | Resource::Pods(_),
        ) => new,
        // What this control plane does say of these kinds is current.
        (
            new,
            Resource::Cluster(_)
            | Resource::Drained(_)
            | Resource::ConnectionRules(_)
            | Resource::CallerRouting(_)
            | Resource::ClusterProxyListeners(_)
            | Resource::Mesh(_)
            | Resource::UnmeshedEndpoints(_)
            | Resource::TerminatingEndpoints(_)
            | Resource::UdpTargets(_)
            | Resource::ClusterProxyReplicas(_)
            | Resource::ClusterProxyEndpoints(_)
            | Resource::Workload(_)
            | Resource::ExternalService(_)
            | Resource::Sidecars(_)
            | Resource::Node(_)
            | Resource::NodePod(_)
            | Resource::Telemetry(_)
            | Resource::Ingress(_)
            | Resource::IngressRoutes(_)
            | Resource::IngressSettings(_)
            | Resource::Credential(_)
            | Resource::Filters(_)
            | Resource::Security(_)
            | Resource::IstioSettings(_)
            | Resource::IstioPod(_)
            | Resource::IstioWaypoint(_)
            | Resource::Heartbeat { .. },
        ) => new,
    }
}

#[cfg(test)]
mod tests;
