//! The gRPC server rejects garbage and unknown clients, and a channel reconnects to a restarted server.

mod clock;

use crate::support;
use std::net::SocketAddr;

use crate::support::{Root, listener, within_limit};
use isthmus_base::{
    drain::Drain,
    grpc::{self, PeerIdentity},
    identity::Identity,
    listen,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_wire::identity::{
    IssueRequest, IssueResponse,
    certificate_authority_client::CertificateAuthorityClient,
    certificate_authority_server::{CertificateAuthority, CertificateAuthorityServer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tonic::{Request, Response, Status, service::Routes};

const SERVER: &str = "spiffe://east.mesh/ns/isthmus-system/sa/control";
const CLIENT: &str = "spiffe://east.mesh/ns/shop/sa/cart";

/// Returns the identity of the caller.
struct Echo;

#[tonic::async_trait]
impl CertificateAuthority for Echo {
    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueResponse>, Status> {
        let caller = PeerIdentity::from_request(&request).map_or("anonymous".to_owned(), |id| id.to_string());
        Ok(Response::new(IssueResponse { chain: vec![caller.into_bytes()], ..Default::default() }))
    }
}

fn serve(listener: TcpListener, identity: &Identity, drain: &Drain) -> tokio::task::JoinHandle<()> {
    let config = tls::server_config(identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
    let routes = Routes::new(CertificateAuthorityServer::new(Echo));
    tokio::spawn(grpc::serve_watched(
        listener,
        config,
        Some(identity.clone()),
        grpc::Keepalive::Ping,
        routes,
        drain.clone(),
    ))
}

async fn call(identity: &Identity, address: SocketAddr) -> Result<String, String> {
    let channel = grpc::channel(identity, address, AllowedPeers::only(SERVER.parse().unwrap()));
    issue(&mut CertificateAuthorityClient::new(channel)).await
}

async fn issue(client: &mut CertificateAuthorityClient<tonic::transport::Channel>) -> Result<String, String> {
    let answer = within_limit("an answer", client.issue(IssueRequest::default())).await;
    let mut chain = answer.map_err(|status| grpc::error_chain(&status))?.into_inner().chain;
    Ok(String::from_utf8(chain.pop().unwrap()).unwrap())
}

#[tokio::test]
async fn random_bytes_incomplete_handshakes_and_plain_http_do_not_affect_other_clients() {
    let root = Root::new();
    let drain = Drain::new();
    let (listener, address) = listener();
    serve(listener, &root.identity(SERVER), &drain);
    let client = root.identity(CLIENT);
    let _half_open = TcpStream::connect(address).await.unwrap();
    for garbage in
        [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\x16\x03\x01\xff\xff", &[0xA9; 4096], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
    {
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection.write_all(garbage).await.unwrap();
        connection.shutdown().await.unwrap();
        let mut rest = Vec::new();
        let _ = within_limit("the end of the connection", connection.read_to_end(&mut rest)).await;
        assert_eq!(call(&client, address).await.unwrap(), CLIENT);
    }
    // The same after a valid handshake, with bytes that are not HTTP/2.
    let config = tls::client_config(&client, AllowedPeers::Any, &[grpc::ALPN]);
    let name = rustls_pki_types::ServerName::try_from("x").unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let mut stream = tokio_rustls::TlsConnector::from(config).connect(name, stream).await.unwrap();
    stream.write_all(&[7; 10_000]).await.unwrap();
    let _ = within_limit("the end of the connection", stream.read_to_end(&mut Vec::new())).await;
    assert_eq!(call(&client, address).await.unwrap(), CLIENT);
}

#[tokio::test]
async fn a_client_without_a_certificate_is_anonymous_and_one_with_an_unknown_root_is_refused() {
    let root = Root::new();
    let (listener, address) = listener();
    serve(listener, &root.identity(SERVER), &Drain::new());
    let accept = AllowedPeers::only(SERVER.parse().unwrap());
    let anonymous = tls::anonymous_client_config(root.trust("east.mesh"), accept.clone(), &[grpc::ALPN]);
    let mut client = CertificateAuthorityClient::new(grpc::channel_with(anonymous, address));
    assert_eq!(issue(&mut client).await.unwrap(), "anonymous");
    let unknown = Root::new().leaf(CLIENT);
    assert!(call(&Identity::new(unknown, root.trust("east.mesh")), address).await.is_err());
    let other_root = tls::anonymous_client_config(Root::new().trust("east.mesh"), accept, &[grpc::ALPN]);
    let mut client = CertificateAuthorityClient::new(grpc::channel_with(other_root, address));
    let reason = issue(&mut client).await.unwrap_err();
    assert!(reason.contains("signed by no root of its own trust domain"), "{reason}");
}

#[tokio::test]
async fn a_channel_reconnects_to_a_restarted_server_and_its_errors_name_the_address() {
    let root = Root::new();
    let identity = root.identity(SERVER);
    let client = root.identity(CLIENT);
    let (first, address) = listener();
    let drain = Drain::new();
    let server = serve(first, &identity, &drain);
    let channel = grpc::channel(&client, address, AllowedPeers::Any);
    let mut client = CertificateAuthorityClient::new(channel);
    assert_eq!(issue(&mut client).await.unwrap(), CLIENT);
    drain.trigger().close("test");
    within_limit("the end of the server", server).await.unwrap();
    let reason = loop {
        // A call that was in flight when the server ended may still be answered.
        if let Err(reason) = issue(&mut client).await
            && reason.contains("refused")
        {
            break reason;
        }
        tokio::task::yield_now().await;
    };
    assert!(reason.contains(&address.to_string()), "{reason}");
    serve(listen::tcp(address).unwrap(), &identity, &Drain::new());
    let reconnected = async {
        while issue(&mut client).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    within_limit("the reconnect", reconnected).await;
}

#[tokio::test]
async fn either_side_ends_a_connection_whose_peer_it_no_longer_trusts() {
    let distrust = async |side: usize| {
        let root = Root::new();
        let drain = Drain::new();
        let (listener, address) = listener();
        let sides = [SERVER, "spiffe://west.mesh/ns/shop/sa/cart"].map(|name| root.identity(name));
        sides.iter().for_each(|one| one.set_trust(support::both((&root, "east.mesh"), (&root, "west.mesh"))));
        serve(listener, &sides[0], &drain);
        let mut client = CertificateAuthorityClient::new(grpc::channel(&sides[1], address, AllowedPeers::Any));
        issue(&mut client).await.unwrap();
        sides[side].set_trust(Default::default());
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(50));
        while issue(&mut client).await.is_ok() {
            pace.tick().await;
        }
    };
    within_limit("the calls fail", async { tokio::join!(distrust(0), distrust(1)) }).await;
}
