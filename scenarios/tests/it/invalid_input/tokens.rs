//! Invalid join tokens, sent over gRPC as a joining member does, and entered by an operator.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD, engine::general_purpose::URL_SAFE_NO_PAD};
use isthmus_client::{admin, federation};
use isthmus_runtime::{
    grpc,
    tls::{self, AllowedPeers},
    trust::TrustRoots,
};
use isthmus_wire::{
    federation::{JoinRequest, member_client::MemberClient},
    signing::FederationKey,
};
use rustls_pki_types::CertificateDer;
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    invalid_input::test_mesh::{TIMEOUT, TestMesh},
    support::eventually,
};

/// A cluster that wants to join, with its key.
struct Joiner {
    name: &'static str,
    key: FederationKey,
}

impl Joiner {
    fn new(name: &'static str) -> Self {
        Self { name, key: FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap() }
    }

    /// Creates the join request for a token.
    fn join_request(&self, token: &Value) -> JoinRequest {
        let mut request = JoinRequest {
            mesh: text(token, "mesh"),
            cluster: self.name.into(),
            token_id: text(token, "id"),
            secret: STANDARD.decode(text(token, "secret")).unwrap(),
            federation_key: self.key.public(),
            roots: vec![b"a root".to_vec()],
            addresses: vec!["127.119.3.1:15443".into()],
            trust_domain: format!("{}.mesh.local", self.name),
            ..JoinRequest::default()
        };
        self.key.sign_join_request(&mut request);
        request
    }

    fn sign(&self, mut request: JoinRequest) -> JoinRequest {
        self.key.sign_join_request(&mut request);
        request
    }
}

fn text(token: &Value, field: &str) -> String {
    token[field].as_str().unwrap_or_else(|| panic!("a token has {field}")).to_owned()
}

/// Decodes a token.
fn decode_token(token: &str) -> Value {
    let json = URL_SAFE_NO_PAD.decode(token.strip_prefix("isthmus1.").expect("a token")).expect("base64url");
    serde_json::from_slice(&json).expect("JSON")
}

/// Sends a join request to the member that issued the token, and verifies it with the roots in the token.
async fn send_join_request(token: &Value, request: JoinRequest) -> Result<u64, String> {
    let domain = text(token, "trust_domain").parse().unwrap();
    let roots = token["roots"].as_array().unwrap().iter().map(|root| STANDARD.decode(root.as_str().unwrap()).unwrap());
    let roots = TrustRoots::for_domain(&domain, roots.map(CertificateDer::from));
    let issuer = format!("spiffe://{domain}/ns/isthmus-system/sa/federation").parse().unwrap();
    let config = tls::anonymous_client_config(roots, AllowedPeers::only(issuer), &[b"isthmus-member/1"]);
    let address = token["addresses"][0].as_str().unwrap();
    let mut client = MemberClient::new(grpc::channel_with(config, address));
    let result = timeout(TIMEOUT, client.join(request)).await.expect("a member responds");
    result.map(|joined| joined.into_inner().raft_id).map_err(|status| grpc::error_chain(&status))
}

/// Returns true if the mesh knows a token; uses a wrong secret, so the token stays valid.
pub async fn is_known(pasted: &str) -> bool {
    let decoded = decode_token(pasted);
    let cluster: &'static str = text(&decoded, "cluster").leak();
    let joiner = Joiner::new(cluster);
    let request = joiner.sign(JoinRequest { secret: vec![0; 32], ..joiner.join_request(&decoded) });
    send_join_request(&decoded, request).await.is_err_and(|error| error.contains("secret is wrong"))
}

/// Creates a token; retries while no Raft leader is elected.
pub async fn create_token(member: SocketAddr, cluster: &str, ttl: Duration) -> String {
    let until = Instant::now() + TIMEOUT;
    loop {
        match federation::create_token(member, cluster, ttl).await {
            Ok(token) => return token,
            Err(reason) => assert!(Instant::now() < until, "no token for {cluster}: {reason:#}"),
        }
    }
}

async fn token(test: &TestMesh, cluster: &str, ttl: Duration) -> (String, Value) {
    let text = create_token(test.mesh.member("us-east"), cluster, ttl).await;
    let decoded = decode_token(&text);
    (text, decoded)
}

