//! `internalTrafficPolicy` and `sessionAffinity` of a Service. A sidecar picks the endpoint in place of kube-proxy, so the
//! fields become a part of every traffic policy of the service.

use isthmus_mesh::{
    mcs::ServiceProperties,
    model::{Algorithm, LoadBalancer},
};

use super::rules::Routing;
use crate::{
    compile::{finding::Kind, inputs::located::Located},
    resource::{Body, kubernetes::DEFAULT_AFFINITY_SECONDS},
};

/// Applies the fields of the object that defines a service.
pub(crate) fn apply(routing: &mut Routing, defining: &Located) {
    let Body::Service(spec) = &defining.object.body else { return };
    // The fields are about the cluster IP, so Kubernetes ignores them too where there is none.
    if spec.is_headless() || spec.is_external() {
        return;
    }
    let is_node_local = spec.internal_traffic_policy.as_deref() == Some("Local");
    let has_affinity = spec.affinity_seconds().is_some();
    if spec.affinity_seconds().is_some_and(|seconds| seconds != DEFAULT_AFFINITY_SECONDS) {
        let field = "spec.sessionAffinityConfig.clientIP.timeoutSeconds";
        let reason = "it has no effect on clients with a sidecar, which keep their endpoint until the endpoints change; \
                      remove it unless other clients need it";
        routing.findings.push(defining.finding(Kind::Unsupported, field, reason.into()));
    }
    change_balancers(routing, |balancer| {
        balancer.node_local = is_node_local;
        if has_affinity {
            set_affinity(balancer);
        }
    });
}

/// Applies the affinity of a service that only other clusters have. `internalTrafficPolicy: Local` is left out: no
/// endpoint is on a node of this cluster, so the policy would refuse every call to a service that was exported for them.
pub(crate) fn apply_imported(routing: &mut Routing, imported: &ServiceProperties) {
    if imported.affinity_seconds.is_some() && !imported.headless {
        change_balancers(routing, set_affinity);
    }
}

fn change_balancers(routing: &mut Routing, change: impl Fn(&mut LoadBalancer)) {
    for rules in routing.by_caller.values_mut().chain([&mut routing.general]) {
        rules.policy.change_all(&mut rules.subsets, &mut |policy| change(&mut policy.load_balancer));
    }
}

fn set_affinity(balancer: &mut LoadBalancer) {
    // These two algorithms of a DestinationRule have a more exact idea of a client's endpoint.
    if !matches!(balancer.algorithm, Algorithm::Hash(_) | Algorithm::Passthrough) {
        balancer.set_session_affinity();
    }
}
