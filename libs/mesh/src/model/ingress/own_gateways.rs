//! The mesh's own ingress and egress gateway, with the names that the mesh configuration gives them. The chart derives
//! the same names in `isthmus.gatewayNames`.

use std::collections::BTreeMap;

use super::{EGRESS_ACCOUNT, INGRESS_ACCOUNT, TARGET_PORTS, has_all, names::GatewayNames, own_labels};
use crate::{
    ingress_settings::{IngressNames, InlineName, Settings},
    name::{SYSTEM_NAMESPACE, SpiffeId},
    telemetry::MeshConfig,
};

/// The value of the chart that has the [`IngressNames`].
pub const INGRESS_NAMES_VALUE: &str = "meshConfig.ingressNames";

/// One of the two gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnGateway {
    /// Which of [`OWN_GATEWAYS`](super::OWN_GATEWAYS) it is.
    pub role: &'static str,
    /// Its namespace.
    pub namespace: &'static str,
    /// The name of its Service.
    pub service: String,
    /// Its service account.
    pub service_account: String,
    /// The labels `app` and `istio` of its pods.
    pub labels: BTreeMap<String, String>,
    /// True if its names are those of [`INGRESS_NAMES_VALUE`].
    pub has_helm_names: bool,
}

impl OwnGateway {
    fn new(role: &'static str, names: GatewayNames) -> Self {
        Self {
            role,
            namespace: names.namespace(),
            service: format!("istio-{role}"),
            service_account: names.service_account(role).into(),
            labels: own_labels(role),
            has_helm_names: false,
        }
    }

    fn with_helm_names(names: &IngressNames) -> Self {
        let name = names.name.as_str();
        let app = names.app_label.as_ref().map_or(name, InlineName::as_str);
        let istio = names.istio_label.as_ref().map_or(name.strip_prefix("istio-").unwrap_or(name), InlineName::as_str);
        Self {
            role: INGRESS_ACCOUNT,
            namespace: names.namespace.as_str(),
            service: name.into(),
            service_account: names.identity().service_account.into(),
            labels: [("app".into(), app.into()), ("istio".into(), istio.into())].into(),
            has_helm_names: true,
        }
    }

    /// Returns the names under which users are most likely to look for it in vain.
    #[must_use]
    pub fn unused_names(&self) -> GatewayNames {
        GatewayNames::new(self.namespace == SYSTEM_NAMESPACE)
    }

    /// Returns the ports that its Service leads to other ports by default. Istio's Helm chart has no such port.
    #[must_use]
    pub fn target_ports(&self) -> &'static [(u16, u16)] {
        if self.has_helm_names { &[] } else { &TARGET_PORTS }
    }
}

/// Both gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnGateways {
    /// The ingress.
    pub ingress: OwnGateway,
    /// The egress gateway.
    pub egress: OwnGateway,
}

impl OwnGateways {
    /// Reads their names.
    #[must_use]
    pub fn new(config: &MeshConfig) -> Self {
        let names = GatewayNames::new(config.istio_gateway_names);
        let ingress = match &config.ingress_names {
            Some(helm_names) => OwnGateway::with_helm_names(helm_names),
            None => OwnGateway::new(INGRESS_ACCOUNT, names),
        };
        Self { ingress, egress: OwnGateway::new(EGRESS_ACCOUNT, names) }
    }

    /// Returns both, the ingress first.
    pub fn iter(&self) -> impl Iterator<Item = &OwnGateway> {
        [&self.ingress, &self.egress].into_iter()
    }

    /// Returns the gateway whose labels a selector asks for. An empty selector asks for none.
    #[must_use]
    pub fn selected_by(&self, selector: &BTreeMap<String, String>) -> Option<&OwnGateway> {
        self.iter().find(|gateway| !selector.is_empty() && has_all(&gateway.labels, selector))
    }
}

impl Default for OwnGateways {
    fn default() -> Self {
        Self::new(&MeshConfig::default())
    }
}

/// Returns true for the identity of the mesh's own ingress. As in [`GatewayNames::is_ingress`], the ingress in
/// `isthmus-system` always counts.
#[must_use]
pub fn is_own_ingress(settings: &Settings, identity: &SpiffeId) -> bool {
    match &settings.ingress_identity {
        Some(ingress) => ingress.matches(identity) || GatewayNames::Isthmus.is_ingress(identity),
        None => GatewayNames::new(settings.istio_gateway_names).is_ingress(identity),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Option<IngressNames> {
        serde_saphyr::from_str(text).ok()
    }

    #[test]
    fn only_the_named_account_is_the_ingress() {
        let ingress_identity = Some(names("{name: edge, serviceAccount: door}").unwrap().identity());
        let sent = Settings { ingress_identity, istio_gateway_names: true, ..Settings::default() };
        let settings: Settings = serde_json::from_str(&serde_json::to_string(&sent).unwrap()).unwrap();
        for (path, expected) in [
            ("istio-ingress/sa/door", true),
            ("isthmus-system/sa/ingressgateway", true),
            ("istio-ingress/sa/edge", false),
            ("istio-system/sa/door", false),
            ("istio-system/sa/istio-ingressgateway-service-account", false),
        ] {
            let identity: SpiffeId = format!("spiffe://east.mesh.local/ns/{path}").parse().unwrap();
            assert_eq!(is_own_ingress(&settings, &identity), expected, "{path}");
        }
    }

    #[test]
    fn invalid_names_and_the_namespaces_of_tenants_are_refused() {
        let long = format!("{{name: {}}}", "a".repeat(64));
        for text in ["{}", "{name: ''}", "{name: a/b}", "{name: a, namespace: shop}", long.as_str()] {
            assert_eq!(names(text), None, "{text}");
        }
    }
}
