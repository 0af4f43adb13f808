//! What the tests with a real API server share: kubectl, the objects of a test, and a connection that can be cut.

use std::{collections::BTreeMap, io::Write as _, path::PathBuf, process::Stdio};

use isthmus_ca::{Ca, Settings};
use isthmus_control::Config;
use isthmus_kubernetes::ApiServerConfig;
use isthmus_mesh::{
    model::{Endpoint, EndpointState, Resource, Service},
    name::SpiffeId,
};
use isthmus_runtime::{drain::Drain, feed::Registration, identity::Identity};

use crate::support::{Client, TestCluster, east, member::FakeMember, mesh, registration, until};

pub const DEFINITIONS: &str = include_str!("../../../../libs/kubernetes/tests/same/definitions.yaml");
/// The installation manifests, from which the tests take control's permissions.
pub const BASE: &str = include_str!("../../../../deploy/kustomize/base/isthmus.yaml");
pub const NAMESPACE: &str = "isthmus-test-source";
pub const ROUTE: &str = "route: [{destination: {host: reviews}}]";

pub fn env_or(name: &str, default: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| default.to_owned())
}

pub fn kubeconfig() -> PathBuf {
    std::env::var_os("ISTHMUS_KUBECONFIG")
        .expect("ISTHMUS_KUBECONFIG names the kubeconfig of a cluster for tests")
        .into()
}

/// Runs kubectl as a user would. Returns its output, or its error output.
pub fn kubectl(arguments: &str, input: &str) -> Result<String, String> {
    let mut command = std::process::Command::new(env_or("KUBECTL", "kubectl"));
    command.arg("--kubeconfig").arg(kubeconfig()).args(arguments.split_whitespace());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("kubectl is installed");
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub fn apply(text: &str) {
    kubectl("apply -f -", text).unwrap_or_else(|error| panic!("{error}"));
}

/// Returns the service account of control and its permissions, without the rest of the installation.
pub fn rbac_manifests() -> String {
    let kinds = ["ServiceAccount", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"];
    let is_permission = |document: &&str| kinds.iter().any(|kind| document.contains(&format!("\nkind: {kind}\n")));
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: isthmus-system}\n";
    std::iter::once(namespace).chain(BASE.split("\n---\n").filter(is_permission)).collect::<Vec<_>>().join("\n---\n")
}

pub fn run_env_command(variable: &str) {
    let command = std::env::var(variable).unwrap_or_else(|_| panic!("{variable} is a command for the API server"));
    let status = std::process::Command::new("sh").args(["-c", &command]).status().unwrap();
    assert!(status.success(), "{command}");
}

pub fn service(port: u16) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: reviews, namespace: {NAMESPACE}}}\nspec:\n  selector: {{app: reviews}}\n  \
         ports: [{{name: http, port: {port}, targetPort: web}}]\n"
    )
}

pub fn route(rule: &str) -> String {
    format!(
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {{name: reviews, namespace: {NAMESPACE}}}\nspec:\n  \
         hosts: [reviews]\n  http:\n    - {rule}\n"
    )
}

pub fn pod() -> String {
    let image = env_or("ISTHMUS_IMAGE", "localhost/box:1");
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: reviews-1, namespace: {NAMESPACE}, labels: {{app: reviews, version: v1}}}}\n\
         spec:\n  serviceAccountName: reviews\n  terminationGracePeriodSeconds: 1\n  containers:\n    - name: app\n      \
         image: {image}\n      imagePullPolicy: Never\n      command: [sleep, \"100000\"]\n      \
         ports: [{{name: web, containerPort: 9080}}]\n      \
         readinessProbe: {{exec: {{command: [test, -e, /tmp/ready]}}, periodSeconds: 1, failureThreshold: 1}}\n"
    )
}

/// The namespace of the test. It is deleted at the end.
pub struct TestNamespace;

impl TestNamespace {
    pub fn create() -> Self {
        let _ = kubectl(&format!("delete namespace {NAMESPACE} --ignore-not-found --wait"), "");
        apply(DEFINITIONS);
        apply(&rbac_manifests());
        // Each test starts a new control with a new CA.
        let secrets = "isthmus-ca isthmus-federation-key --ignore-not-found";
        kubectl(&format!("-n isthmus-system delete secret {secrets}"), "").unwrap();
        kubectl("wait --for condition=established crd --all --timeout 20s", "").unwrap();
        apply(&format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {NAMESPACE}}}\n"));
        apply(&format!("apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: reviews, namespace: {NAMESPACE}}}\n"));
        apply(&format!("{}---\n{}---\n{}", service(9080), pod(), route(ROUTE)));
        Self
    }
}

impl Drop for TestNamespace {
    fn drop(&mut self) {
        let _ = kubectl(&format!("delete namespace {NAMESPACE} --wait=false"), "");
    }
}

/// Writes a kubeconfig for control's service account into the test's directory. `edit_cluster` may change the address
/// of the API server.
pub fn control_kubeconfig(cluster: &TestCluster, edit_cluster: impl FnOnce(&mut serde_json::Value)) -> PathBuf {
    let kubeconfig_json = kubectl("config view --raw --flatten --minify -o json", "").unwrap();
    let mut kubeconfig_json: serde_json::Value = serde_json::from_str(&kubeconfig_json).unwrap();
    let token = kubectl("-n isthmus-system create token control", "").unwrap();
    kubeconfig_json["users"][0]["user"] = serde_json::json!({"token": token.trim()});
    edit_cluster(&mut kubeconfig_json["clusters"][0]["cluster"]);
    let file = cluster.path("kubeconfig");
    std::fs::write(&file, kubeconfig_json.to_string()).unwrap();
    file
}

