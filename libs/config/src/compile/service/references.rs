//! Checks references between objects: to services, subsets and clusters.
//!
//! A missing target is reported, since it may be created later. The rest of the object takes effect.

use std::collections::BTreeSet;

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    selector::SAME_AS_IMPORTER,
};

use super::{compiled_service::Services, destinations::exists};
use crate::{
    compile::{
        context::Context,
        draft::Draft,
        finding::{Finding, Kind},
        inputs::{hosts::unknown_service, local_objects::LocalObjects, located::Located},
    },
    resource::{Body, Object, consumer::Consumer},
};

/// Checks the objects that apply to a service.
pub(crate) fn check_service(name: &ServiceName, draft: &Draft, findings: &mut Vec<Finding>) {
    if draft.defined {
        return;
    }
    findings.extend(draft.routed.findings.iter().cloned());
    let (kind, reason) = if draft.external {
        (Kind::ExternalService, format!("Service {name} is an ExternalName, which cannot be exported"))
    } else {
        (Kind::NoService, format!("there is no Service {name} here that could be exported"))
    };
    findings.extend(draft.export_locations.iter().map(|at| at.finding(kind, reason.clone())));
}

/// Checks the services that policies name.
pub(crate) fn check_policies(objects: &LocalObjects, services: &Services, findings: &mut Vec<Finding>) {
    for located in objects.shared() {
        let Body::FailoverPolicy(policy) = &located.object.body else { continue };
        for (index, name) in policy.services.names.iter().enumerate() {
            let (namespace, bare) = name.split_once('/').unwrap_or((&located.object.metadata.namespace, name));
            // An invalid name is reported elsewhere.
            let Ok(service) = ServiceName::new(namespace, bare) else { continue };
            if !exists(services, &service) {
                let field = format!("spec.services.names[{index}]");
                findings.push(located.finding(Kind::NoService, field, unknown_service(&service)));
            }
        }
    }
}

/// Checks the clusters that ServiceExports name.
pub(crate) fn check_consumers(objects: &[Located], context: &Context, findings: &mut Vec<Finding>) {
    let exports = objects.iter().filter(|located| matches!(located.object.body, Body::ServiceExport(_)));
    check_clusters(exports, context, findings);
}

/// Checks names of clusters. While no remote cluster is known, nothing is reported: control has just started.
pub(crate) fn check_clusters<'a>(
    objects: impl Iterator<Item = &'a Located>,
    context: &Context,
    findings: &mut Vec<Finding>,
) {
    let Some(members) = &context.members else { return };
    let is_member = |cluster: &str| members.iter().any(|member| member.as_str() == cluster);
    for located in objects {
        for (field, cluster) in referenced_clusters(&located.object, context.local_cluster.as_str()) {
            if cluster != SAME_AS_IMPORTER && !is_member(cluster) {
                let names = join_members(members);
                let reason = format!("no cluster {cluster} is a member of this mesh; its clusters are {names}");
                findings.push(located.finding(Kind::NoCluster, field, reason));
            }
        }
    }
}

fn join_members(members: &BTreeSet<ClusterName>) -> String {
    members.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", ")
}

/// Returns the clusters that an object refers to, each with the path of the field.
fn referenced_clusters<'a>(object: &'a Object, local_cluster: &str) -> Vec<(String, &'a str)> {
    let mut references = vec![];
    let mut add = |field: String, cluster: &'a str| references.push((field, cluster));
    match &object.body {
        Body::ServiceExport(spec) => {
            for consumer in spec.consumers.iter().flatten() {
                if let Consumer::Cluster(cluster) = consumer {
                    add("spec.consumers".into(), cluster.as_str());
                }
            }
        }
        Body::MeshCluster(spec) if object.metadata.name == local_cluster => {
            for (namespace, clusters) in &spec.imports {
                clusters.iter().for_each(|cluster| add(format!("spec.imports[{namespace}]"), cluster.as_str()));
            }
            for (region, clusters) in &spec.regions {
                clusters.iter().for_each(|cluster| add(format!("spec.regions[{region}]"), cluster.as_str()));
            }
            spec.operators.iter().flatten().for_each(|cluster| add("spec.operators".into(), cluster.as_str()));
        }
        Body::FailoverPolicy(policy) => {
            for (index, tier) in policy.tiers.iter().enumerate() {
                tier.clusters.iter().for_each(|cluster| add(format!("spec.tiers[{index}].clusters"), cluster));
                tier.weights.keys().for_each(|cluster| add(format!("spec.tiers[{index}].weights"), cluster.as_str()));
            }
            for (index, cap) in policy.caps.iter().enumerate() {
                cap.clusters.iter().for_each(|cluster| add(format!("spec.caps[{index}].clusters"), cluster.as_str()));
            }
            policy.constraints.never.iter().for_each(|cluster| add("spec.constraints.never".into(), cluster.as_str()));
        }
        _ => {}
    }
    references
}
