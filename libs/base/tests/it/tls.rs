//! Which peers a handshake accepts, and the reasons for which it refuses others.

mod external;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use crate::support::{Root, both, listener, within_limit};
use isthmus_base::{
    identity::Identity,
    tls::{self, AllowedPeers, ClientAuth, PeerRefused},
};
use rustls_pki_types::ServerName;
use time::OffsetDateTime;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

const EAST: &str = "spiffe://east.mesh/ns/shop/sa/cart";
const WEST: &str = "spiffe://west.mesh/ns/shop/sa/cart";

/// Starts a server that answers each byte with a line: the identity of the client.
async fn serve(identity: &Identity, accept: AllowedPeers) -> std::net::SocketAddr {
    let (listener, address) = listener();
    let config = tls::server_config(identity, accept, &[b"test"], ClientAuth::Required);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = TlsAcceptor::from(config.clone());
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let client = tls::peer_spiffe_id(stream.get_ref().1.peer_certificates()).unwrap().to_string();
                while stream.read_u8().await.is_ok() {
                    let _ = stream.write_all(format!("{client}\n").as_bytes()).await;
                }
            });
        }
    });
    address
}

async fn dial(
    identity: &Identity,
    accept: AllowedPeers,
    address: std::net::SocketAddr,
) -> std::io::Result<TlsStream<TcpStream>> {
    let config = tls::client_config(identity, accept, &[b"test"]);
    let name = ServerName::try_from("any.name").unwrap();
    TlsConnector::from(config).connect(name, TcpStream::connect(address).await?).await
}

/// Sends a byte and reads the line. With TLS 1.3 a client learns of a refusal only when it reads.
async fn request(stream: &mut TlsStream<TcpStream>) -> std::io::Result<String> {
    stream.write_u8(b'?').await?;
    let mut line = Vec::new();
    loop {
        match stream.read_u8().await? {
            b'\n' => return Ok(String::from_utf8(line).unwrap()),
            byte => line.push(byte),
        }
    }
}

fn refused(roots: &isthmus_base::trust::TrustRoots, der: rustls_pki_types::CertificateDer<'_>) -> PeerRefused {
    tls::verify_chain(roots, &[der], SystemTime::now()).unwrap_err()
}

#[tokio::test]
async fn workloads_of_two_trust_domains_connect_and_see_the_identity_of_their_peer() {
    let east = Root::new();
    let west = Root::new();
    let client = east.identity(EAST);
    let server = west.identity(WEST);
    client.set_trust(both((&east, "east.mesh"), (&west, "west.mesh")));
    server.set_trust(both((&east, "east.mesh"), (&west, "west.mesh")));
    let address = serve(&server, AllowedPeers::Any).await;
    let mut stream = dial(&client, AllowedPeers::only(WEST.parse().unwrap()), address).await.unwrap();
    assert_eq!(within_limit("an answer", request(&mut stream)).await.unwrap(), EAST);
    assert_eq!(
        stream.get_ref().1.negotiated_cipher_suite().unwrap().suite(),
        rustls::CipherSuite::TLS13_AES_128_GCM_SHA256
    );
}

#[tokio::test]
async fn a_root_signs_only_identities_of_its_own_trust_domain() {
    let east = Root::new();
    let west = Root::new();
    let roots = both((&east, "east.mesh"), (&west, "west.mesh"));
    let (forged, _) = west.sign(&[EAST], |_| {});
    let text = refused(&roots, forged).to_string();
    assert!(text.contains("signed by no root of its own trust domain east.mesh (known roots: 1)"), "{text}");

    // The same in a handshake, with a server of west that has an identity of east.
    let forged_server = Identity::new(west.leaf(EAST), roots.clone());
    let client = east.identity(EAST);
    client.set_trust(roots);
    let error = dial(&client, AllowedPeers::Any, serve(&forged_server, AllowedPeers::Any).await).await.unwrap_err();
    let error = tls::explain(&error);
    assert!(error.contains("signed by no root of its own trust domain"), "{error}");
}

#[tokio::test]
async fn a_client_of_an_unknown_trust_domain_is_refused() {
    let east = Root::new();
    let west = Root::new();
    let client = east.identity(EAST);
    let server = west.identity(WEST);
    client.set_trust(both((&east, "east.mesh"), (&west, "west.mesh")));
    let address = serve(&server, AllowedPeers::Any).await;
    // With TLS 1.3 the client finishes its handshake before the server has seen the certificate.
    let answer = match dial(&client, AllowedPeers::Any, address).await {
        Ok(mut stream) => within_limit("a refusal", request(&mut stream)).await,
        Err(error) => Err(error),
    };
    assert!(answer.is_err());
    let text = refused(&server.trust(), east.sign(&[EAST], |_| {}).0).to_string();
    assert!(text.contains("east.mesh is not known here"), "{text}");
}

