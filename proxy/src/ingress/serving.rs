//! `GET /healthz/serving`, which tells an outside load balancer whether to send requests to this cluster.
//!
//! It is not the readiness. The ingress of a drained cluster still passes its requests on to other clusters, so
//! Kubernetes must keep it in its Service for the clients that have not moved yet.

use axum::{Json, Router, extract::Query, routing::get};
use http::StatusCode;
use isthmus_mesh::{
    model::ClusterHealth,
    name::{HostScope, ServiceName},
    request::priority::PriorityList,
};
use isthmus_runtime::readiness::Readiness;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{snapshot::Snapshot, tasks::control_client::ConfigDump};

/// A misspelled parameter is refused, because the check would otherwise pass without looking at the service.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Check {
    service: Option<String>,
}

/// Returns the route for the status port.
pub(crate) fn routes(current: ConfigDump, readiness: Readiness) -> Router {
    let check = move |Query(check): Query<Check>| {
        let snapshot = current.load_full().filter(|_| readiness.is_ready());
        let (status, body) = answer(snapshot.as_deref(), check.service.as_deref());
        std::future::ready((status, Json(body)))
    };
    Router::new().route("/healthz/serving", get(check))
}

/// Returns the status and the body. `snapshot` is `None` while the ingress is not ready.
fn answer(snapshot: Option<&Snapshot>, service: Option<&str>) -> (StatusCode, Value) {
    let service = match service.map(parse_service) {
        None => None,
        Some(Some(service)) => Some(service),
        Some(None) => {
            let error = "`service` is not a service; write it as reviews.bookinfo or bookinfo/reviews";
            return (StatusCode::BAD_REQUEST, json!({ "error": error }));
        }
    };
    match obstacle(snapshot, service) {
        None => (StatusCode::OK, json!({ "serving": true })),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, json!({ "serving": false, "reason": reason })),
    }
}

/// Reads `namespace/name`, `name.namespace` or a full host name. Only `svc.cluster.local` limits the scope.
fn parse_service(text: &str) -> Option<(ServiceName, HostScope)> {
    if text.contains('/') {
        return Some((text.parse().ok()?, HostScope::ClusterSet));
    }
    let (labels, scope) = match text.split_once(".svc.") {
        None => (text, HostScope::ClusterSet),
        Some((labels, "clusterset.local")) => (labels, HostScope::ClusterSet),
        Some((labels, _)) => (labels, HostScope::Cluster),
    };
    let (name, namespace) = labels.split_once('.')?;
    Some((ServiceName::new(namespace, name).ok()?, scope))
}

/// Returns why requests should go elsewhere. The port may be public, so no reason names an author or another cluster.
fn obstacle(snapshot: Option<&Snapshot>, service: Option<(ServiceName, HostScope)>) -> Option<String> {
    let Some(snapshot) = snapshot else { return Some("the ingress is not ready".into()) };
    let drained = snapshot.drained();
    if let Some(operation) = drained.cluster {
        return Some(format!("the cluster is drained by the operation {operation}"));
    }
    let (name, scope) = service?;
    if let Some(operation) = drained.services.get(&name) {
        return Some(format!("{name} is evacuated by the operation {operation}"));
    }
    let is_served = snapshot.service(&name).is_some_and(|state| {
        // Only an exported or imported service has a name in the clusterset.
        let scope = if state.service.clusterset { state.effective_scope(scope) } else { HostScope::Cluster };
        state.priorities(None).is_some_and(|all| has_destination(&all.for_scope(scope).list))
    });
    (!is_served).then(|| format!("{name} is unknown, or has no endpoint that the ingress can reach"))
}

/// Returns true if a request would find an endpoint. A cluster that is down keeps its last known endpoints.
fn has_destination(list: &PriorityList) -> bool {
    let Some(first) = list.choose(0) else { return false };
    let mut order =
        std::iter::once(first).chain(list.fallbacks(first)).filter_map(|index| list.priorities().get(index));
    order.any(|priority| !matches!(priority.health, ClusterHealth::Down | ClusterHealth::PathDown))
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::Resource;

    use super::*;
    use crate::snapshot::{
        Builder,
        tests::{common, upsert},
    };

    /// Returns the statuses of an ingress that calls `shop/cart` in west: without a service, and with that one.
    fn statuses(health_of_west: &str, drained: Value) -> [u16; 2] {
        let group = json!({"zone": "a", "labels": {}, "identities": [], "usable": 1, "total": 1, "weight": 1});
        let tier = json!({"name": "nearest", "share": 1.0, "members": [{"cluster": "west", "weight": 1.0}]});
        let resources = [
            json!({
                "kind": "cluster", "name": "west", "region": "", "trust_domain": "west.mesh.test", "gateways": {},
                "share": 1.0, "standing": health_of_west, "rtt_us": 1,
            }),
            json!({
                "kind": "service", "name": "shop/cart", "global": false, "clusterset": true, "ports": [], "routes": [],
                "subsets": {}, "policy": isthmus_mesh::model::TrafficPolicy::default(),
            }),
            json!({"kind": "endpoints", "service": "shop/cart", "local": [], "remote": {"west": [group]}}),
            json!({"kind": "failover", "service": "shop/cart", "tiers": [tier]}),
        ];
        let resources = resources.into_iter().map(|resource| serde_json::from_value(resource).unwrap());
        let resources = resources.chain([Resource::Drained(serde_json::from_value(drained).unwrap())]);
        let snapshot = Builder::new(common(), 1).apply(resources.map(upsert).collect(), &[], true);
        let status = |service| answer(Some(&snapshot), service).0.as_u16();
        assert_eq!(status(Some("cart.shop")), status(Some("shop/cart")));
        assert_eq!(status(Some("cart.shop.svc.cluster.local")), 503, "it has no local endpoint");
        assert_eq!(status(Some("shop/unknown")), 503);
        assert_eq!(status(Some("cart")), 400);
        [status(None), status(Some("shop/cart"))]
    }

    #[test]
    fn a_drain_fails_all_checks_and_a_service_that_is_evacuated_or_unreachable_fails_its_own() {
        assert_eq!(statuses("alive", json!({})), [200, 200]);
        assert_eq!(statuses("alive", json!({"cluster": "drain-local"})), [503, 503]);
        assert_eq!(statuses("alive", json!({"services": {"shop/cart": "evacuate"}})), [200, 503]);
        assert_eq!(statuses("dead", json!({})), [200, 503]);
        assert_eq!(answer(None, None).0, StatusCode::SERVICE_UNAVAILABLE);
    }
}
