//! How an ingress ends.

use std::time::Duration;

use isthmus_mesh::ports::HEALTH;

use super::egress::object;
use crate::support::{
    echo::{Client, Speaks},
    eventually,
    http::get,
    ways::Way,
    yaml::{YamlMesh, mesh_config},
};

#[tokio::test]
async fn a_draining_ingress_is_not_ready_and_serves_new_connections() {
    let objects = [
        object("Gateway", "edge", "servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]"),
        object("VirtualService", "edge", "hosts: ['*'], gateways: [edge], http: [{directResponse: {status: 204}}]"),
        mesh_config("defaultConfig: {terminationDrainDuration: 1m}"),
    ];
    let mesh = YamlMesh::start(&objects.concat()).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let is_answered = async |status: &str| {
        let (head, _) = get(ingress.port(HEALTH), "/healthz/ready").await?;
        if head.contains(status) { Ok(()) } else { Err(head) }
    };
    eventually("the ingress is ready", || is_answered(" 200 ")).await;
    ingress.drain.trigger().drain("its pod is deleted");
    eventually("the ingress is not ready", || is_answered(" 503 ")).await;
    // Without a minimal duration, an idle proxy ends after half a second.
    assert!(tokio::time::timeout(Duration::from_millis(700), ingress.drain.closed()).await.is_err());
    let client = Client { to: ingress.port(8080), authority: "www.test".into(), speaks: Speaks::Http1 };
    assert_eq!(client.get("/", &[]).await.status, 204);
}
