//! A service with its routes and traffic policy, as clients use it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use serde::{Deserialize, Serialize};

use super::{HttpRoute, StreamRoute, Subset, TrafficPolicy, is_default};
use crate::{
    name::ServiceName,
    statement::{Consumers, Port, Protocol},
};

/// The most ports or label values in a message.
const MAX_LISTED: usize = 10;

/// A service, as clients in the local cluster can call it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    /// Its name.
    pub name: ServiceName,
    /// If true, requests to its `svc.cluster.local` name may go to other clusters too (`isthmus.dev/global`).
    pub global: bool,
    /// True if the service is exported or imported. Only then does its `svc.clusterset.local` name exist.
    pub clusterset: bool,
    /// The index from which [`crate::service_address`] makes its loopback address, 16 or higher. `None` if none was free.
    pub address_index: Option<u16>,
    /// Its ClusterSet IP, if it is exported or imported ([`crate::clusterset_ip`]).
    #[serde(default)]
    #[serde(rename = "set_address")]
    pub clusterset_ip: Option<Ipv4Addr>,
    /// Its `clusterIPs`. Empty for headless services and for services that exist only in other clusters.
    #[serde(default)]
    #[serde(rename = "addresses")]
    pub cluster_ips: Vec<IpAddr>,
    /// Its ports.
    pub ports: Vec<Port>,
    /// The clusters that may use it, if it is exported. The gateway refuses all others.
    pub exported: Option<Consumers>,
    /// Its routes; the first match wins. Without routes, requests go to the service itself. Callers with a
    /// [`CallerRouting`] use the routes, subsets and policy in that instead.
    pub routes: Vec<HttpRoute>,
    /// Its routes for connections. In the feed they are part of a [`CallerRouting`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub stream_routes: Vec<StreamRoute>,
    /// The ports that only some callers have. In the feed they are part of a [`CallerRouting`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub added_ports: Vec<AddedPort>,
    /// Those of its `ports` that are declared as gRPC-Web. In the feed they are part of a [`CallerRouting`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub grpc_web_ports: Vec<u16>,
    /// Subsets by name (DestinationRule).
    pub subsets: BTreeMap<String, Subset>,
    /// Timeouts and outlier detection of its endpoints.
    pub policy: TrafficPolicy,
}

/// A port that a ServiceEntry or a route adds to the name of a Service. It has routes and a traffic policy of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AddedPort {
    /// What clients connect to.
    pub port: Port,
    /// The port of the Service at whose endpoints its requests arrive.
    pub target: u16,
    /// True if it is declared as gRPC-Web.
    #[serde(default, skip_serializing_if = "is_default")]
    pub grpc_web: bool,
}

/// The routes, subsets and traffic policy of a service for callers in one namespace that has a VirtualService or
/// DestinationRule of its own for it. They take the place of those in [`Service`]. It is a resource of its own, because
/// sidecars of older releases refuse a [`Service`] with a field that they do not know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CallerRouting {
    /// The namespace of the callers, or [`ALL_CALLERS`].
    pub namespace: String,
    /// The service.
    pub service: ServiceName,
    /// As in [`Service`].
    pub routes: Vec<HttpRoute>,
    /// As in [`Service`].
    pub subsets: BTreeMap<String, Subset>,
    /// As in [`Service`].
    pub policy: TrafficPolicy,
    /// The routing with all its fields. The three above, like those of a [`Service`] in the feed, have only the basic
    /// form ([`Routing::reduced`]).
    #[serde(default, skip_serializing_if = "is_default")]
    pub complete: Option<Box<Routing>>,
    /// The namespaces whose proxies know the service; `None`: all. Only the resource for [`ALL_CALLERS`] has it. Older
    /// sidecars skip the field, and go on knowing the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub export_to: Option<BTreeSet<String>>,
}

/// In place of a namespace: the callers that have no [`CallerRouting`] of their own.
pub const ALL_CALLERS: &str = "*";

/// The fields of a [`Service`] that depend on the caller.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Routing {
    /// Routes for requests.
    pub routes: Vec<HttpRoute>,
    /// Routes for connections.
    pub stream_routes: Vec<StreamRoute>,
    /// Ports that the Service lacks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added_ports: Vec<AddedPort>,
    /// The ports that are declared as gRPC-Web. They are the same for all callers, but older sidecars refuse a [`Port`]
    /// with a field or a protocol that they do not know.
    #[serde(default, skip_serializing_if = "is_default")]
    pub grpc_web_ports: Vec<u16>,
    /// Subsets by name.
    pub subsets: BTreeMap<String, Subset>,
    /// The traffic policy.
    pub policy: TrafficPolicy,
}

