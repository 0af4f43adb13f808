//! Keys that the sidecar of `ratings` fetches. Their server is behind the sidecar of `details-v1`.

use std::{net::SocketAddr, sync::Arc};

use axum::{Router, response::Redirect, routing::get};
use parking_lot::Mutex;
use rustls::{ServerConfig, crypto::aws_lc_rs};
use serde_json::json;
use tokio::net::TcpListener;

use super::{Signer, authentication};
use crate::{
    applications::egress::{entry, object, origination, static_entry},
    support::{eventually, metric, yaml::YamlMesh},
};

const HOST: &str = "keys.bookinfo.svc.cluster.local";
const ISSUER: &str = "http://keys.bookinfo.svc.cluster.local";
const ACCEPTED: &str = "accepted";
const NO_KEYS: &str = "Jwks remote fetch is failed";
const UNKNOWN_KEY: &str = "Jwks doesn't have key to match kid or alg from Jwt";

struct Story {
    mesh: YamlMesh,
    service: String,
    /// What the server has at `/keys`.
    jwks: Arc<Mutex<String>>,
    /// Its certificate in PEM.
    certificate: String,
}

impl Story {
    async fn start() -> Self {
        let (mut mesh, jwks) = (YamlMesh::start("").await, Arc::new(Mutex::new(Signer(1).jwks())));
        let plain = serve(mesh.servers[0].port(0), Arc::clone(&jwks)).await;
        let own = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
        let (chain, key) = (vec![own.cert.der().clone()], own.signing_key.serialize_der().try_into().unwrap());
        let tls = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let (http, https) =
            (plain.port(), origination::serve(tls.with_single_cert(chain, key).unwrap(), plain).await.port());
        let ports =
            format!("{{name: http, port: 80, targetPort: {http}}}, {{name: tls, port: 443, targetPort: {https}}}");
        let service = object("Service", "keys", &format!("selector: {{app: details, version: v1}}, ports: [{ports}]"));
        mesh.apply(&service).await;
        Self { mesh, service, jwks, certificate: own.cert.pem() }
    }

    async fn apply(&mut self, fields: &str, objects: &str) {
        let rule = authentication("ratings", &format!("issuer: '{ISSUER}', {fields}"));
        self.mesh.apply(&[&self.service, objects, &rule].concat()).await;
    }

    /// Returns the answer to a token of this key.
    async fn answer(&self, key: u8) -> String {
        let reply = Signer(key).call(&self.mesh.clients("ratings")[0], &json!({"iss": ISSUER})).await;
        if reply.status == 200 { ACCEPTED.into() } else { reply.body }
    }

    async fn fetches(&self, result: &str) -> u64 {
        metric(&self.mesh.servers[2].metrics().await, "isthmus_proxy_jwks_fetches_total", result)
    }
}

async fn serve(address: SocketAddr, jwks: Arc<Mutex<String>>) -> SocketAddr {
    let router = Router::new()
        .route("/keys", get(move || std::future::ready(jwks.lock().clone())))
        .route("/.well-known/openid-configuration", get(json!({"jwks_uri": format!("{ISSUER}/keys")}).to_string()))
        .route("/moved", get(Redirect::temporary("/keys")))
        .route("/large", get(Signer(1).jwks() + &" ".repeat(256 << 10)))
        .route("/silent", get(std::future::pending::<()>));
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

#[tokio::test]
async fn keys_are_discovered_once_and_a_rotation_refuses_no_new_token() {
    let mut story = Story::start().await;
    story.apply("timeout: 60s", "").await;
    eventually("the keys are fetched ahead of requests", || async {
        if story.fetches("success").await == 1 { Ok(()) } else { Err("they are not".into()) }
    })
    .await;
    assert_eq!([story.answer(1).await, story.answer(1).await], [ACCEPTED; 2]);
    assert_eq!(story.fetches("success").await, 1);
    *story.jwks.lock() = Signer(2).jwks();
    assert_eq!([story.answer(2).await, story.answer(1).await], [ACCEPTED, UNKNOWN_KEY]);
}

#[tokio::test]
async fn keys_outlast_a_broken_server_and_a_changed_rule_but_not_their_withdrawal() {
    let mut story = Story::start().await;
    story.apply("timeout: 60s", "").await;
    assert_eq!(story.answer(1).await, ACCEPTED);
    *story.jwks.lock() = "<h1>Maintenance</h1>".into();
    assert_eq!(story.answer(2).await, UNKNOWN_KEY);
    assert!(story.fetches("failure").await > 0);
    story.apply("timeout: 50s, forwardOriginalToken: true", "").await;
    assert_eq!(story.answer(1).await, ACCEPTED);
    *story.jwks.lock() = json!({"keys": []}).to_string();
    eventually("the key is withdrawn", || async {
        story.answer(2).await;
        if story.answer(1).await == UNKNOWN_KEY { Ok(()) } else { Err("it counts".into()) }
    })
    .await;
}

#[tokio::test]
async fn keys_come_only_from_a_direct_small_timely_and_trusted_answer() {
    let mut story = Story::start().await;
    for (url, timeout) in [
        (format!("{ISSUER}/moved"), "60s"),
        (format!("{ISSUER}/large"), "60s"),
        (format!("{ISSUER}/silent"), "50ms"),
        (format!("https://{HOST}/keys"), "60s"),
    ] {
        story.apply(&format!("jwksUri: '{url}', timeout: {timeout}"), "").await;
        assert_eq!(story.answer(1).await, NO_KEYS, "{url}");
    }
    let root = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&root, &story.certificate).unwrap();
    let spec = format!("host: keys, trafficPolicy: {{tls: {{mode: SIMPLE, caCertificates: {:?}}}}}", root.path());
    let rule = object("DestinationRule", "keys", &spec);
    story.apply(&format!("jwksUri: 'https://{HOST}/keys?anew', timeout: 60s"), &rule).await;
    assert_eq!(story.answer(1).await, ACCEPTED);
}

#[tokio::test]
async fn a_server_on_this_host_is_not_asked_under_any_name() {
    let mut story = Story::start().await;
    let local = serve(([127, 0, 0, 1], 0).into(), Arc::clone(&story.jwks)).await;
    let entries = static_entry("static.test", "HTTP", local)
        + &entry("dns.test", "HTTP", local.port(), "resolution: DNS, endpoints: [{address: localhost}]");
    let direct =
        ["127.0.0.1", "localhost", "2130706433", "[::ffff:127.0.0.1]"].map(|host| format!("{host}:{}", local.port()));
    for authority in direct.iter().map(String::as_str).chain(["static.test", "dns.test"]) {
        story.apply(&format!("jwksUri: 'http://{authority}/keys', timeout: 60s"), &entries).await;
        assert_eq!(story.answer(1).await, NO_KEYS, "{authority}");
    }
}
