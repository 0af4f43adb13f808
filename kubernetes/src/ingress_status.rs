//! Writes the addresses of the mesh's ingress into the status of the Ingresses that it serves. ExternalDNS and Argo CD
//! wait for them.
//!
//! Only the leader writes, and the same addresses once for each object, so that it gets into no loop with Istio while both
//! serve the class `istio`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use isthmus_core::name::SYSTEM_NAMESPACE;
use isthmus_runtime::drain::Drain;
use kube::{Client, api::Patch};
use serde_json::json;
use tokio::sync::watch;

use crate::{
    cache::Cache,
    kind::Kind,
    leader::LeaderStatus,
    reconcile::{Schedule, wait_for_change},
    status::{ObjectStatus, patch_status},
};

/// The addresses, and the Ingresses that are to have them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Updates {
    addresses: Vec<(&'static str, String)>,
    ingresses: Vec<ObjectStatus>,
}

impl Updates {
    /// Reads both from the cache. There are none while the ingress has no load balancer.
    #[must_use]
    pub fn from_cache(cache: &Cache) -> Self {
        let service = cache.service_status(SYSTEM_NAMESPACE, "istio-ingressgateway");
        let addresses = service.map(|service| service.load_balancer.clone()).unwrap_or_default();
        let ingresses = cache.object_statuses().filter(|it| it.kind == Kind::Ingress && !addresses.is_empty());
        let ingresses = ingresses.filter(|it| !cache.is_foreign(&it.key.document_name(it.kind))).cloned().collect();
        Self { addresses, ingresses }
    }

    fn outdated(&self) -> impl Iterator<Item = &ObjectStatus> {
        self.ingresses.iter().filter(|ingress| ingress.load_balancer != self.addresses)
    }
}

/// Writes the latest updates until the drain, while this replica is the leader.
pub async fn run(
    client: Client,
    mut updates: watch::Receiver<Arc<Updates>>,
    mut leader_status: watch::Receiver<LeaderStatus>,
    drain: Drain,
) {
    let (mut addresses, mut written) = (vec![], BTreeSet::new());
    let mut schedule = Schedule::new(Duration::MAX, (Duration::from_millis(500), Duration::from_secs(30)));
    loop {
        let (current, is_leader) = (updates.borrow_and_update().clone(), leader_status.borrow_and_update().is_leader());
        let is_same = std::mem::replace(&mut addresses, current.addresses.clone()) == current.addresses;
        let existing: BTreeSet<_> = current.ingresses.iter().map(|ingress| &ingress.uid).collect();
        written.retain(|uid| is_same && existing.contains(uid));
        let result = if is_leader { drain.unless_draining(write(&client, &current, &mut written)).await } else { None };
        let delay = schedule.delay_after(result.unwrap_or(Ok(())), |reason| {
            tracing::warn!(reason, "the addresses of an Ingress could not be written; retrying");
        });
        if !wait_for_change(delay, &mut updates, &mut leader_status, &drain).await {
            return;
        }
    }
}

/// Goes on after errors, and returns the last one. `written` has the UIDs of the objects that got these addresses.
async fn write(client: &Client, updates: &Updates, written: &mut BTreeSet<String>) -> Result<(), String> {
    let addresses: Vec<_> = updates.addresses.iter().map(|(field, address)| json!({*field: address})).collect();
    let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": addresses}}}));
    let due: Vec<_> = updates.outdated().filter(|ingress| !written.contains(&ingress.uid)).collect();
    let mut result = Ok(());
    for ingress in due {
        match patch_status(client, ingress, &patch).await {
            Ok(()) => drop(written.insert(ingress.uid.clone())),
            Err(error) => result = Err(format!("{}: {error}", ingress.key.document_name(ingress.kind))),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{cache::ObjectEvent, object::WatchedObject};

    fn apply(cache: &mut Cache, kind: Kind, (namespace, name): (&str, &str), mut object: Value) {
        object["metadata"] = json!({"name": name, "namespace": namespace});
        let object = WatchedObject::parse(kind, serde_json::from_value(object).unwrap()).unwrap();
        cache.apply(ObjectEvent::Applied(kind, object.into()));
    }

    #[test]
    fn ingresses_of_other_controllers_get_no_address_and_bring_no_secret() {
        let mut cache = Cache::default();
        for class in ["istio", "public"] {
            let spec = json!({"ingressClassName": class, "tls": [{"secretName": class}]});
            apply(&mut cache, Kind::Ingress, ("shop", class), json!({"spec": spec}));
            apply(&mut cache, Kind::Secret, ("shop", class), json!({}));
        }
        assert!(cache.documents().map(|(name, _)| name).eq(["Secret/shop/istio", "Ingress/shop/istio"]));
        let outdated =
            |cache: &Cache| Vec::from_iter(Updates::from_cache(cache).outdated().map(|it| it.key.name.clone()));
        assert_eq!(outdated(&cache), [""; 0]);
        let status = |address| json!({"loadBalancer": {"ingress": [address]}});
        let service = json!({"spec": {}, "status": status(json!({"ip": "192.0.2.1", "ipMode": "VIP"}))});
        apply(&mut cache, Kind::Service, ("isthmus-system", "istio-ingressgateway"), service);
        assert_eq!(outdated(&cache), ["istio"]);
        let written = json!({"spec": {"ingressClassName": "istio"}, "status": status(json!({"ip": "192.0.2.1"}))});
        apply(&mut cache, Kind::Ingress, ("shop", "istio"), written);
        apply(
            &mut cache,
            Kind::IngressClass,
            ("", "public"),
            json!({"spec": {"controller": "istio.io/ingress-controller"}}),
        );
        assert_eq!(outdated(&cache), ["public"]);
    }
}
