//! A caller keeps its identity on every way to an import.

use isthmus_mesh::{
    mcs::PortProtocol,
    model::{
        CapturedPorts, Resource,
        cluster_proxy::{Listener, Listeners},
    },
};
use serde_json::{from_value, json};

use super::*;
use crate::{
    applications::egress::entry,
    support::{Config, PORT, yaml::connect},
};

#[tokio::test]
async fn an_entry_for_an_import_is_called_through_the_mesh() {
    let mut mesh = YamlMesh::start("").await;
    for resolution in ["DNS", "DNS_ROUND_ROBIN"] {
        let spec = format!("resolution: {resolution}, endpoints: [{{address: ratings.bookinfo.svc.clusterset.local}}]");
        for (rules, expected) in [(FROM_CURL, [true, true]), (DENY_WEST, [true, false])] {
            mesh.apply(&[entry("former.test", "HTTP", PORT, &spec), policy(rules)].concat()).await;
            for (way, expected) in WAYS.into_iter().zip(expected) {
                let client = mesh.client(way, Speaks::Http1, "former.test");
                assert_eq!(is_allowed(&client, &client.get("/", &[]).await), expected, "{resolution} {rules}");
            }
        }
    }
}

#[tokio::test]
async fn the_cluster_proxy_refuses_a_pod_of_the_mesh() {
    let mut mesh = YamlMesh::start("").await;
    let listeners = vec![Listener { listen: 16_000, protocol: PortProtocol::Tcp, port: TCP_PORT, pod: None }];
    let listeners =
        Resource::ClusterProxyListeners(Listeners { service: "bookinfo/ratings".parse().unwrap(), listeners });
    let pod = json!({"id": "curl.bookinfo", "address": mesh.callers[0].port(INBOUND),
        "identity": "spiffe://east.mesh.test/ns/bookinfo/sa/curl", "ports": CapturedPorts::AllExcept([].into())});
    for resource in [listeners, Resource::Workload(from_value(pod).unwrap())] {
        mesh.compiled[0].resources.insert(resource.key().into(), resource.into());
    }
    let config = mesh.config_with_account(Way::SameCluster, "proxy-v1", "isthmus-system/cluster-proxy", 10);
    let proxy = Sidecar::start(Config { cluster_proxy: true, ..config });
    assert!(read_until(&mut connect(proxy.port(16_000)).await, "\n").await.is_some());
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(mesh.callers[0].port(0)).unwrap();
    let refused = async { socket.connect(proxy.port(16_000)).await?.read_u8().await }.await;
    assert_eq!(refused.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}