pub fn setup() -> (TestCluster, impl Fn(&TestCluster) -> Config) {
    let cluster = TestCluster::new(70);
    let kubeconfig = control_kubeconfig(&cluster, |_| ());
    let config = move |cluster: &TestCluster| Config {
        config_dir: None,
        kubernetes: Some(ApiServerConfig { kubeconfig: Some(kubeconfig.clone()), ..ApiServerConfig::default() }),
        // The key from the Secret is written to this file.
        federation_key: Some(cluster.path("key.der")),
        gateways: vec![],
        zones: vec![],
        ..cluster.config()
    };
    (cluster, config)
}

/// Starts a member that knows no other cluster. Conditions are written only once control knows the remote clusters.
pub async fn start_member(cluster: &TestCluster, config: &Config) {
    let authority = config.ca_dir().join("authority.json");
    until("the CA of control", || async { authority.exists() }).await;
    let ca = Ca::open_or_create(&config.ca_dir(), &mesh(), &east(), Settings::default()).unwrap();
    let federation = SpiffeId::system(ca.trust_domain(), "federation").unwrap();
    let identity = ca.local_identity(&federation, Drain::new()).unwrap();
    FakeMember::default().serve(&identity, cluster.member(), Drain::new());
}

/// Enrols like the pod's sidecar: with a token of its service account, which the API server reviews.
pub async fn enrol_pod(cluster: &TestCluster, name: &str) -> Identity {
    let token_options = "--audience isthmus.dev --bound-object-kind Pod --bound-object-name reviews-1";
    let token = kubectl(&format!("-n {NAMESPACE} create token reviews {token_options}"), "").unwrap();
    cluster.enrol_with((NAMESPACE, "reviews", name), |enrolment| enrolment.token = token.trim().to_owned()).await
}

pub fn reviews_service(client: &Client) -> Option<&Service> {
    match client.resources.get(&format!("service/{NAMESPACE}/reviews")) {
        Some(Resource::Service(service)) => Some(service),
        _ => None,
    }
}

pub fn reviews_endpoint(client: &Client) -> Option<&Endpoint> {
    endpoint(client, "reviews")
}

pub fn endpoint<'a>(client: &'a Client, service: &str) -> Option<&'a Endpoint> {
    match client.resources.get(&format!("endpoints/{NAMESPACE}/{service}")) {
        Some(Resource::Endpoints(endpoints)) => endpoints.local.first(),
        _ => None,
    }
}

pub fn state(client: &Client) -> Option<EndpointState> {
    reviews_endpoint(client).map(|endpoint| endpoint.state)
}

/// Returns the registration that the pod's sidecar would send.
pub async fn pod_registration() -> Registration {
    let ip = std::cell::RefCell::new(String::new());
    until("the pod's address", || async {
        let output = kubectl(&format!("-n {NAMESPACE} get pod reviews-1 -o jsonpath={{.status.podIP}}"), "");
        *ip.borrow_mut() = output.unwrap_or_default();
        !ip.borrow().is_empty()
    })
    .await;
    let inbound = format!("{}:15006", ip.into_inner());
    let registration_of_pod = registration("reviews-1", NAMESPACE, "nobody", &inbound);
    Registration { region: String::new(), zone: String::new(), ..registration_of_pod }
}

/// Returns the resources from the test's namespace.
pub fn test_resources(client: &Client) -> BTreeMap<String, Resource> {
    let in_namespace = client.resources.iter().filter(|(key, _)| key.contains(NAMESPACE));
    in_namespace.map(|(key, resource)| (key.clone(), resource.clone())).collect()
}

/// A proxy to the API server that can close all connections.
pub struct ApiServerProxy {
    pub open: std::sync::Arc<tokio::sync::watch::Sender<bool>>,
    pub kubeconfig: PathBuf,
}

impl ApiServerProxy {
    /// Starts the proxy, and writes a kubeconfig that uses it into the test's directory.
    pub async fn start(cluster: &TestCluster) -> Self {
        let listener = tokio::net::TcpListener::bind((cluster.at(9), 0)).await.unwrap();
        let mut server = String::new();
        let kubeconfig = control_kubeconfig(cluster, |cluster| {
            server = cluster["server"].as_str().unwrap().strip_prefix("https://").unwrap().to_owned();
            cluster["tls-server-name"] = server.rsplit_once(':').unwrap().0.into();
            cluster["server"] = format!("https://{}", listener.local_addr().unwrap()).into();
        });
        let open = std::sync::Arc::new(tokio::sync::watch::Sender::new(true));
        let is_open = open.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let (mut is_open, server) = (is_open.subscribe(), server.clone());
                tokio::spawn(async move {
                    let relay = async {
                        let mut server_stream = tokio::net::TcpStream::connect(server).await.unwrap();
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut server_stream).await;
                    };
                    tokio::select! {
                        () = relay => {}
                        _ = is_open.wait_for(|open| !open) => {}
                    }
                });
            }
        });
        Self { open, kubeconfig }
    }
}
