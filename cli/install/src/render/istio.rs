//! Pure: the settings for the time next to a running Istio. They have no effect while `istio.coexist` is off.

use anyhow::{Context, Result, ensure};
use isthmus_access::{ambient::generation::PROXY_CONTAINER, json::text_at};
use isthmus_args::settings;
use isthmus_control::config::Istio;
use isthmus_inject::{
    istio::{TOKEN_AUDIENCE, TOKEN_DIRECTORY, TOKEN_VOLUME},
    names::ISTIO_DATAPLANE_MODE,
    pod::list_at,
};
use serde_json::{Value, json};

use super::{
    Manifest, Setting, ambient, array_items_mut, entry_at, find_mut,
    permissions::{self, CONTROL},
    replace_in_config, set_at, value_of, webhook_selectors,
};
use crate::rollout::node_agent::DAEMON_SET;

/// Why a sidecar cannot have Istio's names while istio-cni runs.
pub const NAMES_BESIDE_CNI: &str = "injection.proxy.istioNames: istio-cni would write its rules into pods with these \
                                    names; set injection.proxy.istioNames=false until Istio is removed";
/// The lifetime of a token in seconds.
const TOKEN_SECONDS: u32 = 3600;
/// The kubelet renews no token in a terminating pod, and a node proxy drains for up to a day.
const NODE_TOKEN_SECONDS: u32 = 48 * 3600;

fn is_on(settings: &[Setting], key: &str) -> bool {
    value_of(settings, key) == Some("true")
}

/// Returns `istio.coexist`.
pub fn coexists(settings: &[Setting]) -> bool {
    is_on(settings, "istio.coexist")
}

/// Returns true if the sidecars of this mesh and of a running Istio have the same names.
pub fn shares_names(settings: &[Setting]) -> bool {
    coexists(settings) && is_on(settings, "injection.proxy.istioNames")
}

/// Returns the settings with those that leave Istio's labels to Istio.
///
/// # Errors
/// If a setting would disturb Istio.
pub(super) fn with_implied_settings(settings: &[Setting]) -> Result<Vec<Setting>> {
    if !coexists(settings) {
        return Ok(settings.to_vec());
    }
    ensure!(
        !is_on(settings, "istioCRDs.enabled"),
        "istioCRDs.enabled: with istio.coexist the CRDs belong to the running Istio; set istioCRDs.enabled=false"
    );
    let mut implied = vec!["injection.istioLabels=false".parse()?];
    if is_on(settings, "istio.ambient") {
        // Istio's ambient mode needs istio-cni.
        ensure!(!shares_names(settings), NAMES_BESIDE_CNI);
        implied.push("ambient.istioLabels=false".parse()?);
    }
    Ok(settings::merge(settings, &implied))
}

/// Applies the settings. It comes after the other settings of the webhooks for sidecars, because it copies one of them.
pub(super) fn set(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    if !coexists(settings) {
        return Ok(());
    }
    let default = Istio::default();
    let text = |key: &str, default: String| value_of(settings, key).map_or(default, str::to_owned);
    let istio = Istio {
        namespace: text("istio.namespace", default.namespace),
        ca_address: text("istio.caAddress", default.ca_address),
        cluster_id: text("istio.clusterId", default.cluster_id),
        ambient: is_on(settings, "istio.ambient"),
    };
    let for_injection = json!({ "namespace": istio.namespace, "ambient": istio.ambient });
    replace_in_config(objects, "controlAddress:", &format!("istio: {for_injection}\n  controlAddress:"))?;
    replace_in_config(objects, "\nca: {", &format!("\nistio: {}\nca: {{", json!(istio)))?;
    allow_reading_roots(objects, &istio.namespace)?;
    webhook_selectors::narrow_labelled_namespaces(objects)?;
    for name in ["isthmus-ingress", "isthmus-egress"] {
        let Ok(Manifest { document, .. }) = find_mut(objects, "Deployment", name) else { continue };
        let mode = entry_at(document, &["spec", "template", "metadata", "labels", ISTIO_DATAPLANE_MODE])?;
        if mode.is_null() {
            *mode = json!("none");
        }
        add_token(document, None, TOKEN_SECONDS)?;
    }
    if ambient::is_enabled(settings) {
        let daemon_set = &mut find_mut(objects, "DaemonSet", DAEMON_SET)?.document;
        add_token(daemon_set, Some(PROXY_CONTAINER), NODE_TOKEN_SECONDS)?;
    }
    Ok(())
}

