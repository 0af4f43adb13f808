//! Malicious HTTP/2 clients with valid certificates use a bounded amount of memory and do not affect others.

use crate::frames;

use std::{net::SocketAddr, time::Duration};

use crate::support::{Root, listener, within_limit};
use frames::{Attack, PREFACE, attacks};
use isthmus_base::{
    drain::Drain,
    grpc,
    identity::Identity,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_wire::identity::{
    IssueRequest, IssueResponse,
    certificate_authority_client::CertificateAuthorityClient,
    certificate_authority_server::{CertificateAuthority, CertificateAuthorityServer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Request, Response, Status, service::Routes};

const SERVER: &str = "spiffe://east.mesh/ns/isthmus-system/sa/control";
const CLIENT: &str = "spiffe://east.mesh/ns/shop/sa/cart";
/// The most bytes that an attack sends.
const MAX_SENT: usize = 6 << 20;
/// The most bytes of memory that an attack may use. Client and server run in this process.
const MAX_MEMORY: usize = 16 << 20;

struct Empty;

#[tonic::async_trait]
impl CertificateAuthority for Empty {
    async fn issue(&self, _: Request<IssueRequest>) -> Result<Response<IssueResponse>, Status> {
        Ok(Response::new(IssueResponse::default()))
    }
}

/// Returns the resident memory of this process in bytes.
fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    text.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

/// Sends an attack until it is complete, the server closes the connection, or 3 s have passed. Returns the bytes sent.
async fn run(mut attack: Attack, client: &Identity, address: SocketAddr) -> usize {
    let config = tls::client_config(client, AllowedPeers::Any, &[grpc::ALPN]);
    let stream = TcpStream::connect(address).await.unwrap();
    let stream = tokio_rustls::TlsConnector::from(config).connect("x".try_into().unwrap(), stream).await.unwrap();
    let (mut from, mut to) = tokio::io::split(stream);
    // Responses are read, because a client that does not read would slow the attack down.
    let reading = tokio::spawn(async move { while from.read(&mut [0; 65_536]).await.is_ok_and(|read| read > 0) {} });
    let mut sent = 0;
    let sending = async {
        to.write_all(PREFACE).await?;
        to.write_all(&attack.first).await?;
        while sent < MAX_SENT {
            let bytes = (attack.next)();
            to.write_all(&bytes).await?;
            sent += bytes.len();
        }
        std::io::Result::Ok(())
    };
    let _ = tokio::time::timeout(Duration::from_secs(3), sending).await;
    reading.abort();
    sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_attack_exhausts_memory_or_blocks_other_clients() {
    let root = Root::new();
    let (listener, address) = listener();
    let config = tls::server_config(&root.identity(SERVER), AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Required);
    let routes = Routes::new(CertificateAuthorityServer::new(Empty));
    tokio::spawn(grpc::serve(listener, config, routes, Drain::new()));
    let identity = root.identity(CLIENT);
    let mut client = CertificateAuthorityClient::new(grpc::channel(&identity, address, AllowedPeers::Any));
    within_limit("an answer", client.issue(IssueRequest::default())).await.unwrap();
    for attack in attacks() {
        let name = attack.name;
        let before = resident();
        let running = run(attack, &identity, address);
        tokio::pin!(running);
        let mut calls = 0;
        let mut peak = before;
        let sent = loop {
            tokio::select! {
                sent = &mut running => break sent,
                answer = within_limit("an answer meanwhile", client.issue(IssueRequest::default())) => {
                    answer.unwrap_or_else(|status| panic!("{name}: {status}"));
                    calls += 1;
                    peak = peak.max(resident());
                }
            }
        };
        println!(
            "{name}: {sent} bytes sent, {calls} calls answered meanwhile, {} KiB of memory",
            (peak - before) / 1024
        );
        within_limit("an answer", client.issue(IssueRequest::default())).await.unwrap();
        assert!(peak.max(resident()) - before < MAX_MEMORY, "{name}: {} bytes of memory after {sent}", peak - before);
    }
}
