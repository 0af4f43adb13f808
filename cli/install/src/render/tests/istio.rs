//! Tests of the settings for the time next to a running Istio.

use isthmus_access::json::list_at;
use isthmus_inject::istio::TOKEN_DIRECTORY;

use super::*;
use crate::coexistence::NAMES_BESIDE_CNI;

const PROXIES: &str = "ingress.enabled=true egress.enabled=true clusterProxy.enabled=true ambient.enabled=true";

fn rendered(settings: &str) -> Result<Vec<Manifest>> {
    try_render(&Vec::from_iter(settings.split(' ')))
}

#[test]
fn control_gets_the_section_and_may_read_the_roots_in_the_namespace_of_istio() {
    let objects = rendered("istio.coexist=true istio.namespace=mesh istio.ambient=true node.enabled=true").unwrap();
    let config_map = find(&objects, "ConfigMap", "isthmus").document.clone();
    let file: Value = serde_saphyr::from_str(text_at(&config_map, "/data/control.yaml")).unwrap();
    let expected = json!({
        "namespace": "mesh", "ambient": true, "caAddress": "istiod.istio-system.svc:15012", "clusterId": "Kubernetes",
    });
    assert_eq!(file["istio"], expected);
    let values = injection_values(&config_map).unwrap();
    assert!(values.istio.unwrap().ambient && !values.ambient.unwrap().istio_labels);
    for kind in ["Role", "RoleBinding"] {
        let object = find(&objects, kind, "isthmus-control-istio");
        assert_eq!(object.reference.namespace.as_deref(), Some("mesh"));
    }
}

#[test]
fn only_proxies_mount_the_token_and_only_next_to_istio() {
    let mounting = |settings: &str| {
        let objects = rendered(settings).unwrap();
        let containers = objects.iter().flat_map(|one| list_at(&one.document, "/spec/template/spec/containers"));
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
