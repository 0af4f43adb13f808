//! Reports the regions in FailoverPolicies and DestinationRules that no cluster has.

use std::collections::BTreeSet;

use isthmus_mesh::{
    failover_policy::FailoverPolicy,
    selector::{REGION_PROPERTY, SAME_AS_IMPORTER},
};

use crate::{
    compile::{
        context::Context,
        finding::{Finding, Kind, join_names},
        inputs::{LocalCluster, hosts, local_objects::LocalObjects, located::Located},
    },
    resource::Body,
};

pub(super) fn check(context: &Context, cluster: &LocalCluster, objects: &LocalObjects, findings: &mut Vec<Finding>) {
    let local = context.policies.local_region().map(String::from);
    let known: BTreeSet<&String> = context.remote_regions.values().flatten().chain(&local).collect();
    // The constraints of a rejected policy may be a stand-in, and its errors are reported already.
    for located in objects.shared().filter(|located| !located.object.source.is_partial) {
        let Body::FailoverPolicy(policy) = &located.object.body else { continue };
        for (field, region) in named_regions(policy).into_iter().filter(|(_, region)| *region != SAME_AS_IMPORTER) {
            let reason = why_unknown(region, &known, context);
            findings.extend(reason.map(|reason| located.finding(Kind::NoCluster, field, reason)));
        }
    }
    for (located, regions) in objects.naming_regions() {
        for (field, region) in regions {
            // A DestinationRule orders endpoints, whose regions may differ from that of their cluster.
            if let Some(reason) = why_unknown(region, &known, context)
                && !is_for_service_entry(located, objects)
                && !cluster.nodes.iter().any(|(_, node)| node.region == *region)
            {
                findings.push(located.finding(Kind::NoCluster, field, reason).advice());
            }
        }
    }
}

fn is_for_service_entry(rule: &Located, objects: &LocalObjects) -> bool {
    let services = hosts::services_of(&rule.object);
    let mut related = services.iter().flatten().flat_map(|service| objects.of_service(service));
    related.any(|other| matches!(other.object.body, Body::ServiceEntry(_)))
}

fn why_unknown(region: &str, known: &BTreeSet<&String>, context: &Context) -> Option<String> {
    if known.iter().any(|other| *other == region) {
        return None;
    }
    let remedy = match known.iter().find(|other| other.eq_ignore_ascii_case(region)) {
        Some(other) => format!("did you mean {other}?"),
        // Control has just started, or files are analysed, so the other clusters are not known.
        None if context.members.is_none() => return None,
        None if known.is_empty() => "no cluster has a region, so set cluster.region in each".to_owned(),
        None => format!("its regions are {}", join_names(known.iter().copied())),
    };
    Some(format!("no cluster of this mesh is in the region {region:.80}; {remedy}"))
}

/// Returns each region of a policy with the path of its field.
fn named_regions(policy: &FailoverPolicy) -> Vec<(String, &String)> {
    let constraints = policy.constraints.regions.iter();
    let mut named: Vec<_> = constraints.map(|region| ("spec.constraints.regions".to_owned(), region)).collect();
    for (index, tier) in policy.tiers.iter().enumerate() {
        named.extend(tier.regions.iter().map(|region| (format!("spec.tiers[{index}].regions"), region)));
        let Some(selector) = &tier.property_selector else { continue };
        let requirements = selector.match_expressions.iter().filter(|requirement| requirement.key == REGION_PROPERTY);
        let values = requirements.flat_map(|requirement| &requirement.values);
        let regions = values.chain(selector.match_properties.get(REGION_PROPERTY));
        named.extend(regions.map(|region| (format!("spec.tiers[{index}].propertySelector"), region)));
    }
    named
}