fn assert_refused(result: Result<u64, String>, parts: &[&str]) {
    let error = result.expect_err("the request is refused");
    println!("refused: {error}");
    assert!(parts.iter().all(|part| error.contains(part)), "{error:?} does not say {parts:?}");
}

pub async fn invalid_tokens_are_rejected_with_the_reason(test: &TestMesh) {
    let hour = Duration::from_secs(3600);
    let joiner = Joiner::new("ap-south");
    let (pasted, decoded) = token(test, "ap-south", hour).await;
    let request = joiner.join_request(&decoded);

    assert_refused(
        send_join_request(&decoded, joiner.sign(JoinRequest { token_id: "f00d".into(), ..request.clone() })).await,
        &["f00d", "not known", "isthmus token create"],
    );
    assert_refused(
        send_join_request(&decoded, joiner.sign(JoinRequest { secret: vec![0; 32], ..request.clone() })).await,
        &["secret is wrong"],
    );
    assert_refused(
        send_join_request(&decoded, Joiner::new("ap-east").join_request(&decoded)).await,
        &["is for cluster ap-south", "ap-east"],
    );
    assert_refused(
        send_join_request(&decoded, joiner.sign(JoinRequest { mesh: "other.local".into(), ..request.clone() })).await,
        &["other.local", "mesh.local"],
    );
    assert_refused(
        send_join_request(
            &decoded,
            joiner.sign(JoinRequest { trust_domain: "us-east.mesh.local".into(), ..request.clone() }),
        )
        .await,
        &["us-east.mesh.local", "not the trust domain of"],
    );
    // An intercepted request is useless without the private key.
    assert_refused(
        send_join_request(&decoded, Joiner::new("ap-south").sign(JoinRequest { ..request.clone() })).await,
        &["federation key"],
    );

    let (_, expiring) = token(test, "ap-south", Duration::from_secs(1)).await;
    eventually("the token expires", TIMEOUT, || async {
        // Each attempt has another key and a wrong secret, so none of them uses the token up.
        let error =
            send_join_request(&expiring, JoinRequest { secret: vec![0; 32], ..joiner.join_request(&expiring) }).await;
        anyhow::ensure!(error.is_err(), "{error:?}");
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
        anyhow::ensure!(now > expiring["expires"].as_u64().unwrap() + 1, "the token is still valid");
        Ok(())
    })
    .await;
    assert_refused(
        send_join_request(&expiring, joiner.join_request(&expiring)).await,
        &["has expired", "isthmus token create"],
    );

    // Tokens as operators enter them, for a member that has joined already.
    let member = test.mesh.member("us-west");
    for (invalid, parts) in [
        ("hello", ["not a join token", "copy the whole line"]),
        (&pasted[..pasted.len() / 2], ["truncated or changed", "copy the whole line"]),
        (pasted.as_str(), ["already belongs to mesh mesh.local", "state directory"]),
    ] {
        let error = format!("{:#}", federation::join(member, invalid, &[]).await.expect_err("the request is refused"));
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
    let request = serde_json::json!({ "cluster": "us-east", "ttl_seconds": 60 });
    let result = admin::post_json(test.mesh.member("us-east"), "/tokens", &request, TIMEOUT).await;
    assert!(result.expect_err("a cluster gets no token for itself").to_string().contains("us-east"));

    used_token_admits_only_the_same_key_again(test, &joiner).await;
}

/// Runs last: the joined cluster has no running member and counts as unreachable until it is ejected.
async fn used_token_admits_only_the_same_key_again(test: &TestMesh, joiner: &Joiner) {
    let (_, decoded) = token(test, joiner.name, Duration::from_secs(3600)).await;
    let first =
        send_join_request(&decoded, joiner.join_request(&decoded)).await.expect("a valid token admits the cluster");
    let again = send_join_request(&decoded, joiner.join_request(&decoded)).await.expect("the same key may retry");
    assert_eq!(first, again);
    let other_key = Joiner::new("ap-south");
    assert_refused(
        send_join_request(&decoded, other_key.join_request(&decoded)).await,
        &["used already", "isthmus token create"],
    );
    let eject = serde_json::json!({ "cluster": joiner.name });
    admin::post_json(test.mesh.member("us-east"), "/eject", &eject, TIMEOUT).await.expect("the cluster is ejected");
}