#[test]
fn a_certificate_must_have_exactly_one_name_which_is_a_spiffe_id() {
    let east = Root::new();
    let roots = east.trust("east.mesh");
    let two = east.sign(&[EAST, "spiffe://east.mesh/ns/shop/sa/admin"], |_| {}).0;
    assert_eq!(refused(&roots, two), PeerRefused::NameCount { count: 2 });
    let mixed = east.sign(&[EAST, "https://example.com/"], |_| {}).0;
    assert_eq!(refused(&roots, mixed), PeerRefused::NameCount { count: 2 });
    assert_eq!(refused(&roots, east.sign(&[], |_| {}).0), PeerRefused::NameCount { count: 0 });
    for name in ["https://east.mesh/ns/shop/sa/cart", "spiffe://east.mesh/cart", "spiffe://east.mesh/ns/a/sa/b/c"] {
        assert!(matches!(refused(&roots, east.sign(&[name], |_| {}).0), PeerRefused::NotASpiffeId { .. }), "{name}");
    }
}

#[test]
fn validity_and_usage_of_a_certificate_are_checked() {
    let east = Root::new();
    let roots = east.trust("east.mesh");
    let hour = Duration::from_secs(3600);
    let expired = east.sign(&[EAST], |params| {
        params.not_before = OffsetDateTime::now_utc() - 2 * hour;
        params.not_after = OffsetDateTime::now_utc() - hour;
    });
    let text = refused(&roots, expired.0).to_string();
    assert!(text.contains("expired") && text.contains("clock"), "{text}");
    let ahead = east.sign(&[EAST], |params| params.not_before = OffsetDateTime::now_utc() + hour / 7);
    tls::verify_chain(&roots, &[ahead.0], SystemTime::now()).expect("the issuer's clock may be some minutes ahead");
    let early = east.sign(&[EAST], |params| {
        params.not_before = OffsetDateTime::now_utc() + hour / 5;
        params.not_after = params.not_before + hour;
    });
    let text = refused(&roots, early.0).to_string();
    assert!(text.contains("not valid yet") && text.contains("clock"), "{text}");
    // A certificate that is not valid yet is verified twice.
    for start in [OffsetDateTime::now_utc() - hour, OffsetDateTime::now_utc() + hour / 7] {
        for uses in [vec![], vec![rcgen::ExtendedKeyUsagePurpose::CodeSigning]] {
            let misused = east.sign(&[EAST], |params| {
                params.not_before = start;
                params.extended_key_usages = uses;
            });
            let text = refused(&roots, misused.0).to_string();
            assert!(text.contains("is not meant for"), "{text}");
        }
    }
    let garbage = rustls_pki_types::CertificateDer::from(vec![0x30, 0x03, 1, 2, 3]);
    assert!(matches!(refused(&roots, garbage), PeerRefused::NotACertificate { .. }));
}

#[tokio::test]
async fn an_unexpected_identity_is_refused_and_the_error_names_both() {
    let east = Root::new();
    let server = east.identity("spiffe://east.mesh/ns/shop/sa/impostor");
    let address = serve(&server, AllowedPeers::Any).await;
    let error = dial(&east.identity(EAST), AllowedPeers::only(EAST.parse().unwrap()), address).await.unwrap_err();
    let shown = error.to_string();
    let error = tls::explain(&error);
    assert_eq!(tls::explain_text(&shown), error, "the text alone gives the same explanation: {shown}");
    assert!(error.contains("sa/impostor") && error.contains("sa/cart"), "{error}");
    let rule = AllowedPeers::Matching(Arc::new(|id| id.service_account() == "impostor"));
    assert!(dial(&east.identity(EAST), rule, address).await.is_ok());
}

#[tokio::test]
async fn a_renewed_certificate_is_used_for_new_connections_and_open_ones_continue() {
    let east = Root::new();
    let client = east.identity(EAST);
    let server = east.identity("spiffe://east.mesh/ns/shop/sa/web");
    let address = serve(&server, AllowedPeers::Any).await;
    let mut old = dial(&client, AllowedPeers::Any, address).await.unwrap();
    let before = old.get_ref().1.peer_certificates().unwrap().to_vec();
    let waiting = tokio::spawn({
        let mut renewals = server.leaf_changes();
        async move { renewals.changed().await }
    });
    server.set_leaf(east.leaf("spiffe://east.mesh/ns/shop/sa/web"));
    client.set_leaf(east.leaf(EAST));
    within_limit("the renewal", waiting).await.unwrap().unwrap();
    assert_eq!(within_limit("an answer", request(&mut old)).await.unwrap(), EAST);
    let new = dial(&client, AllowedPeers::Any, address).await.unwrap();
    assert_ne!(new.get_ref().1.peer_certificates().unwrap().to_vec(), before);
}

#[tokio::test]
async fn local_roots_cannot_be_removed_and_a_removed_trust_domain_is_refused() {
    let east = Root::new();
    let west = Root::new();
    let client = east.identity(EAST);
    let server = west.identity(WEST);
    client.set_trust(both((&east, "east.mesh"), (&west, "west.mesh")));
    server.set_trust(both((&east, "east.mesh"), (&west, "west.mesh")));
    let address = serve(&server, AllowedPeers::Any).await;
    assert!(dial(&client, AllowedPeers::Any, address).await.is_ok());
    let version = client.trust_version();
    client.set_trust(isthmus_base::trust::TrustRoots::new());
    assert!(client.trust_version() > version);
    assert_eq!(client.trust().roots(&"east.mesh".parse().unwrap()).len(), 1, "the local roots stay");
    let error = dial(&client, AllowedPeers::Any, address).await.unwrap_err();
    let error = tls::explain(&error);
    assert!(error.contains("west.mesh is not known here"), "{error}");
}
