//! RequestAuthentication at sidecars and at an ingress: answers, headers, and claims in policies and routes.

mod http_proxy;
mod keys;
mod trailers;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{
    echo::{Client, Reply, Speaks},
    ways::Way,
    yaml::{TCP_PORT, YamlMesh, security_object},
};

/// A signing key. Its number is its `kid`.
pub struct Signer(pub u8);

impl Signer {
    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self.0; 32]).unwrap()
    }

    pub fn jwks(&self) -> String {
        let x = URL_SAFE_NO_PAD.encode(self.pair().public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x, "kid": self.0.to_string()}]}).to_string()
    }

    pub fn token(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.0.to_string()), ..Header::new(Algorithm::EdDSA) };
        let key = EncodingKey::from_ed_der(self.pair().to_pkcs8v1().unwrap().as_ref());
        jsonwebtoken::encode(&header, claims, &key).unwrap()
    }

    async fn call(&self, client: &Client, claims: &Value) -> Reply {
        client.get("/", &[("authorization", &format!("Bearer {}", self.token(claims)))]).await
    }
}

fn authentication(app: &str, rule: &str) -> String {
    let spec = format!("selector: {{matchLabels: {{app: {app}}}}}, jwtRules: [{{{rule}}}]");
    security_object("RequestAuthentication", "tokens", &spec)
}

pub fn inline(app: &str, fields: &str) -> String {
    authentication(app, &format!("issuer: a, jwks: '{}', {fields}", Signer(1).jwks()))
}

#[tokio::test]
async fn a_request_without_a_token_passes_and_one_with_a_bad_token_does_not() {
    let fields = "audiences: [shop], outputClaimToHeaders: [{header: x-user, claim: sub}]";
    let mesh = YamlMesh::start(&inline("ratings", fields)).await;
    for client in mesh.clients("ratings") {
        let anonymous = client.get("/", &[("x-user", "forged"), ("x_user", "forged")]).await.received();
        assert_eq!(["x-user", "x_user"].map(|name| anonymous.header(name)), ["", ""]);
        let known = Signer(1).call(&client, &json!({"iss": "a", "aud": "shop", "sub": "ada"})).await.received();
        assert_eq!(["x-user", "authorization"].map(|name| known.header(name)), ["ada", ""]);
        for (claims, status, grpc_status, text) in [
            (json!({"iss": "a", "aud": "shop", "exp": 1}), 401, "16", "Jwt is expired"),
            (json!({"iss": "a", "aud": "bank"}), 403, "7", "Audiences in Jwt are not allowed"),
        ] {
            let reply = Signer(1).call(&client, &claims).await;
            match client.speaks {
                Speaks::Grpc => assert_eq!(reply.header("grpc-status"), grpc_status),
                _ => assert_eq!((reply.status, &*reply.body), (status, text)),
            }
            let challenge = format!("Bearer realm=\"http://{}/\", error=\"invalid_token\"", client.authority);
            assert_eq!(reply.header("www-authenticate"), challenge);
        }
        assert_eq!(mesh.echo.take().len(), 2);
    }
    assert_eq!(Signer(2).call(&mesh.clients("details")[0], &json!({})).await.status, 200, "it is not selected");
}

#[tokio::test]
async fn policies_read_nested_and_space_delimited_claims() {
    let rules = "rules: [{from: [{source: {requestPrincipals: [a/ada]}}]}, \
                 {when: [{key: 'request.auth.claims[realm][roles]', values: [admin]}]}]";
    let policy = security_object("AuthorizationPolicy", "admins", rules);
    let mesh = YamlMesh::start(&(inline("ratings", "spaceDelimitedClaims: [realm.roles]") + &policy)).await;
    let client = &mesh.clients("ratings")[0];
    assert_eq!(client.get("/", &[]).await.status, 403);
    for (subject, roles, status) in [("ada", "", 200), ("bob", "user admin", 200), ("bob", "user", 403)] {
        let claims = json!({"iss": "a", "sub": subject, "realm": {"roles": roles}});
        assert_eq!(Signer(1).call(client, &claims).await.status, status, "{claims}");
    }
}

/// A service that leaves the protocol of a port of `ratings` open.
const UNDECLARED: &str = "---
apiVersion: v1
kind: Service
metadata: {name: alias, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: tcp, port: 8000, targetPort: 9080}]}
";

#[tokio::test]
async fn a_required_token_cannot_be_left_out_and_a_denial_holds_for_each_token() {
    let rules = format!("issuer: a, jwks: '{0}', presence: REQUIRED}}, {{issuer: b, jwks: '{0}'", Signer(1).jwks());
    let deny =
        "action: DENY, rules: [{from: [{source: {requestPrincipals: [b/eve]}}], to: [{operation: {ports: ['9080']}}]}]";
    let mut mesh =
        YamlMesh::start(&(authentication("ratings", &rules) + &security_object("AuthorizationPolicy", "eve", deny)))
            .await;
    let client = &mesh.clients("ratings")[0];
    let refused = client.get("/", &[]).await;
    assert_eq!((refused.status, &*refused.body), (401, "Jwt is missing"));
    assert!(!refused.header("www-authenticate").contains("error"));
    let ann = format!("Bearer {}", Signer(1).token(&json!({"iss": "a", "sub": "ann"})));
    for (subject, status) in [("bob", 200), ("eve", 403)] {
        let target = format!("/?access_token={}", Signer(1).token(&json!({"iss": "b", "sub": subject})));
        assert_eq!(client.get(&target, &[("authorization", &ann)]).await.status, status);
    }

    mesh.apply(&(authentication("ratings", &rules) + UNDECLARED)).await;
    for (service, port, is_served) in [("bookinfo/alias", 8000, false), ("bookinfo/ratings", TCP_PORT, true)] {
        let mut stream = mesh.connect(Way::SameCluster, service, port).await;
        stream.write_all(b"GET\t/admin\r\n\r\n").await.unwrap();
        assert_eq!(stream.read_u8().await.is_ok(), is_served, "{service}");
    }
}

const ROUTES: &str = "---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec: {servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge, namespace: bookinfo}
spec:
  hosts: ['*']
  gateways: [edge]
  http:
  - match:
    - headers: {'@request.auth.claims.realm.Groups': {exact: beta}}
    - headers: {'@request.auth.claims[shop.test/plan][name]': {prefix: gold}}
    route: [{destination: {host: ratings, port: {number: 9080}}}]
  - {match: [{withoutHeaders: {'@request.auth.claims.iss': {exact: a}}}], directResponse: {status: 402}}
";

#[tokio::test]
async fn an_ingress_routes_by_the_claims_that_it_has_verified() {
    let mesh = YamlMesh::start(&(inline("ingress", "") + ROUTES)).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let client = Client { to: ingress.port(8080), authority: "shop.test".into(), speaks: Speaks::Http1 };
    assert_eq!(client.get("/", &[]).await.status, 402);
    for (claims, status) in [
        (json!({"iss": "a", "realm": {"Groups": ["all", "beta"]}}), 200),
        (json!({"iss": "a", "shop.test/plan": {"name": "golden"}}), 200),
        (json!({"iss": "a", "realm": {"groups": "beta"}}), 404),
    ] {
        assert_eq!(Signer(1).call(&client, &claims).await.status, status, "{claims}");
        assert_eq!(Signer(2).call(&client, &claims).await.status, 401);
    }
}
