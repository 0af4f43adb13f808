//! The policies and filters of each Gateway at the shared ingress. Only the crates of Isthmus use this, and it may change.
//!
//! Without Kubernetes one ingress serves the Gateways of all namespaces. It knows the Gateway whose listener has taken a
//! request or a connection, and applies what the proxies of that Gateway would apply. A Gateway of the Gateway API is
//! identified by its key in the feed.
//!
//! An ingress before 0.6.0 does not know the Gateway. Each guard therefore has a second form, which only such an ingress
//! applies.

use std::collections::BTreeSet;

use super::{Applied, Labels, Security, Target};
use crate::{
    model::{
        StringMatch,
        filter::{Condition, Property},
        ingress::{Api, INGRESS_ACCOUNT, Ingress},
    },
    name::SYSTEM_NAMESPACE,
};

/// The label with the name of a Gateway, which its proxies have.
pub const GATEWAY_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// The label that an ingress counts among its own if it knows the Gateway of each call.
const KNOWS_GATEWAYS: &str = "isthmus.dev/knows-gateways";

/// Returns the target for all calls at the shared ingress.
#[must_use]
pub fn whole_ingress() -> Target {
    let labels = [("istio".into(), INGRESS_ACCOUNT.into())].into();
    Target { namespace: Some(SYSTEM_NAMESPACE.into()), labels, ..Target::default() }
}

/// Returns the target for all calls at a shared ingress before 0.6.0.
#[must_use]
pub fn older_ingress() -> Target {
    Target { without_labels: [KNOWS_GATEWAYS.into()].into(), ..whole_ingress() }
}

/// Returns the target for the calls that the shared ingress serves as the proxy of one Gateway.
#[must_use]
pub fn gateway_target(namespace: &str, name: &str) -> Target {
    let mut target = Target { namespace: Some(namespace.into()), ..whole_ingress() };
    target.labels.insert(GATEWAY_LABEL.into(), name.into());
    target
}

/// Returns the condition of a filter for the requests of the Gateways with these keys. It never holds at an ingress before
/// 0.6.0, so the form of the filter for such an ingress has its negation.
#[must_use]
pub fn gateway_condition(keys: impl IntoIterator<Item = String>) -> Condition {
    Condition::equals(Property::Gateway, keys)
}

/// Returns true for a result of [`gateway_condition`], and for its negation.
#[must_use]
pub fn is_gateway_condition(condition: &Condition) -> bool {
    let is_key = |value: &StringMatch| matches!(value, StringMatch::Exact(key) if split_key(key).is_some());
    condition.property == Property::Gateway && condition.any_of.iter().all(is_key)
}

/// Returns the namespace and the name in the key of a Gateway of the Gateway API.
#[must_use]
pub fn split_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix("ingress/")?.split_once("/gateway-api/")
}

/// The policies of an ingress.
pub struct IngressPolicies<'a> {
    resources: Vec<&'a Security>,
    namespace: &'a str,
    labels: Labels,
    /// False for any other ingress, such as the egress gateway.
    is_shared: bool,
}

impl<'a> IngressPolicies<'a> {
    /// Takes the same arguments as [`Applied::new`].
    #[must_use]
    pub fn new(resources: impl IntoIterator<Item = &'a Security>, namespace: &'a str, labels: &Labels) -> Self {
        let is_shared = whole_ingress().selects(namespace, labels);
        let mut labels = labels.clone();
        labels.insert(KNOWS_GATEWAYS.into(), String::new());
        Self { resources: resources.into_iter().collect(), namespace, labels, is_shared }
    }

    /// Returns the keys of the Gateways that have policies of their own.
    #[must_use]
    pub fn gateways(&self) -> BTreeSet<String> {
        let key_of = |target: &Target| {
            let namespace = target.namespace.as_deref()?;
            let name = target.labels.get(GATEWAY_LABEL)?;
            (*target == gateway_target(namespace, name)).then(|| Ingress::key_of(Api::GatewayApi, namespace, name))
        };
        let mut keys = BTreeSet::new();
        for security in self.resources.iter().filter(|security| self.is_shared && security.namespace.is_none()) {
            keys.extend(security.authorization.iter().flat_map(|one| &one.targets).filter_map(key_of));
            keys.extend(security.jwt.iter().flat_map(|one| &one.targets).filter_map(key_of));
        }
        keys
    }

    /// Returns the policies of the whole ingress, together with those of the Gateway that has this key.
    #[must_use]
    pub fn at(&self, gateway: Option<&str>) -> Applied<'a> {
        let gateway = gateway.filter(|_| self.is_shared).and_then(split_key);
        let own = gateway.map(|(namespace, name)| gateway_target(namespace, name));
        Applied::with_target(self.resources.iter().copied(), self.namespace, &self.labels, own.as_ref())
    }
}
