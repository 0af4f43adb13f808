//! Control with a real API server as its source, which becomes unreachable.
//!
//! Run it with a cluster that nothing else uses: `ISTHMUS_KUBECONFIG=… ISTHMUS_BREAK='…' ISTHMUS_HEAL='…' cargo test -p
//! isthmus-control --test it api_server:: -- --ignored`. The two commands stop the API server and start it again.
//! `ISTHMUS_IMAGE` names an image with a shell that is on the nodes, and `KUBECTL` the program.

mod setup;

use std::collections::BTreeMap;

use crate::support::{Client, until};
use isthmus_control::Config;
use isthmus_kubernetes::ApiServerConfig;
use isthmus_mesh::model::{EndpointState, Resource};
use isthmus_runtime::feed::Role;
use setup::{
    ApiServerProxy, DEFINITIONS, NAMESPACE, ROUTE, TestNamespace, apply, endpoint, enrol_pod, kubectl,
    pod_registration, reviews_endpoint, reviews_service, route, run_env_command, service, setup, start_member, state,
    test_resources,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn objects_and_pods_are_published_and_an_api_server_outage_changes_nothing() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let control = cluster.start_with(config(&cluster));
    let identity = enrol_pod(&cluster, "reviews-1").await;
    let mut client = cluster.subscribe(&identity, Role::Proxy, "reviews-1");
    client.reporter.register(pod_registration().await);
    client.until("an unready endpoint", |client| state(client) == Some(EndpointState::Unready)).await;
    let endpoint = reviews_endpoint(&client).unwrap();
    assert_eq!(endpoint.targets, BTreeMap::from([(9080, 9080)]), "the named port comes from the pod");
    assert_eq!(endpoint.labels.get("version").map(String::as_str), Some("v1"), "the labels come from the pod");
    assert!(!endpoint.locality.zone.is_empty(), "the zone comes from the node: {:?}", endpoint.locality);
    kubectl(&format!("-n {NAMESPACE} exec reviews-1 -- touch /tmp/ready"), "").unwrap();
    client.until("a ready endpoint", |client| state(client) == Some(EndpointState::Ready)).await;

    client.until("its route", |client| reviews_service(client).is_some_and(|service| service.routes.len() == 1)).await;
    apply(&route("retries: {attempts: -1}"));
    let file = format!("VirtualService/{NAMESPACE}/reviews");
    until("the error of the invalid route", || async {
        let rows = cluster.rows("/api/config").await;
        rows.iter()
            .any(|row| row["file"] == file.as_str() && row["in_force"] == true && row["errors"][0]["field"] != "")
    })
    .await;
    assert_eq!(reviews_service(&client).unwrap().routes.len(), 1, "the last valid route is active");

    let other = enrol_pod(&cluster, "ratings-1").await;
    run_env_command("ISTHMUS_BREAK");
    until("the API server to stop", || async { kubectl("get --raw /livez --request-timeout 1s", "").is_err() }).await;
    let mut before = test_resources(&client);
    client.disconnect();
    control.stop().await;
    // A new run has only its disk, and the new client has no state at all.
    let control = cluster.start_with(config(&cluster));
    let mut other = cluster.subscribe(&other, Role::Proxy, "ratings-1");
    other.until("the resources from before the restart", |client| test_resources(client).len() == before.len()).await;
    // The sidecar has not come back, which control notices before or after its first answer. The endpoint stays in use.
    other.until("an unknown endpoint", |client| state(client) == Some(EndpointState::Unknown)).await;
    if let Some(Resource::Endpoints(endpoints)) = before.get_mut(&format!("endpoints/{NAMESPACE}/reviews")) {
        endpoints.local[0].state = EndpointState::Unknown;
    }
    assert_eq!(test_resources(&other), before);

    run_env_command("ISTHMUS_HEAL");
    until("the API server to start", || async { kubectl("get --raw /readyz --request-timeout 1s", "").is_ok() }).await;
    apply(&service(9081));
    other
        .until("the edited port", |client| reviews_service(client).is_some_and(|service| service.ports[0].port == 9081))
        .await;
    // After an outage, the kubelet may need more than a minute to see the deletion. Until then the endpoint drains.
    kubectl(&format!("-n {NAMESPACE} delete pod reviews-1 --timeout 180s"), "").unwrap();
    other.until("the removal of the endpoint with its pod", |client| reviews_endpoint(client).is_none()).await;
    other.disconnect();
    control.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn deleting_a_crd_removes_its_objects_and_a_new_crd_is_detected() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let control = cluster.start_with(config(&cluster));
    let identity = enrol_pod(&cluster, "ratings-1").await;
    let mut client = cluster.subscribe(&identity, Role::Proxy, "ratings-1");
    let routes = |client: &Client| reviews_service(client).map(|service| service.routes.len());
    client.until("a route", |client| routes(client) == Some(1)).await;
    kubectl("delete crd virtualservices.networking.istio.io", "").unwrap();
    client.until("no route", |client| routes(client) == Some(0)).await;
    apply(DEFINITIONS);
    kubectl("wait --for condition=established crd --all --timeout 20s", "").unwrap();
    until("the API server to accept the route", || async { kubectl("apply -f -", &route(ROUTE)).is_ok() }).await;
    client.until("the route again", |client| routes(client) == Some(1)).await;
    client.disconnect();
    control.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn changes_during_a_disconnect_are_found_even_without_watch_history() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let api_server_proxy = ApiServerProxy::start(&cluster).await;
    let api_server =
        ApiServerConfig { kubeconfig: Some(api_server_proxy.kubeconfig.clone()), ..ApiServerConfig::default() };
    let control = cluster.start_with(Config { kubernetes: Some(api_server), ..config(&cluster) });
    let identity = enrol_pod(&cluster, "ratings-1").await;
    let mut client = cluster.subscribe(&identity, Role::Proxy, "ratings-1");
    let port_and_routes =
        |client: &Client| reviews_service(client).map(|service| (service.ports[0].port, service.routes.len()));
    client.until("port and route", |client| port_and_routes(client) == Some((9080, 1))).await;
    api_server_proxy.open.send_replace(false);
    apply(&service(9081));
    apply(&service(9082));
    kubectl(&format!("-n {NAMESPACE} delete virtualservice reviews"), "").unwrap();
    // A restarted API server has no events from before.
    run_env_command("ISTHMUS_BREAK");
    until("the API server to stop", || async { kubectl("get --raw /livez --request-timeout 1s", "").is_err() }).await;
    run_env_command("ISTHMUS_HEAL");
    until("the API server to start", || async { kubectl("get --raw /readyz --request-timeout 1s", "").is_ok() }).await;
    assert_eq!(port_and_routes(&client), Some((9080, 1)), "nothing changes while the connection is closed");
    api_server_proxy.open.send_replace(true);
    client.until("the current objects", |client| port_and_routes(client) == Some((9082, 0))).await;
    client.disconnect();
    control.stop().await;
}

