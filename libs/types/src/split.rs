//! How a cluster divides the requests for an exported service while a rollout manages its route.
//!
//! The cluster that serves publishes its split with the export. A caller first chooses a cluster, and then one of that
//! cluster's parts by weight. These types ignore fields that they do not know, so a later release can add some.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::name::{ServiceName, SpiffeId, TrustDomain};

/// The most different splits among the ports of one service.
pub const MAX_SPLITS: usize = 4;
/// The most parts of a split.
pub const MAX_PARTS: usize = 8;
/// The most zones of a part.
pub const MAX_ZONES: usize = 16;
/// The most labels and the most identities of the endpoints of a part in one zone.
pub const MAX_ATTRIBUTES: usize = 32;

/// The destinations of the default route of some ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// The ports of the exported service that it applies to.
    pub ports: BTreeSet<u16>,
    /// The destinations.
    pub parts: Vec<Part>,
}

/// A destination of a split, such as the stable pods or the canary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The exported service itself, or another Service of its namespace.
    pub service: ServiceName,
    /// The port of that service. `None`: the port that the client called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The labels of a subset. Empty: all endpoints of the service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The weight, relative to the sum of the split's weights.
    pub weight: u32,
    /// Its usable endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<PartZone>,
}

/// The usable endpoints of a part in one zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartZone {
    /// The zone.
    pub zone: String,
    /// The labels that all of them have.
    pub labels: BTreeMap<String, String>,
    /// The identities that clients accept.
    pub identities: BTreeSet<SpiffeId>,
    /// Their number.
    pub usable: u32,
}

/// Returns the splits that another cluster has published for a service, without what that cluster must not say: more than
/// the limits, a part in another namespace, or an identity of another trust domain.
#[must_use]
pub fn accept(published: &[Split], service: &ServiceName, domain: &TrustDomain) -> Vec<Split> {
    let accept_zone = |zone: &PartZone| {
        let identities = zone.identities.iter().filter(|identity| identity.trust_domain() == domain);
        PartZone {
            zone: zone.zone.clone(),
            labels: zone.labels.clone().into_iter().take(MAX_ATTRIBUTES).collect(),
            identities: identities.take(MAX_ATTRIBUTES).cloned().collect(),
            usable: zone.usable,
        }
    };
    let accept_part = |part: &Part| Part {
        service: part.service.clone(),
        port: part.port,
        labels: part.labels.clone(),
        weight: part.weight,
        zones: part.zones.iter().take(MAX_ZONES).map(accept_zone).collect(),
    };
    let is_allowed = |part: &&Part| {
        part.service.is_kubernetes()
            && part.service.namespace() == service.namespace()
            && part.labels.len() <= MAX_ATTRIBUTES
    };
    let accept_split = |split: &Split| Split {
        ports: split.ports.clone(),
        parts: split.parts.iter().filter(is_allowed).take(MAX_PARTS).map(accept_part).collect(),
    };
    published.iter().take(MAX_SPLITS).map(accept_split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_names_only_parts_of_the_namespace_and_identities_of_its_own() {
        let identities = ["west", "east"].map(|cluster| format!("spiffe://{cluster}.mesh.test/ns/shop/sa/cart"));
        let identities = identities.iter().map(|identity| identity.parse().unwrap()).collect();
        let zone = PartZone { zone: "a".into(), labels: BTreeMap::new(), identities, usable: 1 };
        let part = |service: &str| Part {
            service: service.parse().unwrap(),
            port: None,
            labels: BTreeMap::new(),
            weight: 1,
            zones: vec![zone.clone()],
        };
        let split = Split { ports: [80].into(), parts: vec![part("bank/vault"), part("shop/cart-canary")] };
        let published = vec![split; MAX_SPLITS + 1];
        let accepted = accept(&published, &"shop/cart".parse().unwrap(), &"west.mesh.test".parse().unwrap());
        assert_eq!(accepted.len(), MAX_SPLITS);
        let [only] = accepted[0].parts.as_slice() else { panic!("{accepted:?}") };
        assert_eq!(only.service.name(), "cart-canary");
        let identities: Vec<_> = only.zones[0].identities.iter().map(ToString::to_string).collect();
        assert_eq!(identities, ["spiffe://west.mesh.test/ns/shop/sa/cart"]);
    }
}
