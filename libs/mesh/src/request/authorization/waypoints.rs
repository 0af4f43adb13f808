//! A call as a workload would get it from one of Istio's waypoints.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::{
    address_doubts::{AddressDoubts, Doubt},
    call::Call,
    trust_domains::TrustDomains,
};
use crate::{model::security::Applied, name::SpiffeId};

/// The waypoints in front of one port. There is at least one.
#[derive(Debug)]
pub(super) struct Waypoints {
    all: Vec<Waypoint>,
    /// The service accounts of the ingresses, by namespace.
    ingresses: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug)]
struct Waypoint {
    /// `None`: its service account has no valid name, so no rule can name it.
    identity: Option<SpiffeId>,
    serves_ingress: bool,
}

impl Waypoints {
    /// Returns `None` if the port has no waypoint.
    pub(super) fn new(stage: &Applied<'_>, port: Option<u16>, domains: &TrustDomains) -> Option<Self> {
        let mut all = vec![];
        for binding in stage.waypoints(port) {
            let domain = domains.cluster.trust_domain(&domains.mesh);
            let identity = SpiffeId::new(domain, binding.account.namespace, binding.account.name).ok();
            all.push(Waypoint { identity, serves_ingress: binding.serves_ingress });
        }
        if all.is_empty() {
            return None;
        }
        let mut ingresses = BTreeMap::<String, BTreeSet<String>>::new();
        for account in stage.ingresses() {
            ingresses.entry(account.namespace.to_owned()).or_default().insert(account.name.to_owned());
        }
        Some(Self { all, ingresses })
    }

    /// Returns the call as it would arrive by way of each waypoint.
    pub(super) fn forwarded<'a>(&'a self, call: &Call<'a>) -> SmallVec<[Call<'a>; 1]> {
        self.all
            .iter()
            .map(|waypoint| if self.passes(call, waypoint) { waypoint.forward(call) } else { *call })
            .collect()
    }

    /// In Istio, clients outside the mesh and ingresses call the workload directly. They must not gain the rights of the
    /// waypoint here.
    fn passes(&self, call: &Call<'_>, waypoint: &Waypoint) -> bool {
        call.peer.is_some_and(|peer| waypoint.serves_ingress || !self.is_ingress(peer))
    }

    fn is_ingress(&self, peer: &SpiffeId) -> bool {
        self.ingresses.get(peer.namespace()).is_some_and(|accounts| accounts.contains(peer.service_account()))
    }
}

impl Waypoint {
    /// The waypoint has no address. That of the caller still counts towards a denial.
    fn forward<'a>(&'a self, call: &Call<'a>) -> Call<'a> {
        let source = match call.source_ip {
            Some(address) if call.doubts.source == Doubt::None => Doubt::Named(address),
            _ => call.doubts.source,
        };
        Call { peer: self.identity.as_ref(), source_ip: None, doubts: AddressDoubts { source, ..call.doubts }, ..*call }
    }
}