impl Routing {
    /// Returns the basic form, which the resource of the service has.
    #[must_use]
    pub fn reduced(&self) -> Self {
        Self {
            routes: self.routes.iter().filter_map(HttpRoute::reduced).collect(),
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: self.subsets.iter().map(|(name, subset)| (name.clone(), subset.reduced())).collect(),
            policy: self.policy.reduced(),
        }
    }
}

impl CallerRouting {
    /// Returns the resource for a routing.
    #[must_use]
    pub fn new(namespace: &str, service: ServiceName, routing: Routing) -> Self {
        let reduced = routing.reduced();
        let complete = (routing != reduced).then(|| Box::new(routing));
        let Routing { routes, subsets, policy, .. } = reduced;
        Self { namespace: namespace.to_owned(), service, routes, subsets, policy, complete, export_to: None }
    }

    /// Returns true if it says that proxies in a namespace do not know the service.
    #[must_use]
    pub fn hides_from(&self, namespace: &str) -> bool {
        self.export_to.as_ref().is_some_and(|namespaces| !namespaces.contains(namespace))
    }

    /// Returns the routing with all its fields.
    #[must_use]
    pub fn into_routing(self) -> Routing {
        let Self { routes, subsets, policy, complete, .. } = self;
        complete.map_or(Routing { routes, subsets, policy, ..Routing::default() }, |complete| *complete)
    }
}

/// Says why none of the endpoints with these labels is in a subset. `None` if one is, or if there are no endpoints.
pub fn missing_labels<'a>(
    subset: &BTreeMap<String, String>,
    endpoints: impl Iterator<Item = &'a BTreeMap<String, String>> + Clone,
) -> Option<String> {
    endpoints.clone().next()?;
    // Labels of the topology follow from where an endpoint is.
    let written = subset.iter().filter(|(key, _)| !key.starts_with("topology."));
    if endpoints.clone().any(|labels| written.clone().all(|(key, value)| labels.get(key) == Some(value))) {
        return None;
    }
    let wanted: Vec<_> = subset.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let values = endpoints.map(|labels| subset.keys().filter_map(|key| labels.get(key).cloned()).collect::<Vec<_>>());
    let values: BTreeSet<_> = values.filter(|values| !values.is_empty()).map(|values| values.join(",")).collect();
    let found = match values.into_iter().take(MAX_LISTED).collect::<Vec<_>>().as_slice() {
        [] => "none has such a label".to_owned(),
        [one] => format!("there is {one}"),
        several => format!("there are {}", several.join(", ")),
    };
    Some(format!("no endpoint has {}; {found}", wanted.join(",")))
}

impl Service {
    /// Says that the service lacks a port, and which ones it has. `None` if it has the port.
    #[must_use]
    pub fn missing_port(&self, port: u16) -> Option<String> {
        port_protocol(self, port).is_none().then(|| {
            let describe = |has: &Port| match has.name.as_str() {
                "" => has.port.to_string(),
                name => format!("{} ({name})", has.port),
            };
            let ports = self.all_ports().take(MAX_LISTED).map(describe).collect::<Vec<_>>().join(", ");
            let name = &self.name;
            let subject = if name.is_kubernetes() {
                format!("Service {name}")
            } else {
                format!("{}.{}", name.name(), name.namespace())
            };
            format!("{subject} has no port {port}; it has {}", if ports.is_empty() { "none" } else { &ports })
        })
    }

    /// Returns its own ports, and then the added ones.
    pub fn all_ports(&self) -> impl Iterator<Item = &Port> {
        self.ports.iter().chain(self.added_ports.iter().map(|added| &added.port))
    }

    /// Returns the port that an added port leads to. `None`: it is not an added one.
    #[must_use]
    pub fn target_of_added(&self, port: u16) -> Option<u16> {
        self.added_ports.iter().find(|added| added.port.port == port).map(|added| added.target)
    }

    /// Returns true if calls in gRPC-Web to this port are translated to gRPC.
    #[inline]
    #[must_use]
    pub fn translates_grpc_web(&self, port: u16) -> bool {
        self.grpc_web_ports.contains(&port)
            || self.added_ports.iter().any(|added| added.grpc_web && added.port.port == port)
    }

    /// Returns the service with another routing.
    #[must_use]
    pub fn with_routing(self, routing: Routing) -> Self {
        let Routing { routes, stream_routes, added_ports, grpc_web_ports, subsets, policy } = routing;
        Self { routes, stream_routes, added_ports, grpc_web_ports, subsets, policy, ..self }
    }
}

/// Returns the protocol of a service's port. `None` if the service does not have the port.
#[must_use]
pub fn port_protocol(service: &Service, port: u16) -> Option<Protocol> {
    service.all_ports().find(|candidate| candidate.port == port).map(|service_port| service_port.protocol)
}
