//! Logins at routes and Gateways: requirements of `jwt_authn`, and the example that replaces Envoy's filter `oauth2`.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{
    envoy::authorizer::{Answer, Authorizer},
    filter_settings::{envoy_filter, gateway},
    ingress::tls::Authority,
    jwt::Signer,
};
use crate::support::{
    echo::{Client, Speaks},
    ways::Way,
    yaml::{YamlMesh, mesh_config},
};

const FILTER: &str = "
  - applyTo: HTTP_FILTER
    patch:
      operation: INSERT_FIRST
      value:
        name: tokens
        typed_config:
          '@type': v3.JwtAuthentication
          providers: {a: {issuer: a, local_jwks: {inline_string: 'KEYS'}}}
          requirement_map: {user: {provider_name: a}}";
const SETTING: &str = "
  - applyTo: HTTP_ROUTE
    match: {context: GATEWAY, routeConfiguration: {MATCH}}
    patch: {operation: MERGE, value: {typed_per_filter_config: {tokens: {'@type': v3.PerRouteConfig, FIELD}}}}";
const REWRITE: &str = r#"
  - applyTo: HTTP_FILTER
    patch:
      operation: ADD
      value:
        name: rewrite
        typed_config:
          '@type': v3.Lua
          inline_code: |
            function envoy_on_request(handle)
              if handle:headers():get(":path") == "/public/moved" then handle:headers():replace(":path", "/") end
            end"#;
const SITE: &str = "
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: NAME, namespace: bookinfo}
spec:
  servers:
  - {port: {number: 80, protocol: HTTP}, hosts: [NAME.test]}
  - {port: {number: 443, protocol: HTTPS}, hosts: [NAME.test], tls: {mode: SIMPLE, credentialName: NAME.test}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: NAME, namespace: bookinfo}
spec: {hosts: [NAME.test], gateways: [NAME], http: [{route: [{destination: {host: details, port: {number: 9080}}}]}]}
";

fn setting(matching: &str, field: &str) -> String {
    SETTING.replace("MATCH", matching).replace("FIELD", field)
}

fn with_filter(patches: &[&str]) -> String {
    envoy_filter("ingress", &(FILTER.replace("KEYS", &Signer(1).jwks()) + &patches.concat()))
}

#[tokio::test]
async fn the_final_route_decides_which_token_a_request_needs() {
    let everywhere = setting("", "requirement_name: user");
    let exemption = setting("vhost: {route: {name: public}}", "disabled: true");
    let misspelt = setting("vhost: {name: '*:80'}", "requirement_name: users");
    let mesh = YamlMesh::start(&(gateway("") + &with_filter(&[&everywhere, &exemption, &misspelt, REWRITE]))).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let token = format!("Bearer {}", Signer(1).token(&json!({"iss": "a"})));
    for (host, path, statuses) in [
        ("www.test", "/", [401, 200]),
        ("www.test", "/public/a", [200, 200]),
        ("www.test", "/public/..%2Fadmin", [401, 200]),
        ("www.test", "/public/moved", [401, 200]),
        ("other.test", "/", [403, 403]),
    ] {
        let client = Client { to: ingress.port(8080), authority: host.into(), speaks: Speaks::Http1 };
        let replies = [client.get(path, &[]).await, client.get(path, &[("authorization", &token)]).await];
        assert_eq!(replies.map(|reply| reply.status), statuses, "{host}{path}");
    }
}

#[tokio::test]
async fn a_patch_for_a_gateway_applies_only_to_its_https_servers() {
    let authority = Authority::new();
    let sites = ["shop", "blog"].map(|name| SITE.replace("NAME", name)).concat();
    let filter = with_filter(&[&setting("gateway: bookinfo/shop, portNumber: 443", "requirement_name: user")]);
    let objects = sites + &authority.secrets(&["shop.test", "blog.test"]);
    let mut mesh = YamlMesh::start(&(objects.clone() + &filter)).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8443).await;
    for (server_name, host, status) in
        [("shop.test", "shop.test", 401), ("blog.test", "blog.test", 200), ("blog.test", "shop.test", 421)]
    {
        assert_eq!(authority.https(ingress.port(8443), server_name, None).await.status(host).await, Some(status));
    }
    mesh.apply(&(objects + &filter.replace(", portNumber: 443", ""))).await;
    let plain = Client { to: ingress.port(8080), authority: "shop.test".into(), speaks: Speaks::Http1 };
    assert_eq!(plain.get("/", &[]).await.status, 200);
}

#[tokio::test]
async fn the_example_takes_a_browser_through_a_login() {
    let mut mesh = YamlMesh::start("").await;
    let address = SocketAddr::from((mesh.callers[0].address, 4180));
    let authorizer = Authorizer::start(address).await;
    let values = include_str!("../../../../deploy/examples/login/values.yaml");
    let values = values.replace("oauth2-proxy.login.svc.cluster.local", &address.ip().to_string());
    let values: Value = serde_saphyr::from_str(&values).unwrap();
    let providers = mesh_config(&format!("extensionProviders: {}", values["meshConfig"]["extensionProviders"]));
    let policy = include_str!("../../../../deploy/examples/login/policy.yaml").replace("productpage", "details");
    mesh.apply(&(policy + &providers)).await;
    let browser = &mesh.clients("details")[0];

    *authorizer.answer.lock() = Answer::Http(302, &[("location", "https://id.test/"), ("set-cookie", "csrf=1")]);
    assert_eq!(browser.get("/health", &[]).await.status, 200);
    let reply = browser.get("/cart", &[]).await;
    assert_eq!([reply.header("location"), reply.header("set-cookie")], ["https://id.test/", "csrf=1"]);

    *authorizer.answer.lock() = Answer::Http(302, &[("location", "/cart"), ("set-cookie", "session=1")]);
    assert_eq!(browser.get("/oauth2/callback?code=7", &[("cookie", "csrf=1")]).await.header("set-cookie"), "session=1");
    let check = authorizer.last_check.lock().take().unwrap();
    assert!(check["request"].contains("/oauth2/callback?code=7") && check["cookie"] == "csrf=1", "{check:?}");

    *authorizer.answer.lock() = Answer::Http(200, &[("authorization", "Bearer id"), ("set-cookie", "session=2")]);
    let reply = browser.get("/cart", &[("cookie", "session=1"), ("authorization", "Bearer own")]).await;
    assert_eq!([reply.received().header("authorization"), reply.header("set-cookie")], ["Bearer id", "session=2"]);
}
