//! Reads the patches of a Gateway's objects from ConfigMaps. The permission to write a Gateway is not one to run any pod
//! or to take any traffic, so a patch may set only the fields that are listed here.

use serde_json::Value;

use crate::{
    compile::{
        gateway_api::{catalog::Catalog, problem::Problem, status::Patches},
        inputs::located::Located,
    },
    resource::{
        Body,
        config_map::{ConfigMap, PATCHES, ROOTS},
        gateway_api::gateway::GatewaySpec,
    },
};

const FIELD: &str = "spec.infrastructure.parametersRef";
const MAX_PATCH_BYTES: usize = 64 * 1024;
const PROXY_CONTAINER: &str = "istio-proxy";

/// The fields that a patch may set: the path of a mapping, and fields in it.
type Allowed = &'static [(&'static str, &'static [&'static str])];

const METADATA: (&str, &[&str]) = ("metadata", &["labels", "annotations"]);
const SERVICE_ACCOUNT: Allowed = &[METADATA, ("", &["imagePullSecrets"])];
const CONTAINERS: &str = "spec.template.spec.containers";
const DEPLOYMENT: Allowed = &[
    METADATA,
    ("spec", &["replicas", "strategy", "minReadySeconds", "progressDeadlineSeconds", "revisionHistoryLimit"]),
    ("spec.template.metadata", METADATA.1),
    (
        "spec.template.spec",
        &[
            "affinity",
            "nodeSelector",
            "tolerations",
            "topologySpreadConstraints",
            "priorityClassName",
            "terminationGracePeriodSeconds",
            "imagePullSecrets",
        ],
    ),
    (CONTAINERS, &["name", "resources"]),
];
const SERVICE: Allowed = &[
    METADATA,
    (
        "spec",
        &[
            "type",
            "ports",
            "externalTrafficPolicy",
            "internalTrafficPolicy",
            "trafficDistribution",
            "sessionAffinity",
            "sessionAffinityConfig",
            "ipFamilies",
            "ipFamilyPolicy",
            "loadBalancerClass",
            "loadBalancerIP",
            "loadBalancerSourceRanges",
            "allocateLoadBalancerNodePorts",
            "healthCheckNodePort",
        ],
    ),
];
const AUTOSCALER: Allowed = &[METADATA, ("spec", &["minReplicas", "maxReplicas", "metrics", "behavior"])];
const BUDGET: Allowed = &[METADATA, ("spec", &["minAvailable", "maxUnavailable", "unhealthyPodEvictionPolicy"])];

/// Returns the problem of a reference to something else than a ConfigMap in the Gateway's namespace.
pub(super) fn check_reference(spec: &GatewaySpec) -> Option<Problem> {
    let to = spec.infrastructure.parameters_ref.as_ref()?;
    let is_config_map = to.group.is_empty() && to.kind.as_deref() == Some("ConfigMap") && to.namespace.is_none();
    (!is_config_map).then(|| Problem::invalid_parameters(FIELD, "name a ConfigMap in the Gateway's namespace"))
}

/// Returns the patches for the Gateway's class, followed by its own.
pub(super) fn patches(located: &Located, spec: &GatewaySpec, catalog: &Catalog<'_>) -> Result<Patches, Problem> {
    let problem = |field, name: &str, reason: &str| {
        Problem::invalid(
            "InvalidParameters",
            field,
            format!("ConfigMap {name}: {reason}; the proxies stay as they are"),
        )
    };
    let mut patches = Patches::default();
    for (name, map) in catalog.class_defaults(&spec.gateway_class_name) {
        add(map, &mut patches).map_err(|reason| problem("spec.gatewayClassName", &name, &reason))?;
    }
    if let Some(to) = spec.infrastructure.parameters_ref.as_ref().filter(|_| check_reference(spec).is_none()) {
        let Some(Body::ConfigMap(map)) = catalog.find(located, to, FIELD)? else {
            return Err(problem(FIELD, &to.name, "it does not exist"));
        };
        add(map, &mut patches).map_err(|reason| problem(FIELD, &to.name, &reason))?;
    }
    Ok(patches)
}

