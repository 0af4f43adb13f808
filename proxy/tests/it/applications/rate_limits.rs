//! The kind RateLimit. Periods are so long that no token is added during a test.

use super::routes::{assert_answer, routes};
use crate::support::{echo::Client, metric, yaml::YamlMesh};

const ROUTES: &str = "
  http:
  - {name: second, match: [{uri: {prefix: /v2}}], route: [{V2}]}
  - {name: first, route: [{V1}]}";

pub fn rate_limit(spec: &str) -> String {
    let head = "---\napiVersion: isthmus.dev/v1alpha1\nkind: RateLimit\nmetadata: {name: limits, namespace: bookinfo}";
    format!("{head}\nspec:\n  {}\n", spec.trim())
}

fn with_routes(spec: &str) -> String {
    routes(ROUTES) + &rate_limit(spec)
}

pub async fn statuses(client: &Client, targets: &[&str]) -> Vec<u16> {
    let mut statuses = vec![];
    for target in targets {
        statuses.push(client.get(target, &[]).await.status);
    }
    statuses
}

const OF_EACH_PROXY: &str = "
  selector: {matchLabels: {app: details}}
  rules:
  - {name: key, match: {headers: {x-key: {}}}, perHeaders: [X-Key], requests: 2, period: 24h}
  - {name: login, match: {path: {exact: /login}, callers: [bookinfo/curl]}, per: [Caller], requests: 1, period: 24h}
  - {name: route, match: {routes: [second], hosts: [details], ports: [9080]}, per: [Path], requests: 1, period: 24h}
  - {name: others, match: {callers: ['shop/*']}, requests: 1, period: 24h}";

#[tokio::test]
async fn a_proxy_limits_by_header_caller_route_and_path() {
    let mut mesh = YamlMesh::start(&with_routes(OF_EACH_PROXY)).await;
    let clients = mesh.clients("details");
    for (client, key) in clients.iter().zip(["a", "b", "c", "d", "e", "f"]) {
        for remaining in ["1", "0"] {
            let reply = client.get("/", &[("x-key", key)]).await;
            assert_eq!([reply.header("ratelimit-remaining"), reply.received().workload], [remaining, "details-v1"]);
        }
        let reply = client.get("/", &[("x-key", key), ("x-key", "other")]).await;
        assert_answer(client, &reply, (429, "8"), "the rate limit key is exceeded");
        assert_eq!(reply.header("ratelimit-policy"), "\"key\";q=2;w=86400");
        assert_eq!(reply.header("ratelimit"), format!("\"key\";r=0;t={}", reply.header("retry-after")));
    }
    assert_eq!(metric(&mesh.servers[0].metrics().await, "istio_requests_total", "response_flags=\"RL\""), 6);
    for of_cluster in [&clients[0], &clients[3]] {
        assert_eq!(statuses(of_cluster, &["/login", "/a/..//%6cogin?b", "/other"]).await, [200, 429, 200]);
    }
    assert_eq!(statuses(&clients[0], &["/v2/a", "/v2/b", "/v2/a"]).await, [200, 200, 429]);
    assert_eq!(statuses(&mesh.clients("ratings")[0], &["/login", "/login"]).await, [200, 200]);
    mesh.apply(&with_routes(&OF_EACH_PROXY.replace("requests: 2", "requests: 3"))).await;
    assert_eq!(statuses(&clients[0], &["/login"]).await, [429], "the other rules keep their buckets");
    mesh.apply(&with_routes("{direction: Outbound, rules: [{name: a, per: [Route], requests: 1, period: 24h}]}")).await;
    assert_eq!(statuses(&clients[3], &["/login", "/v2", "/"]).await, [200, 200, 429]);
    mesh.apply("").await;
    assert_eq!(statuses(&clients[3], &["/", "/"]).await, [200, 200]);
}

#[tokio::test]
async fn proxies_share_a_limit_and_fail_as_it_says() {
    let limit = |mode: &str, requests: u32| {
        let rules = format!("[{{name: all, requests: {requests}, period: 24h}}]");
        with_routes(&format!("{{scope: Cluster, timeout: 10s, failureMode: {mode}, rules: {rules}}}"))
    };
    let mut mesh = YamlMesh::start(&limit("Closed", 3)).await;
    let client = &mesh.clients("details")[0];
    assert_eq!(statuses(client, &["/v1", "/v2", "/v1", "/v2", "/v1"]).await, [200, 200, 200, 429, 429]);
    mesh.east.fake_control.refuse_tokens();
    for (mode, expected) in [("Open", [200, 200, 200]), ("Local", [200, 200, 429]), ("Closed", [500, 500, 500])] {
        mesh.apply(&limit(mode, 1)).await;
        assert_eq!(statuses(client, &["/v1", "/v2", "/v1"]).await, expected, "{mode}");
    }
}
