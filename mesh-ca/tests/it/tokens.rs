//! Invalid enrolment tokens of every kind: each is refused over gRPC with its reason, and gets no certificate.

use std::time::{Duration, SystemTime};

use isthmus_base::{
    drain::Drain,
    grpc,
    identity::Identity,
    listen,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_ca::{
    Ca, Settings,
    token::{self, Claims, TokenError},
};
use isthmus_types::name::SpiffeId;
use isthmus_wire::identity::{IssueRequest, certificate_authority_client::CertificateAuthorityClient};
use proptest::prelude::*;
use tonic::{Code, Status, service::Routes};

const KEY: [u8; 32] = [7; 32];

fn open(name: &str) -> (tempfile::TempDir, Ca) {
    let dir = tempfile::tempdir().unwrap();
    let mesh = "mesh.local".parse().unwrap();
    let name = name.parse().unwrap();
    let ca = Ca::open_or_create(dir.path(), &mesh, &name, Settings::default()).unwrap();
    (dir, ca)
}

fn csr() -> Vec<u8> {
    let params = rcgen::CertificateParams::default();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    params.serialize_request(&key).unwrap().der().to_vec()
}

struct CaClient {
    client: CertificateAuthorityClient<tonic::transport::Channel>,
    _dir: tempfile::TempDir,
}

/// Serves a CA, and connects a client without an identity or with the given one.
fn serve_ca(caller: Option<&Identity>) -> (CaClient, Ca) {
    let (dir, ca) = open("east");
    let control = SpiffeId::system(ca.trust_domain(), "control").unwrap();
    let identity = Identity::new(ca.issue_local(&control).unwrap(), ca.trust_roots());
    if let Some(caller) = caller {
        // Both trust each other's roots, so a refusal has another reason than missing trust.
        let mut roots = ca.trust_roots();
        let domain = caller.spiffe().trust_domain().clone();
        caller.trust().roots(&domain).iter().for_each(|root| roots.add(&domain, root.clone()));
        identity.set_trust(roots.clone());
        caller.set_trust(roots);
    }
    let listener = listen::tcp("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let config = tls::server_config(&identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
    let routes = Routes::new(isthmus_ca::service(ca.clone(), None));
    tokio::spawn(grpc::serve(listener, config, routes, Drain::new()));
    let config = match caller {
        None => tls::anonymous_client_config(ca.trust_roots(), AllowedPeers::only(control), &[grpc::ALPN]),
        Some(caller) => tls::client_config(caller, AllowedPeers::only(control), &[grpc::ALPN]),
    };
    let client = CertificateAuthorityClient::new(grpc::channel_with(config, address));
    (CaClient { client, _dir: dir }, ca)
}

async fn refused(client: &mut CertificateAuthorityClient<tonic::transport::Channel>, token: &str) -> Status {
    let request = IssueRequest { csr: csr(), enrolment: token.into(), ..IssueRequest::default() };
    tokio::time::timeout(Duration::from_secs(20), client.issue(request)).await.unwrap().unwrap_err()
}

#[tokio::test]
async fn malformed_and_foreign_tokens_are_refused_with_different_reasons() {
    let (mut served, _ca) = serve_ca(None);
    let claims = Claims { ns: "shop".into(), sa: "cart".into(), workload: "cart-1".into(), exp: u64::MAX };
    let foreign = token::mint(&KEY, &claims);
    for malformed in ["hello", "a.!!", &"x".repeat(10_000), "isthmus1.abc"] {
        let status = refused(&mut served.client, malformed).await;
        assert_eq!(status.code(), Code::Unauthenticated, "{malformed:.40}");
        let message = status.message();
        assert!(
            message.contains("not an enrolment token") || message.contains("not minted by this cluster's CA"),
            "{message}"
        );
    }
    let status = refused(&mut served.client, &foreign).await;
    assert!(status.message().contains("not minted by this cluster's CA"), "{status}");
}

#[tokio::test]
async fn a_workload_of_another_trust_domain_gets_no_leaf() {
    let (_dir, west) = open("west");
    let id: SpiffeId = "spiffe://west.mesh.local/ns/isthmus-system/sa/control".parse().unwrap();
    let thief = Identity::new(west.issue_local(&id).unwrap(), west.trust_roots());
    let (mut served, _ca) = serve_ca(Some(&thief));
    let status = refused(&mut served.client, "").await;
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().contains("west.mesh.local") && status.message().contains("east.mesh.local"), "{status}");
}

proptest! {
    #[test]
    fn arbitrary_text_is_never_a_valid_token(text in "\\PC{0,120}", front in "[A-Za-z0-9_-]{0,60}", tag in "[A-Za-z0-9_-]{43}") {
        for text in [text, format!("{front}.{tag}"), format!("{front}.")] {
            let refused = token::verify(&KEY, &text, SystemTime::now());
            prop_assert!(matches!(refused, Err(TokenError::Malformed(_) | TokenError::Forged)), "{refused:?}");
        }
    }

    #[test]
    fn a_token_returns_the_claims_it_was_minted_with(ns in "\\PC{0,20}", sa in "\\PC{0,20}", workload in "\\PC{0,20}") {
        let claims = Claims { ns, sa, workload, exp: u64::MAX };
        prop_assert_eq!(token::verify(&KEY, &token::mint(&KEY, &claims), SystemTime::now()), Ok(claims));
    }
}
