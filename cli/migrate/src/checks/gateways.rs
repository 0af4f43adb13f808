//! Says of each of Istio's gateways how it is replaced, and which value gives the ingress its names.

use isthmus_access::json::text_at;
use isthmus_config::analysis::Level;
use isthmus_core::model::ingress::{GatewayNames, INGRESS_NAMES_VALUE, ISTIO_NAMES_VALUE, IngressNames, OWN_GATEWAYS};
use serde_json::{Value, json};

use super::reach;
use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{label, name_of, namespace_of},
    workload::{Mode, Workload},
};

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let gateways: Vec<_> = mesh.namespaces.values().flat_map(|namespace| namespace.in_mode(Mode::Gateway)).collect();
    let selectors = mesh.objects.of_kind("Gateway").iter().filter_map(|object| lost_selector(object, &gateways));
    gateways.iter().copied().map(finding).chain(selectors).collect()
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
