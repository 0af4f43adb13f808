//! A workload that is bound to a waypoint judges every call twice.

use super::*;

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
