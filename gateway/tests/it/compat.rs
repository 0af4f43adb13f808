//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use std::{io::ErrorKind, time::Duration};

use isthmus_gateway::{
    Config, Error,
    peering::accept::accept_all,
    pipe,
    run::run_with_handover,
    transport::quic::Quic,
    tunnel::{TRANSPORT, TUNNELS_PER_GATEWAY, close_code, quic},
};
use isthmus_runtime::drain::Drain;
use quinn::{ReadError, ReadToEndError};
use serde_json::json;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::support::{Cluster, LIMIT, NO_MEMBER};

#[test]
fn the_constants_of_tunnels_keep_their_values() {
    assert_eq!((TRANSPORT, TUNNELS_PER_GATEWAY), ("quic", 2));
    let codes = [close_code::DRAINED, close_code::UNKNOWN_CLUSTER, close_code::PROTOCOL];
    assert_eq!(codes.map(u64::from), [0, 1, 2]);
}

#[tokio::test]
async fn both_functions_that_start_a_gateway_check_its_settings() {
    let directory = tempfile::tempdir().unwrap();
    let common = json!({
        "mesh": "mesh.test", "cluster": "east", "locality": { "region": "r", "zone": "z" },
        "name": "gateway", "address": "127.0.0.1", "state_dir": directory.path(),
    });
    let config = json!({ "common": common, "control": NO_MEMBER, "member": NO_MEMBER, "workers": 0 });
    let config: Config = serde_json::from_value(config).unwrap();
    let without_handover = isthmus_gateway::run(config.clone(), Drain::new()).await;
    assert!(matches!(without_handover, Err(Error::Setting { name: "workers", .. })));
    let with_handover = run_with_handover(config, Drain::new(), Duration::from_secs(1)).await;
    assert!(matches!(with_handover, Err(Error::Setting { name: "workers", .. })));
}

#[tokio::test]
async fn a_program_accepts_quic_until_the_endpoints_are_closed() {
    let east = Cluster::new("east");
    let gateway = east.gateway("gateway", NO_MEMBER, &[]);
    let accepting = tokio::spawn(accept_all(gateway.context.clone()));
    gateway.context.listener.endpoints.iter().for_each(|endpoint| endpoint.close(close_code::DRAINED, b""));
    timeout(LIMIT, accepting).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_program_reads_the_chain_of_its_peer_and_resets_a_bare_stream() {
    let east = Cluster::new("east");
    let identity = east.identity("gateway", &[]);
    assert!(quic::is_gateway(&identity.spiffe()));
    assert!(!quic::is_gateway(&east.identity("control", &[]).spiffe()));

    let directory = tempfile::tempdir().unwrap();
    let transport = Quic::new(identity.clone(), true, LIMIT);
    let workers = isthmus_gateway::workers::Threads::current().workers.clone();
    let server = transport.listen("127.0.0.1:0".parse().unwrap(), directory.path(), &workers).unwrap();
    let endpoint = transport.client_endpoint(server.address.ip()).unwrap();
    let config = transport.client_config(identity.spiffe(), Default::default()).unwrap();
    let connecting = endpoint.connect_with(config, server.address, "gateway.isthmus.internal").unwrap();
    let accepting = async { server.endpoints[0].accept().await.unwrap().await.unwrap() };
    let (dialled, accepted) = timeout(LIMIT, async { tokio::join!(connecting, accepting) }).await.unwrap();
    let dialled = dialled.unwrap();
    assert_eq!(quic::peer_chain(&dialled), identity.leaf().chain());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (send, receive) = dialled.open_bi().await.unwrap();
    pipe::reset(listener.accept().await.unwrap().0, send, receive);
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    let (_, mut other_end) = timeout(LIMIT, accepted.accept_bi()).await.unwrap().unwrap();
    assert_eq!(other_end.read_to_end(1).await, Err(ReadToEndError::Read(ReadError::Reset(pipe::RESET_CODE))));
}
