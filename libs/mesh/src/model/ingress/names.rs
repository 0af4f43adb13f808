//! The namespace and the service accounts of the mesh's own ingress and egress gateway.
//!
//! Identities have no aliases. For policies and routes that name Istio's gateways, the mesh's own run under those names.

use super::{EGRESS_ACCOUNT, INGRESS_ACCOUNT};
use crate::name::{SYSTEM_NAMESPACE, ServiceName, SpiffeId};

/// The value of the chart that chooses [`GatewayNames::Istio`].
pub const ISTIO_NAMES_VALUE: &str = "meshConfig.istioGatewayNames";
/// Both gateways, by their label `istio`. Under the mesh's names, that is their service account too.
pub const OWN_GATEWAYS: [&str; 2] = [INGRESS_ACCOUNT, EGRESS_ACCOUNT];

/// The names under which both gateways run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GatewayNames {
    /// In `isthmus-system`, as `ingressgateway` and `egressgateway`.
    #[default]
    Isthmus,
    /// In `istio-system`, with the service accounts of `istioctl install`.
    Istio,
}

impl GatewayNames {
    /// Returns the names for a setting of [`ISTIO_NAMES_VALUE`].
    #[must_use]
    pub fn new(has_istio_names: bool) -> Self {
        if has_istio_names { Self::Istio } else { Self::Isthmus }
    }

    /// Returns the names that are not in use.
    #[must_use]
    pub fn other(self) -> Self {
        Self::new(self == Self::Isthmus)
    }

    /// Returns the namespace of the gateways.
    #[must_use]
    pub const fn namespace(self) -> &'static str {
        match self {
            Self::Isthmus => SYSTEM_NAMESPACE,
            Self::Istio => "istio-system",
        }
    }

    /// Returns the service account of one of [`OWN_GATEWAYS`].
    #[must_use]
    pub fn service_account(self, gateway: &str) -> &'static str {
        match (self, gateway == EGRESS_ACCOUNT) {
            (Self::Isthmus, false) => INGRESS_ACCOUNT,
            (Self::Isthmus, true) => EGRESS_ACCOUNT,
            (Self::Istio, false) => "istio-ingressgateway-service-account",
            (Self::Istio, true) => "istio-egressgateway-service-account",
        }
    }

    /// Returns the one of [`OWN_GATEWAYS`] whose Service has this name.
    #[must_use]
    pub fn gateway_of(self, service: &ServiceName) -> Option<&'static str> {
        let name = service.name().strip_prefix("istio-").filter(|_| service.namespace() == self.namespace())?;
        OWN_GATEWAYS.into_iter().find(|gateway| *gateway == name)
    }

    /// Returns true for the identity of the ingress. The ingress in `isthmus-system` always counts, because its pods
    /// still drain after a change to Istio's names, and nothing else runs under its identity.
    #[must_use]
    pub fn is_ingress(self, identity: &SpiffeId) -> bool {
        identity.is_system(INGRESS_ACCOUNT)
            || identity.namespace() == self.namespace()
                && identity.service_account() == self.service_account(INGRESS_ACCOUNT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn istios_identity_is_the_ingress_only_under_istios_names() {
        for (path, expected) in [
            ("isthmus-system/sa/ingressgateway", [true, true]),
            ("istio-system/sa/istio-ingressgateway-service-account", [false, true]),
            ("istio-system/sa/istio-egressgateway-service-account", [false, false]),
            ("istio-system/sa/ingressgateway", [false, false]),
            ("shop/sa/istio-ingressgateway-service-account", [false, false]),
        ] {
            let identity: SpiffeId = format!("spiffe://east.mesh.local/ns/{path}").parse().unwrap();
            let found = [GatewayNames::Isthmus, GatewayNames::Istio].map(|names| names.is_ingress(&identity));
            assert_eq!(found, expected, "{path}");
        }
    }
}
