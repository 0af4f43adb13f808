//! Hundreds of incomplete connections to each port. Other clients are still served at once.

use std::{net::SocketAddr, sync::Arc};

use crate::support::{Root, listener, within_limit};
use isthmus_base::{
    admin::{Admin, Ports},
    drain::Drain,
    grpc,
    identity::Identity,
    metrics,
    readiness::Readiness,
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
use tokio_rustls::TlsConnector;
use tonic::{Request, Response, Status, service::Routes};

const SERVER: &str = "spiffe://east.mesh/ns/isthmus-system/sa/control";
const CLIENT: &str = "spiffe://east.mesh/ns/shop/sa/cart";
/// More connections than any of these servers has slots for.
const FLOOD: usize = 600;

struct Counter;

#[tonic::async_trait]
impl CertificateAuthority for Counter {
    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueResponse>, Status> {
        let length = request.into_inner().csr.len().to_string();
        Ok(Response::new(IssueResponse { chain: vec![length.into_bytes()], ..Default::default() }))
    }
}

fn serve(root: &Root) -> SocketAddr {
    let (listener, address) = listener();
    let config = tls::server_config(&root.identity(SERVER), AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
    let routes = Routes::new(CertificateAuthorityServer::new(Counter));
    tokio::spawn(grpc::serve(listener, config, routes, Drain::new()));
    address
}

async fn call(client: &Identity, address: SocketAddr) {
    let mut client =
        CertificateAuthorityClient::new(grpc::channel(client, address, AllowedPeers::only(SERVER.parse().unwrap())));
    within_limit("an answer", client.issue(IssueRequest::default())).await.unwrap();
}

/// Returns the ClientHello of a client without a certificate.
fn client_hello(root: &Root) -> Vec<u8> {
    let config = tls::anonymous_client_config(root.trust("east.mesh"), AllowedPeers::Any, &[grpc::ALPN]);
    let mut client = rustls::ClientConnection::new(config, "x".try_into().unwrap()).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_incomplete_handshakes_than_slots_do_not_delay_other_clients() {
    let root = Root::new();
    let address = serve(&root);
    let client = root.identity(CLIENT);
    let hello = client_hello(&root);
    let mut flood = vec![];
    for index in 0..FLOOD {
        let mut connection = TcpStream::connect(address).await.unwrap();
        // The clients send nothing, half of the ClientHello, or all of it, in turn.
        let length = [0, hello.len() / 2, hello.len()][index % 3];
        connection.write_all(&hello[..length]).await.unwrap();
        flood.push(connection);
    }
    let began = std::time::Instant::now();
    call(&client, address).await;
    println!("with {FLOOD} half-open handshakes a call took {:?}", began.elapsed());
    // The oldest connections are closed at once, not after the handshake timeout of 5 s.
    let first = within_limit("the end of the first connection", flood[0].read(&mut [0; 1])).await;
    assert!(matches!(first, Ok(0) | Err(_)), "{first:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_clients_that_stay_or_send_too_much_do_not_affect_others() {
    let root = Root::new();
    let address = serve(&root);
    let client = root.identity(CLIENT);
    let config = tls::anonymous_client_config(root.trust("east.mesh"), AllowedPeers::Any, &[grpc::ALPN]);
    let connector = TlsConnector::from(config.clone());
    let mut anonymous = vec![];
    for _ in 0..300 {
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream = within_limit("a handshake", connector.connect("x".try_into().unwrap(), stream)).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        anonymous.push(stream);
    }
    call(&client, address).await;
    let mut first = anonymous.remove(0);
    let _ = within_limit("the end of the first connection", first.read_to_end(&mut vec![])).await;

    let mut client_without_identity = CertificateAuthorityClient::new(grpc::channel_with(config, address));
    let small = client_without_identity.issue(IssueRequest { csr: vec![7; 8_000], ..Default::default() });
    assert_eq!(within_limit("an answer", small).await.unwrap().into_inner().chain[0], b"8000");
    let large = client_without_identity.issue(IssueRequest { csr: vec![7; 3_000_000], ..Default::default() });
    assert!(within_limit("the end", large).await.is_err(), "a request of 3 MB without an identity is refused");
    call(&client, address).await;
}

async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut answer = String::new();
    within_limit("an answer", stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

/// The clients send half a request head, a head without its body, or many requests whose responses they do not read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_clients_on_the_admin_metrics_and_health_ports_do_not_block_others() {
    let ports = Ports { admin: 0, metrics: 0, health: 0 };
    let admin = Admin::bind_at("127.0.0.1".parse().unwrap(), ports, "proxy", "cart").unwrap();
    let addresses = admin.addresses();
    let routes = axum::Router::new().route("/take", axum::routing::post(async |body: String| body));
    tokio::spawn(admin.router(routes).serve(metrics::registry("proxy").unwrap(), Readiness::new(), Drain::new()));
    let pipelined = Arc::new("GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n".repeat(4));
    let mut flood = vec![];
    for (index, address) in addresses.iter().cycle().take(3 * 300).enumerate() {
        let mut connection = TcpStream::connect(address).await.unwrap();
        let request = match index / 3 % 3 {
            0 => "GET / HT",
            1 => "POST /take HTTP/1.1\r\nhost: x\r\ncontent-length: 1000\r\n\r\nincomplete",
            _ => pipelined.as_str(),
        };
        let _ = connection.write_all(request.as_bytes()).await;
        flood.push(connection);
    }
    assert!(get(addresses[0], "/version").await.starts_with("HTTP/1.1 200"));
    assert!(get(addresses[1], "/metrics").await.contains("isthmus_build_info"));
    assert!(get(addresses[2], "/healthz").await.ends_with("ok\n"));
}
