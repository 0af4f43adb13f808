//! Tests that a global service without local endpoints is served by a remote cluster, also by its cluster IP.

#[path = "../../../../proxy/tests/it/support/gateway.rs"]
#[allow(dead_code, reason = "the tests of the proxy use more of it")]
mod gateway;

use std::{collections::BTreeMap, net::SocketAddr, sync::mpsc};

use isthmus_localmesh::wan::namespace::run_in_namespace;
use isthmus_mesh::{
    model::{
        ClusterHealth, Endpoints, Failover, FailoverCluster, FailoverTier, Group, Mesh as MeshResource, RemoteCluster,
        Resource, TrustBundles,
    },
    name::ServiceName,
    statement::{GatewayAddresses, Protocol},
};
use tokio::sync::oneshot;

use crate::capture::{
    mesh::{Mesh, ServicePort, ServiceResources},
    network::{SIDECAR, TestNetwork, assert_requirements, eventually},
};

const GATEWAY: &str = "10.71.0.1:15444";
const REMOTE_POD: &str = "10.71.0.13";
const PORTS: [ServicePort; 2] = [("http", 9080, 9080, Protocol::Http), ("tcp", 2525, 2525, Protocol::Tcp)];

/// A gateway on the node, which connects to the remote pod. It stops when this is dropped.
struct Gateway {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Gateway {
    fn start(network: &TestNetwork) -> Self {
        let node = network.node.name.clone();
        let ((stop, stopped), (ready, is_ready)) = (oneshot::channel(), mpsc::channel());
        let serve = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let sidecar = SocketAddr::new(REMOTE_POD.parse().unwrap(), 15006);
                let remote_endpoints = vec![("west", vec![("far-1", sidecar)])];
                let _gateway = gateway::Gateway::start(GATEWAY.parse().unwrap(), remote_endpoints).await;
                ready.send(()).unwrap();
                let _ = stopped.await;
            });
        };
        let thread = std::thread::spawn(move || run_in_namespace(&node, serve).unwrap());
        is_ready.recv().unwrap();
        Self { stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        drop(self.stop.take());
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}

/// Returns the configuration of a sidecar in `east`, for a service that only `west` offers. If the service is global,
/// its name in `svc.cluster.local` fails over to `west` too.
fn resources_of_east(east: &Mesh, west: &Mesh, global: bool) -> ServiceResources {
    let name = ServiceName::new("bookinfo", "far").unwrap();
    let mut resources = east.service("far", 304, &["10.96.0.5", "fd96::5"], &PORTS, &[]);
    if let Some(Resource::Service(service)) = resources.first_mut() {
        service.global = global;
    }
    let group = Group {
        zone: "a".into(),
        labels: BTreeMap::new(),
        identities: [west.identity("far")].into(),
        usable: 1,
        total: 1,
        weight: 1,
    };
    let cluster = |name: &str| name.parse().unwrap();
    let tier = |name: &str| FailoverTier {
        name: name.into(),
        share: 1.0,
        clusters: vec![FailoverCluster { name: cluster(name), weight: 1.0, proxy_quotas: None }],
    };
    let remote = BTreeMap::from([(cluster("west"), vec![group])]);
    let tiers = vec![tier("east"), tier("west")];
    let gateways = vec![GATEWAY.parse().unwrap()];
    resources.extend([
        Resource::TrustBundles(TrustBundles { roots: [east.roots(), west.roots()].into() }),
        Resource::Mesh(MeshResource {
            domain: "mesh.test".parse().unwrap(),
            cluster: cluster("east"),
            gateways,
            federation_member: None,
        }),
        Resource::Cluster(RemoteCluster {
            name: cluster("west"),
            region: "west".into(),
            trust_domain: west.roots().0,
            gateways: GatewayAddresses::default(),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 1000,
        }),
        Resource::Endpoints(Endpoints { service: name.clone(), local: vec![], remote }),
        Resource::Failover(Failover { service: name, tiers, when_nothing_healthy: None }),
    ]);
    resources
}

#[test]
fn global_service_is_answered_by_a_remote_cluster() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let (curl, local) = (network.pod("curl", "10.71.0.11", "fd71::11"), network.pod("local", "10.71.0.12", "fd71::12"));
    let far = network.pod("far", REMOTE_POD, "fd71::13");
    network.start_application(&far, "far", "9080", &["2525"]);
    network.start_dns(&["far.bookinfo.svc.cluster.local=10.96.0.5"]);
    let (east, west) = (Mesh::for_cluster(&network, "east", 15012), Mesh::for_cluster(&network, "west", 15013));
    let _gateway = Gateway::start(&network);
    let mut resources_of_west = west.service("far", 304, &[], &PORTS, &[("far", REMOTE_POD)]);
    resources_of_west.push(Resource::TrustBundles(TrustBundles { roots: [east.roots(), west.roots()].into() }));
    let mut sidecars = vec![];
    for (mesh, pod, name, address, resources) in [
        (&west, &far, "far", REMOTE_POD, resources_of_west),
        (&east, &curl, "curl", "10.71.0.11", resources_of_east(&east, &west, true)),
        (&east, &local, "local", "10.71.0.12", resources_of_east(&east, &west, false)),
    ] {
        pod.capture(&[]);
        sidecars.push(mesh.start_sidecar(SIDECAR, pod, name, address, &[resources], &[]));
    }
    let check_client = |account: &str, response: Result<String, String>| match response {
        Ok(text) if text.contains(&format!("URI=spiffe://east.mesh.test/ns/bookinfo/sa/{account} at ")) => Ok(()),
        response => Err(format!("{response:?}")),
    };
    let local_name = "http://far.bookinfo.svc.cluster.local:9080/";
    eventually("the remote cluster responds", || check_client("curl", curl.get(local_name)));
    for url in ["http://[fd96::5]:9080/", "http://242.240.1.48:9080/", "http://far.bookinfo.svc.clusterset.local:9080/"]
    {
        check_client("curl", curl.get(url)).unwrap();
    }
    // Repeated, because the sidecar retries requests, but not TCP connections.
    eventually("the remote cluster sends its greeting", || match curl.greeting("10.96.0.5", 2525) {
        Ok(response) if response == "220 far greets 127.0.0.6 250 ping" => Ok(()),
        response => Err(format!("{response:?}")),
    });
    // For the other sidecar the service is not global: only its clusterset name reaches the remote cluster.
    let clusterset_name = "http://far.bookinfo.svc.clusterset.local:9080/";
    eventually("the remote cluster responds", || check_client("local", local.get(clusterset_name)));
    let refusal = local.run((0, 0), &["curl", "-s", "--max-time", "2", local_name]).stdout;
    assert!(refusal.ends_with(b"(UH)\n"), "{}", String::from_utf8_lossy(&refusal));
}
