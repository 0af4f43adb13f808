//! The objects that the Helm chart renders by default, from `deploy/kustomize/base`. They are part of the binary, so an
//! installation needs no other files.

#[cfg(test)]
mod pod_security;
#[cfg(test)]
mod ports_reference;
#[cfg(test)]
mod webhook_selectors;

use anyhow::{Context, Result};
use isthmus_kubernetes::kubectl::reference::Reference;
use serde_json::Value;

const FILES: [&str; 3] = [
    include_str!("../../../deploy/kustomize/base/namespace.yaml"),
    include_str!("../../../deploy/kustomize/base/crds.yaml"),
    include_str!("../../../deploy/kustomize/base/isthmus.yaml"),
];

/// Istio's CRDs, which `istioCRDs.enabled` adds.
const ISTIO_CRDS: [&str; 12] = [
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/extensions.istio.io_trafficextensions.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_destinationrules.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_envoyfilters.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_gateways.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_serviceentries.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_sidecars.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_virtualservices.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/networking.istio.io_workloadentries.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/security.istio.io_authorizationpolicies.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/security.istio.io_peerauthentications.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/security.istio.io_requestauthentications.yaml"),
    include_str!("../../../deploy/helm/isthmus/files/crds/istio/telemetry.istio.io_telemetries.yaml"),
];
/// NetworkPolicies for the ports of the components, which `networkPolicy.enabled` adds.
const NETWORK_POLICIES: [&str; 1] = [include_str!("../../../deploy/kustomize/network-policies/networkpolicies.yaml")];
/// The kind of CRDs.
pub const CRD_KIND: &str = "CustomResourceDefinition";

/// An object to apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    /// Its kind, namespace and name.
    pub reference: Reference,
    /// The object itself.
    pub document: Value,
}

impl Manifest {
    /// Returns true if the object has this kind and name.
    pub fn matches(&self, kind: &str, name: &str) -> bool {
        self.reference.kind.kind == kind && self.reference.name == name
    }
}

/// Returns all objects, in the order in which they are applied.
///
/// # Errors
/// If a built-in file is invalid, which the tests rule out.
pub fn all() -> Result<Vec<Manifest>> {
    let mut objects = parse(&FILES)?;
    objects.sort_by_key(|object| apply_order(&object.reference.kind.kind));
    Ok(objects)
}

/// Returns Istio's CRDs.
///
/// # Errors
/// As [`all`].
pub fn istio_crds() -> Result<Vec<Manifest>> {
    parse(&ISTIO_CRDS)
}

/// Returns the NetworkPolicies.
///
/// # Errors
/// As [`all`].
pub fn network_policies() -> Result<Vec<Manifest>> {
    parse(&NETWORK_POLICIES)
}

/// Returns the objects of the ingress, the egress gateway or the cluster proxy, if this is the setting that enables it.
///
/// # Errors
/// As [`all`].
pub fn enabled_proxy(setting: &str) -> Result<Vec<Manifest>> {
    match setting {
        "ingress.enabled" => parse(&[include_str!("../../../deploy/kustomize/ingress/ingress.yaml")]),
        "egress.enabled" => parse(&[include_str!("../../../deploy/kustomize/egress/egress.yaml")]),
        "clusterProxy.enabled" => parse(&[include_str!("../../../deploy/kustomize/cluster-proxy/cluster-proxy.yaml")]),
        _ => Ok(vec![]),
    }
}

/// Returns the Role and the RoleBinding with which control writes the ConfigMap of CoreDNS.
///
/// # Errors
/// As [`all`].
pub fn coredns_permissions() -> Result<Vec<Manifest>> {
    parse(&[include_str!("../../../deploy/kustomize/coredns/coredns.yaml")])
}

/// Returns the objects of the node agent, without its CNI plugin.
///
/// # Errors
/// As [`all`].
pub fn node_agent() -> Result<Vec<Manifest>> {
    parse(&[include_str!("../../../deploy/kustomize/node/node.yaml")])
}

/// Returns the same objects for ambient mode, in which the agent's pod has the node proxy too.
///
/// # Errors
/// As [`all`].
pub fn ambient() -> Result<Vec<Manifest>> {
    parse(&[include_str!("../../../deploy/kustomize/ambient/ambient.yaml")])
}

/// Returns a file of the ConfigMap: `node.yaml` of the agent, or in ambient mode also `node-proxy.yaml`.
///
/// # Errors
/// As [`all`].
pub fn node_configuration(name: &str, is_ambient: bool) -> Result<String> {
    let patches = parse(&[if is_ambient {
        include_str!("../../../deploy/kustomize/ambient/ambient-configuration.yaml")
    } else {
        include_str!("../../../deploy/kustomize/node/node-configuration.yaml")
    }])?;
    let file = patches.first().and_then(|config_map| config_map.document.get("data")?.get(name)?.as_str());
    file.map(str::to_owned).with_context(|| format!("the manifests of the node agent have no {name}"))
}

fn parse(texts: &[&str]) -> Result<Vec<Manifest>> {
    let mut objects = vec![];
    for text in texts {
        let options = serde_saphyr::options! { strict_booleans: true };
        let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options)?;
        for document in documents {
            let reference =
                Reference::from_document(&document).context("an object of the base manifests has no name")?;
            objects.push(Manifest { reference, document });
        }
    }
    Ok(objects)
}

/// Returns the position of a kind: dependencies come first. Webhooks come last, because until control serves them, no
/// pod that they match can start.
pub fn apply_order(kind: &str) -> u8 {
    match kind {
        "Namespace" => 0,
        CRD_KIND => 1,
        "Deployment" | "StatefulSet" | "DaemonSet" => 3,
        "ValidatingAdmissionPolicy" | "ValidatingAdmissionPolicyBinding" => 4,
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => 5,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::VERSION;

    #[test]
    fn all_manifests_are_parsed_and_webhooks_come_last() {
        let objects = all().unwrap();
        let text = FILES.concat();
        let kinds = text.lines().filter(|line| line.starts_with("kind: ")).count();
        assert_eq!(objects.len(), kinds);
        assert!(objects[0].matches("Namespace", "isthmus-system"));
        assert!(objects.last().unwrap().reference.kind.kind.ends_with("WebhookConfiguration"));
        let order: Vec<_> = objects.iter().map(|object| apply_order(&object.reference.kind.kind)).collect();
        assert!(order.is_sorted());
    }

    #[test]
    fn manifests_are_of_this_version() {
        for object in all().unwrap() {
            let version = object.document.pointer("/metadata/labels/app.kubernetes.io~1version");
            if let Some(version) = version {
                assert_eq!(version, VERSION, "{}: run deploy/render", object.reference);
            }
        }
    }
}
