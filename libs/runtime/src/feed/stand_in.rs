//! What takes the place of a resource that cannot be read and has no earlier version. Without it, a proxy would serve as if
//! nothing restricted the requests of that namespace.

use std::collections::BTreeMap;

use isthmus_mesh::model::{
    EgressListener, Resource, SidecarScope, Sidecars,
    filter::{Action, Direction, Filter, Filters, Level},
    security::Security,
};

/// Returns a resource with this key that denies everything. `None` for the other kinds.
pub(super) fn denial(key: &str) -> Option<Resource> {
    let (kind, scope) = key.split_once('/')?;
    let namespace = (scope != "*").then(|| scope.to_owned());
    let origin = format!("the unreadable resource {key}");
    match kind {
        "filters" => Some(Resource::Filters(Filters::new(namespace, vec![denying_filter(origin)]))),
        "sidecar" => Some(Resource::Sidecars(Sidecars { namespace, scopes: vec![empty_scope(origin)] })),
        _ => Security::unreadable(key).map(|security| Resource::Security(security.into())),
    }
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
    use super::*;
    use crate::feed::Body;

    #[test]
    fn a_denial_has_the_key_that_it_stands_for_and_can_be_stored() {
        for key in ["security/shop", "security/*", "filters/shop", "filters/*", "sidecar/shop", "sidecar/*"] {
            let body = Body::encode(&denial(key).unwrap()).unwrap();
            assert_eq!(body.key(), key);
            assert_eq!(body.resource(), denial(key));
        }
        assert_eq!(denial("telemetry/shop"), None);
        assert!(!empty_scope(String::new()).imports("shop", &["cart.shop.svc.cluster.local"], Some(80)));
    }
}
