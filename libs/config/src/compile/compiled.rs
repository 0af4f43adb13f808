//! What a compilation produces.

use std::{sync::Arc, time::Duration};

use isthmus_mesh::{
    model::{
        ALL_CALLERS, Resource, Service, caller_routing_key,
        ingress::{Ingress, IngressRoutes},
    },
    name::ServiceName,
    persistent_map::PersistentMap,
    statement::Content,
};

use super::{AddressIndexes, FailoverByService, Finding, Imports, Rollouts, gateway_api};

/// Resources for the feed, by key.
// Those of a service that is only imported are packed (`types::persistent_map::internal`), and so are endpoints that are
// mostly remote. `internal::local_endpoints` reads the local ones without unpacking.
pub type Resources = PersistentMap<Arc<str>, Arc<Resource>>;

/// Statements for the other clusters, by key.
pub type Contents = PersistentMap<String, Arc<Content>>;

/// The output of a compilation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Compiled {
    /// Resources for the feed, by key. The heartbeat is not among them.
    pub resources: Resources,
    /// Statements for the other clusters, by key.
    pub contents: Contents,
    /// The services that have a `svc.clusterset.local` name in this cluster.
    pub imports: Imports,
    /// The services that have a rollout in any cluster.
    pub rollouts: Rollouts,
    /// Errors in the objects.
    pub findings: Vec<Finding>,
    /// The statuses of the objects of the Gateway API.
    pub gateway_statuses: Arc<gateway_api::status::SharedStatuses>,
    /// The address indexes of all services, for the next run.
    pub address_indexes: AddressIndexes,
    /// The tiers of each service, with the policies that apply to it.
    pub failover: FailoverByService,
    /// The time after which the endpoints of a cluster that is down are removed, if the local MeshCluster sets it.
    pub stale_after: Option<Duration>,
}

impl Compiled {
    /// Returns a service as the sidecars in a namespace use it.
    #[must_use]
    pub fn service_for(&self, namespace: &str, name: &ServiceName) -> Option<Service> {
        let resource = |key: String| self.resources.get(key.as_str()).map(AsRef::as_ref);
        let service = match resource(format!("service/{name}")).or_else(|| resource(format!("external/{name}")))? {
            Resource::Service(service) => service.clone(),
            Resource::ExternalService(external) => {
                Service { ports: external.seen_from(namespace, |_| true)?.ports, ..external.service.clone() }
            }
            _ => return None,
        };
        Some(match [namespace, ALL_CALLERS].iter().find_map(|callers| resource(caller_routing_key(callers, name))) {
            Some(Resource::CallerRouting(routing)) => service.with_routing(routing.clone().into_routing()),
            _ => service,
        })
    }
}

/// Returns the Gateways among some resources, each with all its routes.
pub(crate) fn whole_gateways(resources: &Resources) -> Vec<Ingress> {
    let mut gateways = vec![];
    for (key, resource) in resources.with_prefix("ingress/") {
        let Resource::Ingress(gateway) = &**resource else { continue };
        let prefix = IngressRoutes::key_prefix(key);
        let routes = resources.with_prefix(&prefix).filter_map(|(_, resource)| IngressRoutes::of(resource)).collect();
        gateways.push(Ingress::clone(gateway).with_routes(routes));
    }
    gateways
}

/// Sets a resource, unless it is there already.
pub(super) fn put(resources: &mut Resources, resource: Resource) {
    resources.set(resource.key().into(), Some(resource));
}
