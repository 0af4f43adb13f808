//! Two clusters, and a service of the first that clients of both call: one over its own cluster, the other through the
//! gateways. The sidecars follow changes of the service.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use isthmus_localmesh::address_plan::{ClusterAddresses, NetworkMode};
use isthmus_mesh::{
    model::{ConnectionPool, Endpoint, Endpoints, Resource, without_secrets},
    service_address,
    statement::{Port, Protocol},
};
use tokio::net::TcpStream;

use super::{Cluster, PORT, Sidecar, details, endpoint, eventually, gateway::Gateway, group, resources};

/// The ways from a client to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    SameCluster,
    OtherCluster,
}

/// The names of the endpoints, by their workload's index less one.
const NAMES: [&str; 2] = ["details-1", "details-2"];

/// The port of the application for each port of the service.
pub type Targets = BTreeMap<u16, u16>;

pub struct Ways {
    pub east: Cluster,
    west: Cluster,
    gateway: Gateway,
    pub servers: Vec<Sidecar>,
    pub clients: [(Way, Sidecar); 2],
}

/// Returns the address of the applications behind an endpoint of the service. `number` is that of the first cluster.
pub fn application_address(number: u8, endpoint: usize) -> IpAddr {
    ClusterAddresses::new(NetworkMode::Loopback, number).workload(u8::try_from(endpoint + 1).unwrap())
}

impl Ways {
    /// Starts a sidecar for each endpoint that there may be. `serving` are those that the service has at first.
    pub async fn start(number: u8, ports: &[(u16, Protocol)], serving: &[(usize, Targets)]) -> Self {
        let (east, west) = (Cluster::new("east", number), Cluster::new("west", number + 1));
        let endpoints = endpoints(&east, serving);
        let local = |others: &[&Cluster]| with_ports(resources(&east, others, endpoints.clone(), vec![]), ports);
        let count = u32::try_from(serving.len()).unwrap();
        let groups = vec![(&east, group(&east, "details", count))];
        let remote = with_ports(resources(&west, &[&east], vec![], groups), ports);
        let gateway = Gateway::start(west.gateway(), addresses(&endpoints)).await;
        let server = |(name, index)| east.sidecar(name, "details", index, local(&[&west]));
        let servers: Vec<_> = NAMES.into_iter().zip(1..).map(server).collect();
        let clients = [
            (Way::SameCluster, east.sidecar("curl", "curl", 9, local(&[]))),
            (Way::OtherCluster, west.sidecar("curl", "curl", 1, remote)),
        ];
        let ways = Self { east, west, gateway, servers, clients };
        for (_, to) in ports.iter().flat_map(|(port, _)| ways.addresses(*port)) {
            eventually("the clients' sidecars listen", || async {
                TcpStream::connect(to).await.map_err(|error| error.to_string())
            })
            .await;
        }
        eventually("all sidecars follow their control", || async {
            let following = (ways.east.fake_control.streams(), ways.west.fake_control.streams());
            if following == (NAMES.len() + 1, 1) { Ok(()) } else { Err(format!("{following:?}")) }
        })
        .await;
        ways
    }

    /// Returns where each client finds a port of the service.
    pub fn addresses(&self, port: u16) -> [(Way, SocketAddr); 2] {
        self.clients.each_ref().map(|(way, sidecar)| {
            let address = service_address::on_workload(sidecar.address, 16).unwrap();
            (*way, SocketAddr::new(address.into(), port))
        })
    }

    /// Returns the number of connections between the clusters.
    pub fn remote_connections(&self) -> usize {
        self.gateway.streams("first")
    }

    /// Ends the gateway between the clusters, with all its connections.
    pub fn kill_gateway(&self) {
        self.gateway.kill();
    }

    /// Returns the sidecar of the client in the other cluster.
    pub fn remote_client(&self) -> &Sidecar {
        &self.clients[1].1
    }

    /// Sends a resource to all sidecars, and waits until it is in force.
    pub async fn configure(&self, resource: &Resource) {
        [&self.east, &self.west].iter().for_each(|cluster| cluster.fake_control.send_update(resource));
        let expected = without_secrets(serde_json::json!(resource)).to_string();
        for sidecar in self.servers.iter().chain(self.clients.iter().map(|(_, sidecar)| sidecar)) {
            eventually("the sidecar has the resource", || async {
                let dump = super::http::ok(sidecar.port(15000), "/config_dump").await?;
                if dump.contains(&expected) { Ok(()) } else { Err(dump) }
            })
            .await;
        }
    }

    /// Gives the service a `connectionPool` in its own cluster, and waits until the sidecars there have it.
    pub async fn set_local_pool(&self, pool: ConnectionPool) {
        let all = with_ports(resources(&self.east, &[], vec![], vec![]), &[(PORT, Protocol::Http)]);
        let service = all.into_iter().find_map(|resource| match resource {
            Resource::Service(service) => Some(service),
            _ => None,
        });
        let mut service = service.unwrap();
        service.policy.connection_pool = Some(Box::new(pool));
        self.east.fake_control.apply(&[&Resource::Service(service)], vec![]).await;
    }

    /// Gives the service other endpoints, or other ports of its applications, and waits until all sidecars have them.
    pub async fn change(&self, serving: &[(usize, Targets)]) {
        let local = endpoints(&self.east, serving);
        self.gateway.set_endpoints(addresses(&local));
        let count = u32::try_from(serving.len()).unwrap();
        let remote = [(self.east.name.clone(), vec![group(&self.east, "details", count)])].into();
        for (cluster, local, remote) in [(&self.east, local, BTreeMap::new()), (&self.west, vec![], remote)] {
            let endpoints = Resource::Endpoints(Endpoints { service: details(), local, remote });
            cluster.fake_control.apply(&[&endpoints], vec![]).await;
        }
    }
}

fn endpoints(cluster: &Cluster, serving: &[(usize, Targets)]) -> Vec<Endpoint> {
    let endpoint = |(index, targets): &(usize, Targets)| {
        let workload = u8::try_from(*index + 1).unwrap();
        Endpoint { targets: targets.clone(), ..endpoint(cluster, NAMES[*index], "details", workload) }
    };
    serving.iter().map(endpoint).collect()
}

/// Returns the endpoints as the gateway knows them.
fn addresses(endpoints: &[Endpoint]) -> Vec<(&'static str, Vec<(&'static str, SocketAddr)>)> {
    let name = |endpoint: &Endpoint| NAMES.into_iter().find(|name| *name == endpoint.id.as_str()).unwrap();
    vec![("east", endpoints.iter().map(|endpoint| (name(endpoint), endpoint.address)).collect())]
}

fn with_ports(mut resources: Vec<Resource>, ports: &[(u16, Protocol)]) -> Vec<Resource> {
    let port = |(port, protocol): &(u16, Protocol)| Port { name: format!("p{port}"), port: *port, protocol: *protocol };
    for resource in &mut resources {
        if let Resource::Service(service) = resource {
            service.ports = ports.iter().map(port).collect();
        }
    }
    resources
}
