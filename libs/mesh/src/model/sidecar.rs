//! Which services a workload knows, what happens to its connections to anything else, and how its own ports are served
//! (Istio's Sidecar).

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};

use super::{ingress::ServerTls, is_default};
use crate::{name::ServiceName, statement::Protocol};

/// The scopes of the workloads in one namespace, or the default of all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sidecars {
    /// `None`: all namespaces.
    pub namespace: Option<String>,
    /// The first scope that selects a workload applies to it.
    pub scopes: Vec<SidecarScope>,
}

/// What a workload may call. The default is every service and every other destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SidecarScope {
    /// The object that it comes from, such as `Sidecar shop/default`.
    pub origin: String,
    /// The labels of its workloads.
    #[serde(skip_serializing_if = "is_default")]
    pub selector: BTreeMap<String, String>,
    /// The services that they know. Empty: all.
    #[serde(skip_serializing_if = "is_default")]
    pub egress: Vec<EgressListener>,
    /// If true, all other destinations are refused.
    #[serde(skip_serializing_if = "is_default")]
    pub registry_only: bool,
    /// The ports of the workloads that it describes.
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: Vec<InboundListener>,
}

/// A port of a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InboundListener {
    /// The port that clients connect to, and that policies name.
    pub port: u16,
    /// What the application gets.
    pub protocol: Protocol,
    /// True if calls in gRPC-Web are translated to gRPC.
    #[serde(skip_serializing_if = "is_default")]
    pub grpc_web: bool,
    /// Where the application listens. An unspecified address stands for the workload's. `None`: at the same port.
    pub endpoint: Option<SocketAddr>,
    /// The TLS that every client must speak, with or without the mesh's own around it.
    pub tls: ServerTls,
}

impl InboundListener {
    /// Returns the address of the application, for a client that connected to this address of the workload.
    #[must_use]
    pub fn application(&self, called: SocketAddr) -> SocketAddr {
        match self.endpoint {
            Some(endpoint) if endpoint.ip().is_unspecified() => SocketAddr::new(called.ip(), endpoint.port()),
            endpoint => endpoint.unwrap_or(called),
        }
    }
}

/// The services that are known at a port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressListener {
    /// `None`: all ports that no other listener has.
    pub port: Option<u16>,
    /// The services.
    pub hosts: Vec<EgressHost>,
}

/// Services by namespace and host, written `namespace/host`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressHost {
    /// A name, `*` for any, or `.` for that of the workload.
    pub namespace: String,
    /// A host, `*`, or `*.` and a domain.
    pub host: String,
    /// If true, the services are not known although another entry names them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exclude: bool,
}

impl Sidecars {
    /// Returns the key of the resource for a namespace, or for all.
    #[must_use]
    pub fn key(namespace: Option<&str>) -> String {
        format!("sidecar/{}", namespace.unwrap_or("*"))
    }

    /// Returns the scope of a workload. `find` returns the resource with a key.
    #[must_use]
    pub fn scope_of(
        namespace: &str,
        labels: &BTreeMap<String, String>,
        find: impl Fn(&str) -> Option<Self>,
    ) -> SidecarScope {
        let resources = [Some(namespace), None].into_iter().filter_map(|namespace| find(&Self::key(namespace)));
        let selects = |scope: &SidecarScope| scope.selector.iter().all(|(key, value)| labels.get(key) == Some(value));
        let mut scope = resources.flat_map(|resource| resource.scopes).find(selects).unwrap_or_default();
        let hosts = scope.egress.iter_mut().flat_map(|listener| &mut listener.hosts);
        hosts.filter(|host| host.namespace == ".").for_each(|host| namespace.clone_into(&mut host.namespace));
        scope
    }
}

impl SidecarScope {
    /// Returns true if the workload knows a service of this namespace at the port, or at any port. `names` has the full
    /// host names of the service.
    #[must_use]
    pub fn imports(&self, namespace: &str, names: &[&str], port: Option<u16>) -> bool {
        let own_port = port.filter(|_| self.egress.iter().any(|listener| listener.port == port));
        let mut listeners = self.egress.iter().filter(|listener| port.is_none() || listener.port == own_port);
        self.egress.is_empty() || listeners.any(|listener| listener.imports(namespace, names))
    }

    /// Returns true if the workload knows a Kubernetes Service, under any of its names, at the port or at any port.
    #[must_use]
    pub fn imports_service(&self, service: &ServiceName, port: Option<u16>) -> bool {
        let hosts = service.hosts();
        let names: Vec<_> = hosts.iter().map(String::as_str).collect();
        self.imports(service.namespace(), &names, port)
    }
}

impl EgressListener {
    fn imports(&self, namespace: &str, names: &[&str]) -> bool {
        let in_namespace = self.hosts.iter().filter(|entry| entry.namespace == "*" || entry.namespace == namespace);
        let mut matching = in_namespace.filter(|entry| names.iter().any(|name| entry.covers(name))).peekable();
        matching.peek().is_some() && matching.all(|entry| !entry.exclude)
    }
}

impl EgressHost {
    fn covers(&self, name: &str) -> bool {
        self.host.strip_prefix('*').map_or(self.host == name, |suffix| name.ends_with(suffix))
    }
}
