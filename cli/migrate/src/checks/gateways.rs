//! Says of each of Istio's gateways how it is replaced, and which value gives the ingress its names.

use isthmus_access::json::text_at;
use isthmus_config::analysis::Level;
use isthmus_core::model::ingress::{GatewayNames, INGRESS_NAMES_VALUE, ISTIO_NAMES_VALUE, IngressNames, OWN_GATEWAYS};
use serde_json::json;

use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{label, name_of, namespace_of},
    workload::{Mode, Workload},
};

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    mesh.namespaces.values().flat_map(|namespace| namespace.in_mode(Mode::Gateway)).map(finding).collect()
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