/// Lets control read Istio's roots, and the certificates that Istio has revoked.
fn allow_reading_roots(objects: &mut Vec<Manifest>, namespace: &str) -> Result<()> {
    let name = json!(format!("{CONTROL}-istio"));
    let mut role = find_mut(objects, "ClusterRole", CONTROL)?.document.clone();
    let rule = json!({
        "apiGroups": [""],
        "resources": ["configmaps"],
        "resourceNames": ["istio-ca-root-cert", "istio-ca-crl"],
        "verbs": ["get", "list", "watch"],
    });
    set_at(&mut role, &["rules"], json!([rule]))?;
    let mut binding = find_mut(objects, "ClusterRoleBinding", CONTROL)?.document.clone();
    set_at(&mut binding, &["roleRef", "kind"], json!("Role"))?;
    set_at(&mut binding, &["roleRef", "name"], name.clone())?;
    for (kind, mut document) in [("Role", role), ("RoleBinding", binding)] {
        set_at(&mut document, &["kind"], json!(kind))?;
        set_at(&mut document, &["metadata", "namespace"], json!(namespace))?;
        permissions::add(objects, document, &name)?;
    }
    Ok(())
}

/// Mounts the token for Istio's certificate authority in the container of this name, or in the pod's only one.
fn add_token(workload: &mut Value, container: Option<&str>, seconds: u32) -> Result<()> {
    let pod = entry_at(workload, &["spec", "template", "spec"])?;
    let token = json!({ "audience": TOKEN_AUDIENCE, "path": "token", "expirationSeconds": seconds });
    let projected = json!({ "defaultMode": 0o440, "sources": [{ "serviceAccountToken": token }] });
    let volumes = list_at(pod, "volumes").context("a pod of the base manifests has no list of volumes")?;
    volumes.push(json!({ "name": TOKEN_VOLUME, "projected": projected }));
    let proxy =
        array_items_mut(pod, "/containers").find(|one| container.is_none_or(|name| text_at(one, "/name") == name));
    let mounts = proxy.and_then(|proxy| list_at(proxy, "volumeMounts"));
    let mounts = mounts.context("a pod of the base manifests has no proxy")?;
    mounts.push(json!({ "name": TOKEN_VOLUME, "mountPath": TOKEN_DIRECTORY, "readOnly": true }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{release::Release, render};

    const PROXIES: &str = "ingress.enabled=true egress.enabled=true clusterProxy.enabled=true ambient.enabled=true";

    fn rendered(settings: &str) -> Result<Vec<Manifest>> {
        let settings: Vec<Setting> = settings.split(' ').map(|text| text.parse().unwrap()).collect();
        render::manifests(&Release::new("us-east", "mesh.example", None, &settings), true)
    }

    #[test]
    fn control_gets_the_section_and_may_read_the_roots_in_the_namespace_of_istio() {
        let mut objects =
            rendered("istio.coexist=true istio.namespace=mesh istio.ambient=true node.enabled=true").unwrap();
        let config_map = find_mut(&mut objects, "ConfigMap", "isthmus").unwrap().document.clone();
        let file: Value = serde_saphyr::from_str(text_at(&config_map, "/data/control.yaml")).unwrap();
        let expected = Istio { namespace: "mesh".into(), ambient: true, ..Istio::default() };
        assert_eq!(serde_json::from_value::<Istio>(file["istio"].clone()).unwrap(), expected);
        let values = isthmus_access::injection::injection_values(&config_map).unwrap();
        assert!(values.istio.unwrap().ambient && !values.ambient.unwrap().istio_labels);
        for kind in ["Role", "RoleBinding"] {
            let object = find_mut(&mut objects, kind, "isthmus-control-istio").unwrap();
            assert_eq!(object.reference.namespace.as_deref(), Some("mesh"));
        }
    }

    #[test]
    fn only_proxies_mount_the_token_and_only_next_to_istio() {
        let mounting = |settings: &str| {
            let mut objects = rendered(settings).unwrap();
            let containers =
                objects.iter_mut().flat_map(|one| array_items_mut(&mut one.document, "/spec/template/spec/containers"));
            let with_token = containers.filter(|container| container.to_string().contains(TOKEN_DIRECTORY));
            let mut names: Vec<_> = with_token.map(|container| text_at(container, "/name").to_owned()).collect();
            names.sort();
            names
        };
        assert_eq!(mounting(&format!("{PROXIES} istio.coexist=true")), ["egress", "ingress", "proxy"]);
        assert_eq!(mounting(&format!("{PROXIES} istio.ambient=true")), [""; 0]);
    }

    #[test]
    fn settings_that_would_disturb_istio_are_refused() {
        let error = |settings: &str| rendered(settings).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error("istio.coexist=true istioCRDs.enabled=true").contains("belong to the running Istio"));
        assert_eq!(error("istio.coexist=true istio.ambient=true injection.proxy.istioNames=true"), NAMES_BESIDE_CNI);
        assert_eq!(error("istio.coexist=true injection.proxy.istioNames=true"), "");
    }
}
