//! What takes the place of a resource that cannot be read and has no earlier version. Without it, a proxy would serve as if
//! nothing restricted the requests.
//!
//! These kinds have no stand-in:
//! - Endpoints, pods, workloads, imports, clusters, roots, Gateways, credentials and the resources of the cluster proxy and of
//!   Istio make something reachable or trusted. A call to an unknown pod is in plaintext, and its own policies decide.
//! - Routes of ingresses, splits, spill rules, drains and nodes only choose among what is allowed.
//! - Telemetry and the heartbeat decide nothing about requests.
//! - Connection rules close what is open already. The failover decision restricts new connections.
//! - The further kinds choose among what is allowed, or limit the load on an application.
//! - A transit exclusion has only names and skips unknown fields, so every release reads it.

mod outline;

use std::collections::BTreeMap;

use isthmus_mesh::{
    failover_policy::WhenNothingHealthy,
    model::{
        CallerRouting, ClientTls, ClientTlsMode, EgressListener, Failover, Fences, Resource, Routing, SidecarScope,
        Sidecars, TrafficPolicy,
        filter::{Action, Direction, Filter, Filters, Level},
        ingress::Settings,
        security::Security,
    },
};

/// Returns a resource with this key that denies all that `json` could restrict. `None` for the other kinds, and if neither
/// the key nor `json` says what that is.
pub(super) fn denial(key: &str, json: &[u8]) -> Option<Resource> {
    if key == Fences::KEY {
        return outline::closed_fences(json).map(Resource::Fences);
    }
    if key == Settings::KEY {
        return Some(Resource::IngressSettings(outline::ingress_settings(json)));
    }
    let (kind, scope) = key.split_once('/')?;
    let namespace = (scope != "*").then(|| scope.to_owned());
    let origin = format!("the unreadable resource {key}");
    match kind {
        "filters" => Some(Resource::Filters(Filters::new(namespace, vec![denying_filter(origin)]))),
        "sidecar" => Some(Resource::Sidecars(Sidecars { namespace, scopes: vec![empty_scope(origin)] })),
        // Without a decision the local cluster serves, which a constraint may rule out.
        "failover" => Some(Resource::Failover(Failover {
            service: scope.parse().ok()?,
            tiers: vec![],
            when_nothing_healthy: Some(WhenNothingHealthy::Fail),
        })),
        // Only this resource has the TLS settings of a DestinationRule.
        "caller-routing" => {
            let (callers, service) = scope.split_once('/')?;
            let routing = Routing { policy: trusting_nobody(), ..Routing::default() };
            Some(Resource::CallerRouting(CallerRouting::new(callers, service.parse().ok()?, routing)))
        }
        // Calls to an unknown destination pass through, without its TLS settings, constraints and policies.
        "service" => outline::unexported_service(scope.parse().ok()?, json).map(Resource::Service),
        "external" => {
            outline::unreachable_host(scope.parse().ok()?, json).map(|host| Resource::ExternalService(host.into()))
        }
        _ => Security::unreadable(key).map(|security| Resource::Security(security.into())),
    }
}

/// Returns true if the key names a service, and not a namespace or the mesh.
pub(super) fn is_of_service(key: &str) -> bool {
    key.matches('/').count() > 1
}

/// Returns a policy without root certificates, under which every connection fails.
fn trusting_nobody() -> TrafficPolicy {
    let tls = ClientTls { mode: ClientTlsMode::Simple, ca_pem: Some(String::new()), ..ClientTls::default() };
    TrafficPolicy { tls: Some(Box::new(tls)), ..TrafficPolicy::default() }
}

fn denying_filter(origin: String) -> Filter {
    Filter {
        origin,
        labels: BTreeMap::new(),
        directions: vec![Direction::Inbound, Direction::Outbound, Direction::Ingress],
        level: Level::Route,
        conditions: vec![],
        action: Action::deny_for_invalid_guard(),
        is_fallback: false,
    }
}

