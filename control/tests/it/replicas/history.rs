//! A replica with an empty disk gets the dashboard's history from another one.

use std::{fs, net::SocketAddr, path::PathBuf};

use isthmus_control::observe::history::{Service, Source};
use isthmus_dashboard::{api::Range, series::Series};
use isthmus_runtime::{
    grpc, listen,
    readiness::Readiness,
    tls::{self, AllowedPeers, ClientAuth},
    wall_clock::unix_ms,
};
use isthmus_wire::replicas::{
    HistoryRequest, dashboard_history_client::DashboardHistoryClient, dashboard_history_server::DashboardHistoryServer,
};

use super::setup::Cluster;

/// Returns the address of the replica and the directory of its history.
fn serve(cluster: &Cluster, host: u8, port: u16) -> (SocketAddr, PathBuf) {
    let identity = cluster.identity("isthmus-system", "control");
    let listener = listen::tcp(SocketAddr::new(cluster.at(host), port)).unwrap();
    let (address, state_dir) = (listener.local_addr().unwrap(), cluster.folder.path().join(host.to_string()));
    let tls = tls::server_config(&identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
    let service = Service { state_dir: state_dir.clone(), control_identity: identity.spiffe() };
    let routes = tonic::service::Routes::new(DashboardHistoryServer::new(service));
    tokio::spawn(grpc::serve(listener, tls, routes, cluster.drain.clone()));
    (address, state_dir.join("dashboard"))
}

#[tokio::test]
async fn a_new_replica_passes_over_dead_and_empty_ones_and_a_restarted_one_keeps_its_own() {
    let cluster = Cluster::new(51);
    let (address, old) = serve(&cluster, 23, 0);
    serve(&cluster, 22, address.port());
    let segment = Series::new(None, Range::Week, unix_ms()).segments().remove(3);
    let series: Vec<u8> = (0..100_000u64).flat_map(u64::to_le_bytes).collect();
    fs::create_dir_all(&old).unwrap();
    fs::write(old.join(&segment), &series).unwrap();
    for events in ["first", "second"] {
        fs::write(old.join("events.json"), events).unwrap();
        let addresses = (20..=23).map(|host| (host.to_string(), cluster.at(host))).collect();
        let ((_sender, replicas), readiness) = (tokio::sync::watch::channel(Some(addresses)), Readiness::new());
        let (identity, ready) = (cluster.identity("isthmus-system", "control"), readiness.require("history"));
        let source = Source { name: "20".into(), port: address.port(), identity, replicas, ready };
        source.restore(cluster.folder.path()).await;
        let read = |name: &str| fs::read(cluster.folder.path().join("dashboard").join(name)).unwrap();
        assert!(readiness.is_ready() && read(&segment) == series && read("events.json") == b"first");
    }

    let channel = grpc::channel(&cluster.identity("shop", "cart"), address, AllowedPeers::Any);
    let refusal = DashboardHistoryClient::new(channel).read(HistoryRequest {}).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
}
