//! What a zone knows of services and pods, and where it looks them up.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    pin::Pin,
};

use isthmus_mesh::{
    mcs::{PodName, PortProtocol, ServicePort},
    name::{ClusterName, HostScope, ServiceName},
};

/// The wait for records that are on their way from control.
pub type Fetch = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A service under one of its names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// What the name resolves to.
    pub target: Target,
    /// Its ports.
    pub ports: Vec<Port>,
}

/// What the name of a service resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The addresses of the service. There are none if the name exists but has no address here.
    Addresses(Vec<IpAddr>),
    /// The pods of a headless service, in the order of the answer.
    Pods(Vec<PodHost>),
}

impl Default for Target {
    fn default() -> Self {
        Self::Addresses(vec![])
    }
}

/// A pod of a headless service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodHost {
    /// Its name within the service.
    pub name: PodName,
    /// The addresses at which the client reaches it.
    pub addresses: Vec<IpAddr>,
}

/// A port in SRV records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its name. It may be empty.
    pub name: String,
    /// Its protocol.
    pub protocol: PortProtocol,
    /// Its number.
    pub number: u16,
    /// The clusters whose pods have it. `None`: all.
    pub clusters: Option<BTreeSet<ClusterName>>,
}

impl Port {
    /// Returns a TCP port.
    #[must_use]
    pub fn tcp(name: &str, number: u16) -> Self {
        Self { name: name.to_owned(), protocol: PortProtocol::Tcp, number, clusters: None }
    }

    /// Returns a port of an import at the address of the service.
    #[must_use]
    pub fn of_service(port: &ServicePort) -> Self {
        Self { name: port.name.clone(), protocol: port.protocol, number: port.port, clusters: None }
    }

    /// Returns a port of an import at the address of a pod.
    #[must_use]
    pub fn of_pod(port: &ServicePort, clusters: Option<BTreeSet<ClusterName>>) -> Self {
        Self { number: port.pod_port(), clusters, ..Self::of_service(port) }
    }

    pub(super) fn is_of(&self, pod: &PodName) -> bool {
        self.clusters.as_ref().is_none_or(|clusters| clusters.contains(&pod.cluster))
    }
}

/// The result of looking up a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodLookup {
    /// The pod, with the ports of its service.
    Found(PodHost, Vec<Port>),
    /// The service has no such pod.
    Missing,
    /// The service is headless, and its pods have not arrived from control.
    Unknown,
}

/// The services of a zone. They are looked up for each query, so that a zone needs no copy of them.
pub trait Services: Send + Sync + 'static {
    /// Returns a service if it has a name in this scope.
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host>;

    /// Returns true if any service of a namespace has a name in this scope.
    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool;

    /// Looks up a pod of a headless import.
    fn pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        let Some(Host { target: Target::Pods(pods), ports }) = self.host(service, HostScope::ClusterSet) else {
            return PodLookup::Missing;
        };
        pods.into_iter().find(|pod| pod.name == *name).map_or(PodLookup::Missing, |pod| PodLookup::Found(pod, ports))
    }

    /// Looks up a pod with the addresses that lead to it from every workload of the mesh.
    fn virtual_pod(&self, _service: &ServiceName, _name: &PodName) -> PodLookup {
        PodLookup::Missing
    }

    /// Returns the host name for which the zone has given out an address.
    fn host_at(&self, _address: IpAddr) -> Option<String> {
        None
    }

    /// As [`Self::fetch`], for the import to which an address may belong.
    fn fetch_at(&self, _address: IpAddr) -> Option<Fetch> {
        None
    }

    /// Returns the `externalName` of an ExternalName Service, if the zone is to follow it.
    fn external_name(&self, _service: &ServiceName) -> Option<String> {
        None
    }

    /// Begins to fetch what is missing for the names of an import. The future ends when that has arrived, or is not worth
    /// more waiting. `None`: nothing is missing.
    fn fetch(&self, _service: &ServiceName) -> Option<Fetch> {
        None
    }

    /// Returns the nameserver that knows more of an import than this zone does. The zone answers only if it is silent.
    fn nameserver(&self, _service: &ServiceName) -> Option<SocketAddr> {
        None
    }
}

/// A fixed list of host names.
impl<const N: usize> Services for [(String, Host); N] {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        let wanted = Some((service.clone(), scope));
        self.iter().find(|(name, _)| ServiceName::from_host(name) == wanted).map(|(_, host)| host.clone())
    }

    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool {
        let mut names = self.iter().filter_map(|(name, _)| ServiceName::from_host(name));
        names.any(|(service, its_scope)| service.namespace() == namespace && its_scope == scope)
    }
}
