//! Says of each of Istio's gateways how it is replaced, and which value gives the ingress its names.

use isthmus_access::json::{list_at, text_at};
use isthmus_config::analysis::Level;
use isthmus_inject::names::PROXY_CONFIG;
use isthmus_mesh::model::ingress::{GatewayNames, INGRESS_NAMES_VALUE, ISTIO_NAMES_VALUE, IngressNames, OWN_GATEWAYS};
use serde_json::{Value, json};

use super::reach;
use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{annotation, label, name_of, namespace_of},
    workload::{Mode, Workload},
};

/// Unlike the variables that Istio's charts give a gateway, this variable changes how long connections last.
const IDLE_TIMEOUT: &str = "ISTIO_META_IDLE_TIMEOUT";

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let gateways: Vec<_> = mesh.namespaces.values().flat_map(|namespace| namespace.in_mode(Mode::Gateway)).collect();
    let selectors = mesh.objects.of_kind("Gateway").iter().filter_map(|object| lost_selector(object, &gateways));
    let timeouts = gateways.iter().copied().filter_map(lost_idle_timeout);
    gateways.iter().copied().map(finding).chain(selectors).chain(timeouts).collect()
}

fn lost_idle_timeout(gateway: &Workload<'_>) -> Option<Finding> {
    let containers = list_at(gateway.template, "/spec/containers");
    let mut variables = containers.iter().flat_map(|container| list_at(container, "/env"));
    let is_set = variables.any(|variable| text_at(variable, "/name") == IDLE_TIMEOUT)
        || annotation(gateway.template, PROXY_CONFIG).is_some_and(|config| config.contains(IDLE_TIMEOUT));
    is_set.then(|| {
        let reason = format!("its variable {IDLE_TIMEOUT} has no effect on a gateway of this mesh");
        let remedy = "set common_http_protocol_options.idle_timeout, and idle_timeout of tcp_proxy, in an EnvoyFilter";
        Finding::new(Level::Warning, "Gateway", gateway.object, reason).remedy(remedy)
    })
}

/// Reports a Gateway that selects its proxies by a label which is not among the names that a built-in gateway takes over.
fn lost_selector(object: &Value, gateways: &[&Workload<'_>]) -> Option<Finding> {
    let (key, _) = reach::selector(object).find(|(key, _)| !matches!(key.as_str(), "app" | "istio"))?;
    // An injected gateway can keep its Deployment, with all labels.
    let gateway = gateways.iter().find(|gateway| !gateway.is_injected_gateway() && reach::selects(object, gateway))?;
    let reason = format!("it selects {} by the label {key}, which no built-in gateway takes over", gateway.key());
    let remedy = "select by the label istio or app before you replace that gateway";
    let warning = Finding::new(Level::Warning, "Gateway", object, reason).remedy(remedy);
    Some(warning.in_namespaces([namespace_of(gateway.object)]))
}

fn finding(gateway: &Workload<'_>) -> Finding {
    let reason = "it is a gateway of Istio, which serves its clients until they use another address";
    let mut remedy =
        "keep it until the applications have moved, and then set ingress.enabled or egress.enabled".to_owned();
    if gateway.is_injected_gateway() {
        remedy.push_str(", or let it keep its address with `migrate move --gateways`");
    }
    if let Some(setting) = setting_for_names(gateway) {
        remedy = format!("{remedy}; once it is removed, `--set '{setting}'` gives its names to the built-in gateway");
    }
    Finding::new(Level::Info, "Gateway", gateway.object, reason).remedy(remedy)
}

/// Returns `None` if no built-in gateway can have its names.
fn setting_for_names(gateway: &Workload<'_>) -> Option<String> {
    let namespace = namespace_of(gateway.object);
    let account = text_at(gateway.template, "/spec/serviceAccountName");
    let role = label(gateway.template, "istio")?;
    let istioctl = GatewayNames::Istio;
    if OWN_GATEWAYS.contains(&role) && namespace == istioctl.namespace() && account == istioctl.service_account(role) {
        return Some(format!("{ISTIO_NAMES_VALUE}=true"));
    }
    if role.contains("egress") || role.contains("eastwest") {
        return None;
    }
    let app = label(gateway.template, "app")?;
    // Istio's chart gives the Deployment and the Service one name.
    let names = json!({
        "name": name_of(gateway.object),
        "namespace": namespace,
        "serviceAccount": account,
        "appLabel": app,
        "istioLabel": role,
    });
    let setting = format!("{INGRESS_NAMES_VALUE}={names}");
    serde_json::from_value::<IngressNames>(names).is_ok().then_some(setting)
}