fn add(map: &ConfigMap, patches: &mut Patches) -> Result<(), String> {
    for (entry, text) in map.data.iter().filter(|(entry, _)| *entry != ROOTS) {
        let (list, allowed) = match entry.as_str() {
            "serviceAccount" => (&mut patches.service_account, SERVICE_ACCOUNT),
            "deployment" => (&mut patches.deployment, DEPLOYMENT),
            "service" => (&mut patches.service, SERVICE),
            "horizontalPodAutoscaler" => (&mut patches.autoscaler, AUTOSCALER),
            "podDisruptionBudget" => (&mut patches.disruption_budget, BUDGET),
            _ => return Err(format!("the entry {entry} is unknown; write {}", PATCHES.join(", "))),
        };
        let patch = parse(text).and_then(|patch| check(&patch, "", allowed).map(|()| patch));
        list.push(patch.map_err(|reason| format!("{entry}: {reason}"))?);
    }
    Ok(())
}

fn parse(text: &Value) -> Result<Value, String> {
    let text = text.as_str().ok_or("it is not a text; begin it with |")?;
    if text.len() > MAX_PATCH_BYTES {
        return Err(format!("it has more than {} KiB", MAX_PATCH_BYTES / 1024));
    }
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    let patch: Option<Value> = serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())?;
    Ok(patch.filter(|patch| !patch.is_null()).unwrap_or_else(|| Value::Object(Default::default())))
}

/// Checks the mapping at a path that leads to allowed fields.
fn check(value: &Value, path: &str, allowed: Allowed) -> Result<(), String> {
    let fields = value.as_object().ok_or_else(|| format!("{path} must be a mapping").trim_start().to_owned())?;
    for (field, value) in fields {
        if allowed.iter().any(|(parent, names)| *parent == path && names.contains(&field.as_str())) {
            continue;
        }
        let path = if path.is_empty() { field.clone() } else { format!("{path}.{field}") };
        let leads_to =
            |parent: &str| parent.strip_prefix(&path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        if field.contains('.') || !allowed.iter().any(|(parent, _)| leads_to(parent)) {
            return Err(format!("{path} cannot be set; remove it"));
        }
        match value.as_array().map(Vec::as_slice) {
            _ if path != CONTAINERS => check(value, &path, allowed)?,
            Some([proxy]) if proxy.get("name").is_some_and(|name| name == PROXY_CONTAINER) => {
                check(proxy, &path, allowed)?
            }
            _ => return Err(format!("{path} must list only {PROXY_CONTAINER}")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(entry: &str, text: &str) -> Result<Patches, String> {
        let mut patches = Patches::default();
        add(&ConfigMap { data: [(entry.into(), text.into())].into() }, &mut patches).map(|()| patches)
    }

    #[test]
    fn every_entry_is_read_also_if_it_is_empty() {
        for entry in PATCHES {
            for text in ["", "# nothing\n", "metadata:\r\n  labels: {team: a}\r\n"] {
                assert_ne!(read(entry, text).unwrap(), Patches::default(), "{entry}");
            }
        }
    }

    #[test]
    fn a_patch_cannot_choose_what_runs_or_whose_traffic_arrives() {
        let pod = |spec: &str| format!("spec: {{template: {{spec: {{{spec}}}}}}}");
        assert!(read("deployment", &pod("containers: [{name: istio-proxy, resources: {}}], tolerations: []")).is_ok());
        for (entry, text, reason) in [
            ("deployment", &*pod("containers: [{name: istio-proxy, image: own}]"), "containers.image cannot be set"),
            ("deployment", &pod("containers: [{name: other}]"), "must list only istio-proxy"),
            ("deployment", &pod("containers: {name: istio-proxy}"), "must list only istio-proxy"),
            ("deployment", &pod("serviceAccountName: other"), "serviceAccountName cannot be set"),
            ("deployment", &pod("$patch: replace"), "$patch cannot be set"),
            ("deployment", "spec: null", "spec must be a mapping"),
            ("deployment", "spec.template: {}", "spec.template cannot be set"),
            ("service", "spec: {selector: {app: bank}}", "spec.selector cannot be set"),
            ("service", "spec: {externalIPs: [192.0.2.1]}", "spec.externalIPs cannot be set"),
            ("service", "metadata: {name: other}", "metadata.name cannot be set"),
            ("horizontalPodAutoscaler", "spec: {scaleTargetRef: {}}", "scaleTargetRef cannot be set"),
            ("podDisruptionBudget", "spec: [", "podDisruptionBudget: "),
            ("Service", "", "the entry Service is unknown"),
            ("service", &" ".repeat(MAX_PATCH_BYTES + 1), "more than 64 KiB"),
        ] {
            let error = read(entry, text).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
