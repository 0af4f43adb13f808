//! The public hosts whose routes lead to each service.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    model::{
        WeightedDestination,
        ingress::{Ingress, ServerRoutes},
    },
    name::ServiceName,
};
use serde::{Deserialize, Serialize};

use crate::compile::{Resources, whole_gateways};

/// A host at a port of a Gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GatewayHost {
    /// It may begin with `*`.
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) is_http: bool,
}

impl GatewayHost {
    pub(super) fn covers(&self, other: &Self) -> bool {
        let has_name = self.name.strip_prefix('*').map_or(self.name == other.name, |end| other.name.ends_with(end));
        has_name && self.port == other.port
    }
}

/// The hosts of each service, each with its Gateway. The Gateways are without their servers.
pub(super) type Published = BTreeMap<ServiceName, Vec<(GatewayHost, Arc<Ingress>)>>;

pub(super) fn index(resources: &Resources) -> Published {
    let mut published = Published::new();
    for mut gateway in whole_gateways(resources) {
        let servers = std::mem::take(&mut gateway.servers);
        let gateway = Arc::new(gateway);
        for server in servers.iter().filter(|server| !server.https_redirect || server.tls != Default::default()) {
            let is_http = matches!(server.routes, ServerRoutes::Http(_));
            let mut add = |names: &[String], destinations: Vec<&WeightedDestination>| {
                let mut services: Vec<_> =
                    destinations.iter().map(|to| to.part_of.as_deref().unwrap_or(&to.service)).collect();
                services.sort();
                services.dedup();
                for service in services {
                    let hosts = names.iter().map(|name| GatewayHost { name: name.clone(), port: server.port, is_http });
                    published
                        .entry(service.clone())
                        .or_default()
                        .extend(hosts.map(|host| (host, Arc::clone(&gateway))));
                }
            };
            match &server.routes {
                ServerRoutes::Stream(routes) => {
                    add(&server.hosts, routes.iter().flat_map(|one| &one.destinations).collect())
                }
                ServerRoutes::Http(hosts) => {
                    for host in hosts {
                        add(&host.hosts, host.routes.iter().flat_map(|one| &one.destinations).collect());
                    }
                }
            }
        }
    }
    published
}