fn policy(spec: &str) -> String {
    format!(
        "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {{name: near, namespace: {NAMESPACE}}}\nspec: {spec}\n"
    )
}

/// Returns a field of the policy from the API server.
fn policy_field(path: &str) -> String {
    kubectl(&format!("-n {NAMESPACE} get failoverpolicy near -o jsonpath={{{path}}}"), "").unwrap_or_default()
}

/// Returns the path of a condition by its type.
fn condition(kind: &str) -> String {
    format!(".status.conditions[?(@.type==\"{kind}\")]")
}

const ACCEPTED: &str = ".status.conditions[?(@.type==\"Accepted\")]";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn the_leader_writes_the_status_of_an_object_once() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let control = cluster.start_with(config(&cluster));
    start_member(&cluster, &config(&cluster)).await;
    let accepted = || policy_field(&format!("{ACCEPTED}.status"));
    apply(&policy("{services: {names: [reviews]}, constraints: {never: [us-west]}}"));
    until("the policy to be accepted", || async { accepted() == "True" }).await;
    apply(&policy("{services: {names: [reviews]}, nonsense: 1}"));
    until("the invalid policy to be reported", || async { accepted() == "False" }).await;
    let (message, generation) = (policy_field(&format!("{ACCEPTED}.message")), policy_field(".metadata.generation"));
    assert!(message.contains("nonsense") && message.contains("stays active"), "{message}");
    assert_eq!(policy_field(&format!("{ACCEPTED}.observedGeneration")), generation);
    assert_eq!(policy_field(&format!("{}.status", condition("ResolvedRefs"))), "Unknown");
    assert_eq!(policy_field(&format!("{}.reason", condition("Programmed"))), "Invalid");
    assert_eq!(policy_field(".metadata.managedFields[?(@.subresource==\"status\")].manager"), "isthmus-status");
    let uid = policy_field(".metadata.uid");
    until("the Event about it", || async {
        let selector = format!("involvedObject.uid={uid},type=Warning,reason=Invalid");
        let events = kubectl(
            &format!("-n {NAMESPACE} get events --field-selector {selector} -o jsonpath={{.items[*].message}}"),
            "",
        );
        events.is_ok_and(|message| message.contains("nonsense"))
    })
    .await;
    let version = policy_field(".metadata.resourceVersion");
    apply(&service(9081));
    until("another change to be active", || async {
        let rows = cluster.rows("/api/services").await;
        rows.iter().any(|row| row["service"] == format!("{NAMESPACE}/reviews") && row["ports"][0] == "9081/http")
    })
    .await;
    assert_eq!(policy_field(".metadata.resourceVersion"), version, "nothing more is written");
    control.stop().await;
}

