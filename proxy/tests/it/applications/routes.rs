//! The matches and actions of a VirtualService, for each protocol, in one cluster and across two.

use std::{cell::Cell, collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{
    echo::{Client, Reply, Speaks},
    eventually, metric,
    ways::Way,
    yaml::{TCP_PORT, TLS_PORT, YamlMesh},
};

/// Returns the objects for `details` with these rules. `V1` and `V2` stand for destinations.
pub fn routes(rules: &str) -> String {
    let object = |kind| {
        format!(
            "---\napiVersion: networking.istio.io/v1\nkind: {kind}\nmetadata: {{name: details, namespace: bookinfo}}\nspec:\n"
        )
    };
    let subsets =
        "  host: details\n  subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]\n";
    let to = |subset| format!("destination: {{host: details, subset: {subset}}}");
    let rules = rules.replace("V1", &to("v1")).replace("V2", &to("v2"));
    [&object("DestinationRule"), subsets, &object("VirtualService"), "  hosts: [details]", &rules, "\n"].concat()
}

/// Checks a response of a proxy: its status and text, in the form of the client's protocol.
#[track_caller]
pub fn assert_answer(client: &Client, reply: &Reply, (status, grpc_status): (u16, &str), text: &str) {
    let is_right = match client.speaks {
        Speaks::Grpc => reply.header("grpc-status") == grpc_status && reply.header("grpc-message").contains(text),
        _ => reply.status == status && reply.body.contains(text),
    };
    assert!(is_right, "{client:?}: {reply:?}");
}

const CHANGES: &str = r"
  http:
  - match:
    - {headers: {end-user: {regex: 'ja.+'}}, withoutHeaders: {x-old: {}}}
    - {uri: {exact: /new}, ignoreUriCase: true, queryParams: {v: {exact: '2'}}, sourceLabels: {app: curl}}
    - {sourceNamespace: other}
    route: [{V2}]
  - match: [{uri: {prefix: /old/}}]
    rewrite: {uri: /new/, authority: books.example}
    headers:
      request: {set: {x-set: '%REQ(x-gone)% 5%%'}, add: {x-list: route}, remove: [x-gone]}
      response: {set: {x-by: '%RESP(x-served-by)%'}, remove: [x-served-by]}
    route: [{V1, headers: {request: {add: {x-list: destination}}}}]
  - match: [{uri: {prefix: /swap}}]
    rewrite: {uriRegexRewrite: {match: '/swap/(\w+)/(\w+)', rewrite: '/\2/\1'}}
    route: [{destination: {host: ratings}}]
  - match: [{method: {exact: POST}}]
    mirrors: [{V2}, {destination: {host: ratings}, percentage: {value: 0}}]
    route: [{V1}]
  - route: [{V1, weight: 1}, {V2, weight: 0}]";

#[tokio::test]
async fn requests_are_matched_changed_and_mirrored() {
    let mesh = YamlMesh::start(&routes(CHANGES)).await;
    for client in mesh.clients("details") {
        let jason = ("end-user", "jason");
        let requests = [
            ("/", &[jason][..], "v2"),
            ("/", &[jason, ("x-old", "1")], "v1"),
            ("/NEW?v=2", &[], "v2"),
            ("/new", &[], "v1"),
        ];
        for (target, headers, version) in requests {
            assert_eq!(client.get(target, headers).await.received().workload, format!("details-{version}"), "{target}");
        }
        let reply = client.get("/old/7?q", &[("x-gone", "\"a\""), ("x-set", "own"), ("x-list", "own")]).await;
        let seen = reply.received();
        assert_eq!([&seen.authority, &seen.target], ["books.example", "/new/7?q"]);
        assert_eq!(
            ["x-set", "x-list", "x-gone"].map(|name| seen.header(name)),
            ["\"a\" 5%", "own,route,destination", ""]
        );
        assert_eq!(["x-by", "x-served-by"].map(|name| reply.header(name)), ["details-v1", ""]);
        let seen = client.get("/swap/a/b", &[]).await.received();
        assert_eq!([seen.workload, seen.target], ["ratings-v1", "/b/a"]);
        mesh.echo.take();
        let body = "x".repeat(100_000);
        assert!(client.send("POST", "/", &[("x-hang-details-v2", "1")], &body).await.received().body == body);
        let copy = || mesh.echo.take().into_iter().find(|seen| seen.workload != "details-v1");
        let copy = eventually("the mirror gets a copy", || async { copy().ok_or(format!("{client:?}")) }).await;
        assert_eq!(
            [copy.workload, copy.authority],
            ["details-v2", "details.bookinfo.svc.clusterset.local-shadow:9080"]
        );
        assert!(copy.body == body);
    }
}

const ANSWERS: &str = "
  http:
  - {match: [{uri: {exact: /moved}}], redirect: {uri: /new, authority: books.example, redirectCode: 308}}
  - {match: [{uri: {exact: /direct}}], directResponse: {status: 403, body: {string: closed}}}
  - {match: [{uri: {exact: /abort}}], fault: {abort: {httpStatus: 503, percentage: {value: 100}}}, route: [{V1}]}
  - {match: [{uri: {exact: /grpc}}], fault: {abort: {grpcStatus: NOT_FOUND, percentage: {value: 100}}}, route: [{V1}]}
  - {match: [{uri: {exact: /delay}}], fault: {delay: {fixedDelay: 1ms, percentage: {value: 100}}}, route: [{V1}]}
  - {match: [{uri: {exact: /slow}}], timeout: 5ms, route: [{V2}]}
  - {match: [{uri: {exact: /port}}], route: [{destination: {host: ratings, port: {number: 80}}}]}
  - match: [{uri: {exact: /cors}}]
    corsPolicy: {allowOrigins: [{exact: 'https://a'}], allowMethods: [PUT], maxAge: 1m}
    route: [{V1}]";

#[tokio::test]
async fn routes_answer_in_the_protocol_of_the_client() {
    let mesh = YamlMesh::start(&routes(ANSWERS)).await;
    for client in mesh.clients("details") {
        for (target, statuses, text) in [
            ("/direct", (403, "7"), "closed"),
            ("/abort", (503, "14"), "fault filter abort"),
            ("/grpc", (200, "5"), "fault filter abort"),
            ("/slow", (504, "4"), "timeout of 5ms"),
            ("/port", (503, "14"), "Service bookinfo/ratings has no port 80; it has"),
            ("/other", (404, "12"), "no route of bookinfo/details matches"),
        ] {
            assert_answer(&client, &client.get(target, &[("x-hang", "1")]).await, statuses, text);
        }
        let own_timeout = [("x-hang", "1"), ("x-envoy-upstream-rq-timeout-ms", "2")];
        assert_answer(&client, &client.get("/slow", &own_timeout).await, (504, "4"), "timeout of 2ms");
        let reply = client.get("/moved?q", &[]).await;
        assert_eq!((reply.status, &*reply.header("location")), (308, "http://books.example/new?q"));
        assert_eq!(client.get("/delay", &[]).await.received().target, "/delay");
        for (method, origin, expected) in [
            ("OPTIONS", "https://a", ["https://a", "60", ""]),
            ("OPTIONS", "https://b", ["", "", "details-v1"]),
            ("PUT", "https://a", ["https://a", "", "details-v1"]),
        ] {
            let reply =
                client.send(method, "/cors", &[("origin", origin), ("access-control-request-method", "PUT")], "").await;
            let names = ["access-control-allow-origin", "access-control-max-age", "x-served-by"];
            assert_eq!(names.map(|name| reply.header(name)), expected);
        }
    }
    let metrics = mesh.callers[0].metrics().await;
    let count = |flag| metric(&metrics, "istio_requests_total", &format!("response_flags=\"{flag}\""));
    assert_eq!(["DI", "FI", "NC"].map(count), [3, 6, 3]);
}

#[tokio::test]
async fn the_name_of_a_destination_decides_whether_requests_leave_the_cluster() {
    let rules = "
  http:
  - {match: [{uri: {exact: /set}}], route: [{destination: {host: details.bookinfo.svc.clusterset.local}}]}
  - route: [{destination: {host: details.bookinfo.svc.cluster.local}}]";
    let mesh = YamlMesh::start(&routes(rules)).await;
    let client =
        |domain| mesh.client(Way::OtherCluster, Speaks::Http1, &format!("details.bookinfo.svc.{domain}.local:9080"));
    assert_eq!(client("cluster").get("/set", &[]).await.status, 200);
    assert_eq!(client("clusterset").get("/local", &[]).await.status, 503);
}

fn client_hello(name: &'static str) -> Vec<u8> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    config.max_fragment_size = Some(64);
    let (mut connection, mut hello) =
        (rustls::ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap(), vec![]);
    while connection.wants_write() {
        connection.write_tls(&mut hello).unwrap();
    }
    hello
}

#[tokio::test]
async fn connections_are_routed_by_server_name_port_and_subnet() {
    let rules = "
  tls: [{match: [{sniHosts: [details]}], route: [{V2}]}]
  tcp:
  - {match: [{destinationSubnets: [192.0.2.0/24]}], route: [{V2}]}
  - {match: [{port: 9000, destinationSubnets: [127.0.0.0/8]}], route: [{V2, weight: 0}, {V1, weight: 1}]}
  - route: [{destination: {host: ratings, port: {number: 9000}}}]";
    let mesh = YamlMesh::start(&routes(rules)).await;
    for way in [Way::SameCluster, Way::OtherCluster] {
        for (port, sent, workload) in [
            (TCP_PORT, vec![], "details-v1\n"),
            (TLS_PORT, client_hello("details"), "details-v2\n"),
            (TLS_PORT, client_hello("other"), "ratings-v1\n"),
            (TLS_PORT, b"no TLS\n".to_vec(), "ratings-v1\n"),
        ] {
            let (mut tcp, mut received) = (mesh.connect(way, "bookinfo/details", port).await, vec![]);
            tcp.write_all(&sent).await.and(tcp.shutdown().await).unwrap();
            tcp.read_to_end(&mut received).await.unwrap();
            assert!(
                received == [workload.as_bytes(), &sent].concat(),
                "{workload}{:.20}",
                String::from_utf8_lossy(&received)
            );
        }
    }
}

#[tokio::test]
async fn changing_objects_under_load_loses_no_request() {
    let limit = super::rate_limits::rate_limit("rules: [{name: all, requests: 1000000}]");
    let versions = [
        routes("\n  http: [{route: [{V1}]}]"),
        routes("\n  http: [{route: [{V2}], mirrors: [{V1}]}]")
            .replace(": v2, labels", ": new, labels")
            .replace("subset: v2", "subset: new"),
        routes("\n  http: [{route: [{destination: {host: ratings}}], timeout: 50s}]") + &limit,
        String::new(),
    ];
    let (mut mesh, answers, is_over) = (YamlMesh::start("").await, &Cell::new(0), &Cell::new(false));
    let load = join_all(mesh.clients("details").into_iter().map(|client| async move {
        let mut workloads = BTreeSet::new();
        while !is_over.get() {
            workloads.insert(client.send("POST", "/", &[], "order").await.received().workload);
            answers.set(answers.get() + 1);
        }
        workloads
    }));
    let changes = async {
        for yaml in versions.iter().cycle().take(12) {
            assert_eq!(mesh.apply(yaml).await, []);
            let enough = answers.get() + 20;
            eventually("requests pass", || async { (answers.get() >= enough).then_some(()).ok_or(String::new()) })
                .await;
        }
        is_over.set(true);
    };
    let (workloads, ()) = tokio::join!(load, changes);
    assert_eq!(workloads.into_iter().flatten().collect::<BTreeSet<_>>().len(), 3);
}