fn empty_scope(origin: String) -> SidecarScope {
    // A scope without any listener would know all services.
    SidecarScope { origin, egress: vec![EgressListener::default()], registry_only: true, ..SidecarScope::default() }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::{
        model::ingress::{Normalization, ProxyProtocol},
        single_active::{Access, Gate},
    };

    use super::*;
    use crate::feed::Body;

    #[test]
    fn a_denial_has_the_key_that_it_stands_for_and_can_be_stored() {
        for key in [
            "security/shop",
            "security/*",
            "filters/shop",
            "filters/*",
            "sidecar/shop",
            "sidecar/*",
            "failover/shop/db",
            "caller-routing/*/shop/db",
        ] {
            let body = Body::encode(&denial(key, b"").unwrap()).unwrap();
            assert_eq!(body.key(), key);
            assert_eq!(body.resource(), denial(key, b""));
        }
        assert_eq!(denial("telemetry/shop", b""), None);
        assert!(!empty_scope(String::new()).imports("shop", &["cart.shop.svc.cluster.local"], Some(80)));
    }

    #[test]
    fn an_unreadable_decision_allows_no_cluster_and_an_unreadable_routing_no_server() {
        let Some(Resource::Failover(failover)) = denial("failover/shop/db", b"") else { panic!() };
        assert!(failover.tiers.is_empty());
        let Some(Resource::CallerRouting(routing)) = denial("caller-routing/web/shop/db", b"") else { panic!() };
        let tls = routing.into_routing().policy.tls.unwrap();
        assert_eq!((tls.mode, tls.ca_pem.as_deref()), (ClientTlsMode::Simple, Some("")));
    }

    #[test]
    fn an_unreadable_service_keeps_its_address_and_is_not_exported() {
        let json =
            br#"{"addresses": ["192.0.2.1"], "ports": [{"port": 80, "protocol": "newer"}], "exported": "newer"}"#;
        let Some(Resource::Service(service)) = denial("service/shop/db", json) else { panic!() };
        assert_eq!((service.cluster_ips.len(), service.ports[0].port), (1, 80));
        assert!(service.exported.is_none());
    }

    #[test]
    fn an_unreadable_host_stays_known_and_has_no_endpoints() {
        let json =
            br#"{"definitions": [{"host": "example.com", "ports": [{"port": 80}], "endpoints": [1], "policies": 1}]}"#;
        let Some(Resource::ExternalService(external)) = denial("external/com/example", json) else { panic!() };
        let seen = external.seen_from("shop", |_| true).unwrap();
        assert_eq!((seen.host.as_str(), seen.ports[0].port, seen.endpoints.len()), ("example.com", 80, 0));
    }

    #[test]
    fn unreadable_settings_of_ingresses_still_find_the_address_of_a_client() {
        let mut settings = Settings { istio_gateway_names: true, ..Settings::default() };
        settings.topology.num_trusted_proxies = 2;
        settings.topology.proxy_protocol = Some(ProxyProtocol {});
        let mut json = serde_json::to_value(Resource::IngressSettings(settings)).unwrap();
        json["topology"]["proxyProtocol"]["newer"] = true.into();
        json["normalization"] = "NEWER".into();
        settings.normalization = Normalization::DecodeAndMergeSlashes;
        assert_eq!(denial(Settings::KEY, json.to_string().as_bytes()), Some(Resource::IngressSettings(settings)));
    }

    #[test]
    fn an_unreadable_fence_closes_its_service() {
        let json = br#"{"services": {"shop/db": {"record": "newer", "servers": ["db-0"], "ports": {"db-0": [5432]}}}}"#;
        let Some(Resource::Fences(fences)) = denial("fences", json) else { panic!() };
        let fence = fences.services.values().next().unwrap();
        let mut gate = Gate::of_new_policy(fence, "db-0");
        gate.follow(fence, &"east".parse().unwrap(), 1);
        assert_eq!(gate.access(), Access::Closed);
        assert!(fence.ports["db-0"].contains(&5432));
    }
}