/// Returns a field of the route from the API server.
fn route_field(path: &str) -> String {
    kubectl(&format!("-n {NAMESPACE} get virtualservice reviews -o jsonpath={{{path}}}"), "").unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn a_route_reports_missing_references_and_keeps_conditions_of_others() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let control = cluster.start_with(config(&cluster));
    start_member(&cluster, &config(&cluster)).await;
    let resolved = |path: &str| route_field(&format!("{}.{path}", condition("ResolvedRefs")));
    until("the references to be resolved", || async { resolved("status") == "True" }).await;
    assert_eq!(route_field(&format!("{}.status", condition("Programmed"))), "True");
    let mut status: serde_json::Value = serde_json::from_str(&route_field(".status")).unwrap();
    let foreign = serde_json::json!({"type": "Reconciled", "status": "True"});
    status["conditions"].as_array_mut().unwrap().push(foreign);
    let patch = cluster.path("patch.json");
    std::fs::write(&patch, serde_json::json!({"status": status}).to_string()).unwrap();
    let arguments = format!(
        "-n {NAMESPACE} patch virtualservice reviews --subresource status --type merge --patch-file {}",
        patch.display()
    );
    kubectl(&arguments, "").unwrap();
    apply(&route("route: [{destination: {host: ratings}}]"));
    until("the missing reference to be reported", || async {
        resolved("message").contains(&format!("no Service {NAMESPACE}/ratings"))
    })
    .await;
    assert_eq!((resolved("status").as_str(), resolved("reason").as_str()), ("False", "BackendNotFound"));
    assert_eq!(route_field(&format!("{ACCEPTED}.status")), "True");
    assert_eq!(
        route_field(&format!("{}.status", condition("Reconciled"))),
        "True",
        "the condition of another controller stays"
    );
    control.stop().await;
}

fn endpoint_slice(ip: &str, ready: bool) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: ledger, namespace: {NAMESPACE}}}\nspec:\n  ports: [{{name: sql, port: 5432}}]\n---\n\
         apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata:\n  name: ledger-1\n  namespace: {NAMESPACE}\n  \
         labels: {{kubernetes.io/service-name: ledger}}\naddressType: IPv4\nendpoints: [{{addresses: [{ip}], \
         conditions: {{ready: {ready}}}}}]\nports: [{{name: sql, port: 5433}}]\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn a_mesh_pod_in_an_endpoint_slice_serves_a_service_without_a_selector() {
    let _namespace = TestNamespace::create();
    let (cluster, config) = setup();
    let control = cluster.start_with(config(&cluster));
    let identity = enrol_pod(&cluster, "reviews-1").await;
    let mut client = cluster.subscribe(&identity, Role::Proxy, "reviews-1");
    let registration = pod_registration().await;
    let ip = registration.inbound.rsplit_once(':').unwrap().0.to_owned();
    client.reporter.register(registration);
    apply(&endpoint_slice(&ip, true));
    let state = |client: &Client| endpoint(client, "ledger").map(|endpoint| endpoint.state);
    client.until("an endpoint", |client| state(client) == Some(EndpointState::Ready)).await;
    assert_eq!(endpoint(&client, "ledger").unwrap().targets, BTreeMap::from([(5432, 5433)]));
    apply(&endpoint_slice(&ip, false));
    client.until("the readiness from the slice", |client| state(client) == Some(EndpointState::Unready)).await;
    kubectl(&format!("-n {NAMESPACE} delete endpointslice ledger-1"), "").unwrap();
    client.until("the removal of the endpoint with its slice", |client| state(client).is_none()).await;
    client.disconnect();
    control.stop().await;
}
