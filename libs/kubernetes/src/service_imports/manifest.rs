//! The content of a ServiceImport, and its reduction to the fields that the installed CRD has.

use isthmus_config::compile::ServiceImport;
use isthmus_mesh::{
    mcs::{IpFamily, ServicePort},
    name::ServiceName,
};
use serde_json::{Map, Value, json};

use super::{exported_metadata::ExportedMetadata, request::MANAGED_BY_LABEL};
use crate::shared_secret::FIELD_MANAGER;

/// Returns `metadata`. `owner` is an owner reference.
pub(super) fn metadata(name: &ServiceName, import: &ServiceImport, owner: Option<&Value>) -> Value {
    let ExportedMetadata { mut labels, annotations, .. } = ExportedMetadata::of(&import.properties);
    labels.insert(MANAGED_BY_LABEL, FIELD_MANAGER);
    json!({
        "name": name.name(),
        "namespace": name.namespace(),
        "labels": labels,
        "annotations": annotations,
        "ownerReferences": Vec::from_iter(owner),
    })
}

/// Returns `spec`.
pub(super) fn spec(import: &ServiceImport, has_cluster_proxy: bool) -> Value {
    let properties = &import.properties;
    let ips = import.ips(has_cluster_proxy);
    // Readers pair the two lists, so an import that waits for its addresses has no families either.
    let families = match properties.headless {
        true => properties.ip_families.clone(),
        false => ips.iter().copied().map(IpFamily::of).collect(),
    };
    let affinity = properties.affinity_seconds.map(|seconds| {
        // The field has 31 bits.
        json!({ "clientIP": { "timeoutSeconds": i32::try_from(seconds).unwrap_or(i32::MAX) } })
    });
    without_nulls(json!({
        "type": if properties.headless { "Headless" } else { "ClusterSetIP" },
        "ips": ips,
        "ipFamilies": families,
        "ports": Vec::from_iter(properties.ports.iter().map(port)),
        "sessionAffinity": if affinity.is_some() { "ClientIP" } else { "None" },
        "sessionAffinityConfig": affinity,
        "internalTrafficPolicy": properties.internal_traffic_policy,
        "trafficDistribution": properties.traffic_distribution,
    }))
}

fn port(port: &ServicePort) -> Value {
    without_nulls(json!({
        "name": (!port.name.is_empty()).then_some(&port.name),
        "port": port.port,
        "protocol": port.protocol,
        "appProtocol": port.app_protocol,
    }))
}

/// Returns `status`. `ready` is the condition of that type.
pub(super) fn status(import: &ServiceImport, has_slices: bool, ready: Value) -> Value {
    json!({
        "clusters": Vec::from_iter(import.clusters.keys().map(|cluster| json!({ "cluster": cluster }))),
        "endpointSliceObjects": if has_slices { "Present" } else { "Absent" },
        "conditions": [ready],
    })
}

/// Removes the fields without a value, which server-side apply would set to null instead of leaving them out.
pub(super) fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// Removes what an OpenAPI schema does not allow. Server-side apply refuses a whole object for one unknown field, and
/// older CRDs lack many fields and allow only one address.
pub(super) fn prune(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(fields) => prune_fields(fields, schema),
        Value::Array(items) => {
            let max_items = schema.get("maxItems").and_then(Value::as_u64).and_then(|max| usize::try_from(max).ok());
            items.truncate(max_items.unwrap_or(usize::MAX));
            if let Some(schema) = schema.get("items") {
                items.iter_mut().for_each(|item| prune(item, schema));
            }
        }
        _ => {}
    }
}

fn prune_fields(fields: &mut Map<String, Value>, schema: &Value) {
    let Some(known) = schema.get("properties") else { return };
    let keeps_unknown = schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    fields.retain(|name, value| match known.get(name) {
        Some(schema) => {
            prune(value, schema);
            true
        }
        None => keeps_unknown,
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service_imports::fixtures::{address, cluster_set_ip, headless, name};

    #[test]
    fn a_service_import_has_all_properties_of_its_exports() {
        let mut import = cluster_set_ip();
        import.properties.affinity_seconds = Some(10);
        import.properties.internal_traffic_policy = Some("Cluster".into());
        import.properties.traffic_distribution = Some("PreferClose".into());
        import.properties.ports[0].app_protocol = Some("http".into());
        import.properties.ports[1].name.clear();
        let expected = json!({
            "type": "ClusterSetIP", "ips": ["242.0.0.17"], "ipFamilies": ["IPv4"],
            "ports": [
                { "name": "tcp", "port": 42, "protocol": "TCP", "appProtocol": "http" },
                { "port": 42, "protocol": "UDP" },
            ],
            "sessionAffinity": "ClientIP", "sessionAffinityConfig": { "clientIP": { "timeoutSeconds": 10 } },
            "internalTrafficPolicy": "Cluster", "trafficDistribution": "PreferClose",
        });
        assert_eq!(spec(&import, false), expected);
    }

    #[test]
    fn the_families_follow_the_addresses_unless_the_import_is_headless() {
        let mut import = cluster_set_ip();
        let addresses = |import: &ServiceImport| {
            let spec = spec(import, true);
            json!([spec["type"], spec["ips"], spec["ipFamilies"]])
        };
        assert_eq!(addresses(&import), json!(["ClusterSetIP", [], []]));
        import.proxy_ips = vec![address("fd00::9"), address("10.96.0.9")];
        assert_eq!(addresses(&import), json!(["ClusterSetIP", ["fd00::9", "10.96.0.9"], ["IPv6", "IPv4"]]));
        assert_eq!(addresses(&headless(1)), json!(["Headless", [], ["IPv4"]]));
    }

    #[test]
    fn an_export_cannot_replace_the_label_of_the_mesh() {
        let mut import = cluster_set_ip();
        import.properties.labels = [(MANAGED_BY_LABEL.into(), "Helm".into()), ("team".into(), "shop".into())].into();
        let owner = json!({ "uid": "5c" });
        let metadata = metadata(&name("shop/cart"), &import, Some(&owner));
        assert_eq!(metadata["labels"], json!({ MANAGED_BY_LABEL: FIELD_MANAGER, "team": "shop" }));
        assert_eq!(metadata["ownerReferences"], json!([owner]));
    }

    #[test]
    fn fields_that_an_older_crd_lacks_are_left_out() {
        let ports = json!({ "items": { "properties": { "port": {} } } });
        let schema = json!({ "properties": { "type": {}, "ips": { "maxItems": 1 }, "ports": ports } });
        let mut import = cluster_set_ip();
        import.clusterset_ips.push(address("fd00::9"));
        let mut spec = spec(&import, false);
        prune(&mut spec, &schema);
        let expected =
            json!({ "type": "ClusterSetIP", "ips": ["242.0.0.17"], "ports": [{ "port": 42 }, { "port": 42 }] });
        assert_eq!(spec, expected);
    }
}
