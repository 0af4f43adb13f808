//! `trafficDistribution`: a locality setting in one word, for the policies that have none of their own.

use std::collections::BTreeMap;

use isthmus_mesh::{
    mcs::ServiceProperties,
    model::{LocalityOrder, LocalitySetting},
    name::ServiceName,
    request::priority::locality::{NETWORK_LABEL, NODE_LABEL, REGION_LABEL, SUBZONE_LABEL, ZONE_LABEL},
};

use super::rules::Routing;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::Body,
};

/// Says the same as the field, on a Service, a ServiceEntry or a Namespace.
const ANNOTATION: &str = "networking.istio.io/traffic-distribution";

/// Returns the Namespaces that have the annotation, by name.
pub(crate) fn namespaces<'a>(objects: impl Iterator<Item = &'a Located>) -> BTreeMap<String, Located> {
    let annotated =
        objects.filter(|located| matches!(located.object.body, Body::Namespace) && written(located).is_some());
    annotated.map(|located| (located.object.metadata.name.clone(), located.clone())).collect()
}

/// Applies the setting of the object that defines a service, or else that of its Namespace.
pub(crate) fn apply(routing: &mut Routing, defining: &Located, namespaces: &BTreeMap<String, Located>) {
    let mut objects = std::iter::once(defining).chain(namespaces.get(defining.namespace()));
    let Some(located) = objects.find(|located| written(located).is_some()) else { return };
    if let Some(setting) = setting(located, &mut routing.findings) {
        set_locality(routing, &setting);
    }
}

/// Applies the setting of a service that only other clusters have. Its exporter reports a value that is unknown.
pub(crate) fn apply_imported(routing: &mut Routing, name: &ServiceName, imported: &ServiceProperties) {
    if let Some(order) = imported.traffic_distribution.as_deref().and_then(order) {
        let source = format!("trafficDistribution of ServiceImport {name}");
        set_locality(routing, &LocalitySetting { source, order });
    }
}

fn set_locality(routing: &mut Routing, setting: &LocalitySetting) {
    for rules in routing.by_caller.values_mut().chain([&mut routing.general]) {
        rules.policy.change_all(&mut rules.subsets, &mut |policy| {
            policy.load_balancer.locality.get_or_insert_with(|| Box::new(setting.clone()));
        });
    }
}

/// Returns the value and the path of the field.
fn written(located: &Located) -> Option<(&str, String)> {
    if let Body::Service(spec) = &located.object.body
        && let Some(value) = &spec.traffic_distribution
    {
        return Some((value, "spec.trafficDistribution".into()));
    }
    Some((located.object.metadata.annotations.get(ANNOTATION)?, format!("metadata.annotations[{ANNOTATION}]")))
}

fn setting(located: &Located, findings: &mut Vec<Finding>) -> Option<LocalitySetting> {
    let (value, field) = written(located)?;
    let order = order(value);
    if order.is_none() && !value.eq_ignore_ascii_case("any") {
        let reason = format!("{value:?} is unknown and has no effect; write PreferSameZone, PreferSameNode or Any");
        findings.push(located.finding(Kind::Invalid, field, reason).advice());
    }
    Some(LocalitySetting { source: format!("trafficDistribution of {}", located.describe()), order: order? })
}

/// Returns the order of a value. `None`: the value prefers nothing, or is unknown.
fn order(value: &str) -> Option<LocalityOrder> {
    let labels: &[&str] = match value.to_ascii_lowercase().as_str() {
        "preferclose" | "prefersamezone" => &[NETWORK_LABEL, REGION_LABEL, ZONE_LABEL],
        "prefersamenode" => &[NETWORK_LABEL, REGION_LABEL, ZONE_LABEL, SUBZONE_LABEL, NODE_LABEL],
        _ => return None,
    };
    Some(LocalityOrder::Failover { labels: labels.iter().map(ToString::to_string).collect(), regions: BTreeMap::new() })
}
