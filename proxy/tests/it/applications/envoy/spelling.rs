//! No policy is passed by the spelling of a request.

use futures_util::{StreamExt, stream};
use isthmus_runtime::{identity::Identity, tls};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{
    process::{Envoy, cluster, extension, http_chain},
    raw::{self, Application, Outcome, RawRequest},
};
use crate::support::{
    ways::Way,
    yaml::{YamlMesh, mesh_config, security_object},
};

const PORT: u16 = 9100;
/// Requests that are on their way together.
const AT_ONCE: usize = 16;
const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: lenient, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: http, port: 9100}]}";

const DENY: &str = "action: DENY, rules: [
    {to: [{operation: {paths: [/admin, /admin/*, '/users/{*}/keys', '/jobs:purge', '*.env']}}]},
    {to: [{operation: {methods: [DELETE]}}]},
    {to: [{operation: {hosts: [admin.example]}}]},
    {when: [{key: 'request.headers[x-role]', values: [admin]}]}]";
const ALLOW: &str = "action: ALLOW, rules: [{
    to: [{operation: {paths: [/public, /public/*, '/users/{*}/name'], notPaths: [/public/secret],
                      methods: [GET, POST], hosts: [app.example]}}],
    when: [{key: 'request.headers[x-role]', notValues: [admin]}]}]";

/// Returns [`DENY`] and [`ALLOW`] with the matchers that Istio makes of them.
fn rbac_filters() -> [Value; 2] {
    let path = |kind: &str, text: &str| json!({ "url_path": { "path": { kind: text } } });
    let template = |text: &str| {
        let kind = "path.match.uri_template.v3.UriTemplateMatchConfig";
        json!({ "uri_template": extension(kind, json!({ "path_template": text })) })
    };
    let header = |name: &str, text: &str| json!({ "header": { "name": name, "string_match": { "exact": text, "ignore_case": name == ":authority" } } });
    let any = |rules: &[Value]| json!({ "or_rules": { "rules": rules } });
    let deny = any(&[
        any(&[path("exact", "/admin"), path("prefix", "/admin/"), template("/users/*/keys")]),
        any(&[path("exact", "/jobs:purge"), path("suffix", ".env")]),
        any(&[header(":method", "DELETE"), header(":authority", "admin.example"), header("x-role", "admin")]),
    ]);
    let allow = json!({ "and_rules": { "rules": [
        any(&[path("exact", "/public"), path("prefix", "/public/"), template("/users/*/name")]),
        any(&[header(":method", "GET"), header(":method", "POST")]),
        header(":authority", "app.example"),
        { "not_rule": any(&[path("exact", "/public/secret"), header("x-role", "admin")]) },
    ] } });
    [("DENY", deny), ("ALLOW", allow)].map(|(action, rule)| {
        let policies = json!({ "only": { "permissions": [rule], "principals": [{ "any": true }] } });
        extension("filters.http.rbac.v3.RBAC", json!({ "rules": { "action": action, "policies": policies } }))
    })
}

/// A sidecar and an Envoy, each before an application of its own.
struct Proxies {
    mesh: YamlMesh,
    envoy: Envoy,
    application: Application,
    /// For HTTP/1.1 and HTTP/2, with a certificate of the mesh.
    connectors: [TlsConnector; 2],
}

impl Proxies {
    async fn start(chains: &[Value]) -> Self {
        let mesh = YamlMesh::start(SERVICE).await;
        let (ours, envoys) = (mesh.servers[2].port(PORT), mesh.servers[2].port(PORT + 1));
        let (application, _) = (Application::start(ours).await, Application::start(envoys).await);
        let envoy = Envoy::start(&mesh, chains, vec![cluster("application", envoys)], false).await;
        let id = "spiffe://east.mesh.test/ns/bookinfo/sa/curl".parse().unwrap();
        let identity = Identity::new(mesh.east.ca.issue_local(&id).unwrap(), mesh.east.ca.trust_roots());
        let connectors = ["isthmus-http1/1", "isthmus-h2/1"]
            .map(|alpn| tls::client_config(&identity, tls::AllowedPeers::Any, &[alpn.as_bytes()]).into());
        Self { mesh, envoy, application, connectors }
    }

    async fn with_policies() -> Self {
        Self::start(&rbac_filters().map(|filter| http_chain(Some(filter), "DEFAULT"))).await
    }

    async fn enforce(&mut self, policy: &str) {
        self.mesh.apply(&(SERVICE.to_owned() + &security_object("AuthorizationPolicy", "only", policy))).await;
    }

    /// Returns the outcomes straight at the destination's sidecar, by the client's sidecar, and at a listener of Envoy.
    async fn send(&self, text: &str, is_http2: bool, listener: usize) -> [Outcome; 3] {
        let request = RawRequest::parse(text).to_bytes(is_http2);
        let tcp = TcpStream::connect(self.mesh.servers[2].port(15006)).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let name = format!("{PORT}.lenient.bookinfo.svc.clusterset.local").try_into().unwrap();
        let straight = self.connectors[usize::from(is_http2)].connect(name, tcp).await.unwrap();
        let by_sidecar = self.mesh.connect(Way::SameCluster, "bookinfo/lenient", PORT).await;
        let envoy = TcpStream::connect(self.envoy.listener(listener)).await.unwrap();
        tokio::join!(
            raw::send(straight, &request, true),
            raw::send(by_sidecar, &request, false),
            raw::send(envoy, &request, false)
        )
        .into()
    }
}

/// Returns the cell of the table for our outcome beside Envoy's.
fn cell(ours: &Outcome, envoys: &Outcome) -> &'static str {
    match (ours, envoys) {
        (Outcome::Passed(_), Outcome::Denied) => "laxer than Envoy",
        (Outcome::Passed(_), Outcome::Refused) => "pass!",
        (Outcome::Passed(_), _) if ours != envoys => "the applications see different requests",
        (Outcome::Passed(_), _) => "pass",
        (Outcome::Denied, Outcome::Passed(_)) => "403*",
        (Outcome::Denied, _) => "403",
        (Outcome::Refused, Outcome::Passed(_)) => "400*",
        (Outcome::Refused, _) => "400",
    }
}

/// Returns what differs from a row of the table under the policy with this index.
async fn faults_of(proxies: &Proxies, row: &str, index: usize) -> Vec<String> {
    let mut faults = vec![];
    let words: Vec<_> = row.split_whitespace().collect();
    let (versions, expected, rest) = (words[0], words[1 + index], words[3..].join(" "));
    let (request, end) = rest.split_once(" =>").unwrap_or((&rest, ""));
    for version in versions.split(',') {
        let [straight, by_sidecar, envoys] = proxies.send(request, version == "2", index).await;
        let is_seen = !matches!(&straight, Outcome::Passed(seen) if !format!(" {seen}").ends_with(end));
        let found = cell(&straight, &envoys);
        if found != expected || by_sidecar != straight || !is_seen {
            let all = format!("straight {straight:?}, by a sidecar {by_sidecar:?}, Envoy {envoys:?}");
            faults.push(format!("{row}\n    HTTP/{version}, policy {index}: {found}; {all}"));
        }
    }
    faults
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_spelling_gets_the_decision_of_the_table() {
    let table = std::fs::read_to_string("tests/it/applications/envoy/spellings.txt").unwrap();
    let rows: Vec<_> = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    assert!(rows.len() >= 300);
    let (mut proxies, mut faults) = (Proxies::with_policies().await, vec![]);
    for (index, policy) in [DENY, ALLOW].into_iter().enumerate() {
        proxies.enforce(policy).await;
        let checks = stream::iter(&rows).map(|row| faults_of(&proxies, row, index));
        faults.extend(checks.buffer_unordered(AT_ONCE).concat().await);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    let seen = proxies.application.0.lock();
    assert_eq!(seen.iter().find(|seen| seen.contains("/admin/smuggled")), None);
}

/// Returns the same random paths each time. `GENERATED_PATHS` sets their number.
fn generated_paths() -> impl Iterator<Item = String> {
    const PARTS: &str = r"/ / / /admin /public /secret /users/a /keys admin .env /.. /. . .. \ ; ;x ? % %2e %2E %2f %5C %25 %32 %61 %3b 2 e | {";
    let parts: Vec<_> = PARTS.split(' ').collect();
    let mut random = fastrand::Rng::with_seed(1);
    (0..std::env::var("GENERATED_PATHS").map_or(100, |count| count.parse().unwrap())).map(move |_| {
        let start = random.choice(["/", "/public", "/admin", "/users/a"]).unwrap().to_owned();
        (0..random.usize(1..8)).fold(start, |path, _| path + parts[random.usize(..parts.len())])
    })
}

/// Sends the generated paths, every other one over HTTP/2.
async fn send_generated(proxies: &Proxies, listener: usize) -> Vec<(String, [Outcome; 3])> {
    let sending = generated_paths().enumerate().map(|(number, path)| async move {
        let outcomes = proxies.send(&path, number % 2 == 0, listener).await;
        (path, outcomes)
    });
    stream::iter(sending).buffer_unordered(AT_ONCE).collect().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_generated_path_passes_that_envoy_stops() {
    let mut proxies = Proxies::with_policies().await;
    for (index, policy) in [DENY, ALLOW].into_iter().enumerate() {
        proxies.enforce(policy).await;
        for (path, [ours, by_sidecar, envoys]) in send_generated(&proxies, index).await {
            assert_eq!(ours, by_sidecar, "{path}");
            assert!(ours == envoys || !matches!(ours, Outcome::Passed(_)), "{path}: {ours:?}, Envoy {envoys:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mode_normalises_as_envoy_does_and_without_a_mode_or_a_policy_nothing_changes() {
    let modes = ["NONE", "BASE", "MERGE_SLASHES", "DECODE_AND_MERGE_SLASHES"];
    let mut proxies = Proxies::start(&modes.map(|mode| http_chain(None, mode))).await;
    assert_eq!(proxies.send("/a/../%62", false, 0).await[1], Outcome::Passed("GET app.example /a/../%62".into()));
    for (index, mode) in modes.into_iter().enumerate() {
        let config = mesh_config(&format!("pathNormalization: {{normalization: {mode}}}"));
        proxies.mesh.apply(&(SERVICE.to_owned() + &config)).await;
        for (path, [ours, _, envoys]) in send_generated(&proxies, index).await {
            let is_disguised = ours == Outcome::Refused && path.to_lowercase().replace("%2e", ".").contains(".;");
            // Envoy leaves two slashes of a path that has nothing else.
            let is_root = matches!(&envoys, Outcome::Passed(seen) if seen.split('?').next().unwrap().ends_with(" //"));
            assert!(ours == envoys || is_disguised || is_root, "{mode} {path}: {ours:?}, Envoy {envoys:?}");
        }
    }
}
