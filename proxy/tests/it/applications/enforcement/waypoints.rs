//! A workload that is bound to a waypoint judges every call twice.

use isthmus_mesh::ports::EXPLICIT_PROXY;

use super::*;
use crate::{
    applications::egress::{entry, object, static_entry},
    support::{PORT, echo::serve_tcp},
};

const WAYPOINT: &str = "
---
apiVersion: v1
kind: Namespace
metadata: {name: bookinfo, labels: {istio.io/use-waypoint: waypoint}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: waypoint, namespace: bookinfo}
spec: {gatewayClassName: istio-waypoint, listeners: [{name: mesh, port: 15008, protocol: HBONE}]}
";

#[tokio::test]
async fn the_policies_of_the_waypoint_and_those_of_the_workload_must_both_allow() {
    let mut mesh = YamlMesh::start(WAYPOINT).await;
    let from_waypoint = FROM_CURL.replace("curl", "waypoint");
    for (first, second, path, expected) in [
        (FROM_CURL, &*from_waypoint, "/", "++++ ++++"),
        (FROM_CURL, FROM_CURL, "/", "---- ----"),
        (DENY_WEST, &*from_waypoint, "/", "++++ ----"),
        (ALLOW_PUBLIC, &*from_waypoint, "/public", "+++- +++-"),
        (ALLOW_PUBLIC, &*from_waypoint, "/admin", "---- ----"),
    ] {
        let first = format!("targetRefs: [{{kind: Service, name: ratings}}], {first}");
        let objects = [WAYPOINT.to_owned(), security_object("AuthorizationPolicy", "first", &first), policy(second)];
        mesh.apply(&objects.concat()).await;
        assert_eq!(decisions(&mesh, "ratings", path).await, expected, "{first} {second} {path}");
    }
}

#[tokio::test]
async fn services_with_the_same_pods_have_their_own_policies() {
    let ports = "ports: [{name: http, port: 9080}, {name: tcp, port: 9000}]";
    let objects = [
        WAYPOINT,
        &object("Service", "public", &format!("selector: {{app: ratings}}, {ports}")),
        "---\n{apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: public, namespace: bookinfo}}",
        &policy("targetRefs: [{kind: Service, name: ratings}]"),
    ]
    .concat();
    let mut mesh = YamlMesh::start(&objects).await;
    let open =
        security_object("AuthorizationPolicy", "open", "targetRefs: [{kind: Service, name: public}], rules: [{}]");
    for added in ["", &open] {
        mesh.apply(&format!("{objects}{added}")).await;
        assert_eq!(decisions(&mesh, "ratings", "/").await, "---- ----");
        assert_eq!(mesh.clients("public")[0].get("/", &[]).await.status, 200);
        assert_eq!(mesh.echo.take().len(), 1);
        assert!(open_tcp(&mesh, Way::SameCluster, "public").await.is_some());
    }
}

#[tokio::test]
async fn a_call_to_the_address_of_a_pod_does_not_count_as_the_waypoint() {
    let mut mesh = YamlMesh::start("").await;
    let by_address =
        entry("pod.test", "HTTP", PORT, &format!("resolution: NONE, addresses: [{}]", ratings(&mesh).address));
    let client = mesh.client(Way::SameCluster, Speaks::Http1, &ratings(&mesh).address.to_string());
    for (account, expected) in [("waypoint", 403), ("curl", 200)] {
        mesh.apply(&[WAYPOINT, &by_address, &policy(&FROM_CURL.replace("curl", account))].concat()).await;
        assert_eq!(client.get("/", &[]).await.status, expected, "{account}");
    }
}

#[tokio::test]
async fn the_client_enforces_the_policies_of_a_host_outside_the_mesh() {
    let mut mesh = YamlMesh::start("").await;
    let outside = mesh.echo.serve(([127, 0, 0, 1], 0).into(), "outside").await;
    let database = mesh.callers[0].port(TCP_PORT);
    serve_tcp(database, "outside").await;
    let route = "hosts: [ratings], http: [{route: [{destination: {host: api.test}}]}]";
    let rewrite = "hosts: [api.test], http: [{rewrite: {uri: /public}, route: [{destination: {host: api.test}}]}]";
    let objects = [
        WAYPOINT,
        &static_entry("api.test", "HTTP", outside),
        &static_entry("db.test", "TCP", database),
        &object("VirtualService", "around", route),
        &object("VirtualService", "rewrite", rewrite),
    ]
    .concat();
    let [api, db] =
        ["api", "db"].map(|name| format!("{{group: networking.istio.io, kind: ServiceEntry, name: {name}.test}}"));
    let mut earlier: Option<TcpStream> = None;
    for (rules, expected, has_tcp) in [
        (FROM_CURL, [true, true], true),
        (&*FROM_CURL.replace("curl", "other"), [false, false], false),
        (ALLOW_PUBLIC, [true, false], false),
        (DENY_ADMIN, [true, false], false),
    ] {
        mesh.apply(&format!("{objects}{}", policy(&format!("targetRefs: [{api}, {db}], {rules}")))).await;
        let direct = [Speaks::Http1, Speaks::Http2].map(|speaks| mesh.client(Way::SameCluster, speaks, "api.test"));
        for client in direct.iter().chain(&mesh.clients("ratings")[..1]) {
            for (path, expected) in ["/public", "/admin"].into_iter().zip(expected) {
                assert_eq!(is_allowed(client, &client.get(path, &[]).await), expected, "{rules} {path} {client:?}");
            }
        }
        if let Some(mut stream) = earlier {
            assert_eq!(read_until(&mut stream, "never").await, None, "a new policy ends an open connection");
        }
        let mut stream = TcpStream::connect(mesh.callers[0].port(EXPLICIT_PROXY)).await.unwrap();
        let status = status_of(&mut stream, "CONNECT db.test:80 HTTP/1.1\r\nHost: db.test:80\r\n\r\n").await;
        assert_eq!(status == Some(200), has_tcp, "{rules}");
        earlier = has_tcp.then_some(stream);
    }
}
