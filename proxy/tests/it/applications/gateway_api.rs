//! Routes of the Gateway API that are attached to a Service, in one cluster and across two.

use tokio::io::{AsyncBufReadExt, BufReader};

use crate::support::{
    ways::Way,
    yaml::{TCP_PORT, YamlMesh},
};

const ROUTES: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: details, namespace: bookinfo}
spec:
  parentRefs: [{group: '', kind: Service, name: details, port: 9080}]
  rules:
    - matches: [{path: {value: /old}}]
      filters:
        - {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}
        - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Share, value: 100%}]}}
      backendRefs: [{name: ratings, port: 9080}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: details, namespace: bookinfo}
spec:
  parentRefs: [{group: '', kind: Service, name: details, port: 9080}]
  rules:
    - matches: [{method: {method: Rate}}]
      backendRefs: [{group: multicluster.x-k8s.io, kind: ServiceImport, name: ratings, port: 9080}]
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {name: details, namespace: bookinfo}
spec:
  parentRefs: [{group: '', kind: Service, name: details, port: 9000}]
  rules: [{backendRefs: [{name: ratings, port: 9000}]}]
";

#[tokio::test]
async fn routes_at_a_service_decide_on_its_requests_and_connections() {
    let mesh = YamlMesh::start(ROUTES).await;
    for client in mesh.clients("details") {
        let received = client.get("/old/a?b", &[]).await.received();
        assert_eq!([&received.workload, &received.target, &received.header("x-share")], ["ratings-v1", "/a?b", "100%"]);
        assert_eq!(client.get("/shop.Books/Rate", &[]).await.received().workload, "ratings-v1");
        let unmatched = client.get("/older", &[]).await;
        assert!(unmatched.status == 404 || unmatched.header("grpc-status") == "12", "{unmatched:?}");
    }
    for way in [Way::SameCluster, Way::OtherCluster] {
        let mut lines = BufReader::new(mesh.connect(way, "bookinfo/details", TCP_PORT).await).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "ratings-v1");
    }
}
