//! Events at a real API server: `ISTHMUS_KUBECONFIG=… cargo test -p isthmus-kubernetes --test it events:: -- --ignored`.

use std::time::Duration;

use isthmus_kubernetes::{
    ApiServerConfig, Client,
    events::{self, Event, Regarding},
};
use isthmus_runtime::drain::Drain;
use k8s_openapi::api::{
    core::v1::{Namespace, Pod},
    events::v1::Event as ApiEvent,
};
use kube::{
    Api,
    api::{DeleteParams, ListParams, PostParams},
};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn parse<T: DeserializeOwned>(object: serde_json::Value) -> T {
    serde_json::from_value(object).unwrap()
}

fn event(kind: &str, name: &str, namespace: &str) -> Event {
    let [api_version, kind, namespace, name] = ["v1", kind, namespace, name].map(str::to_owned);
    let regarding = Regarding { api_version, kind, namespace, name, uid: String::new() };
    Event { regarding, reason: "SidecarNotInjected", action: "Inject", note: "a test event".into() }
}

/// Waits until the Events of a namespace match.
async fn wait_until(api: &Api<ApiEvent>, what: &str, is_expected: impl Fn(&[ApiEvent]) -> bool) -> Vec<ApiEvent> {
    let waiting = async {
        loop {
            let all = api.list(&ListParams::default()).await.unwrap().items;
            if is_expected(&all) {
                return all;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap_or_else(|_| panic!("timeout: {what}"))
}

fn count(event: &ApiEvent) -> i32 {
    event.series.as_ref().map_or(1, |series| series.count)
}

async fn create_namespace(client: &Client) -> String {
    let namespaces = Api::<Namespace>::all(client.clone());
    let namespace_object = json!({"metadata": {"generateName": "isthmus-test-events-"}});
    namespaces.create(&PostParams::default(), &parse(namespace_object)).await.unwrap().metadata.name.unwrap()
}

#[tokio::test]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn repeated_events_have_a_count_and_events_about_pods_have_their_uid() {
    let kubeconfig = std::env::var_os("ISTHMUS_KUBECONFIG").expect("ISTHMUS_KUBECONFIG names a cluster for tests");
    let client =
        ApiServerConfig { kubeconfig: Some(kubeconfig.into()), ..ApiServerConfig::default() }.client().await.unwrap();
    let namespace = create_namespace(&client).await;
    // The scheduling gate is never removed, so the pod needs no image.
    let container = json!({"name": "app", "image": "none"});
    let spec = json!({"schedulingGates": [{"name": "isthmus.dev/test"}], "automountServiceAccountToken": false, "containers": [container]});
    let pods = Api::<Pod>::namespaced(client.clone(), &namespace);
    let waiting = async {
        loop {
            // The namespace's service account is created shortly after it.
            match pods.create(&PostParams::default(), &parse(json!({"metadata": {"name": "bare"}, "spec": spec}))).await
            {
                Err(kube::Error::Api(status)) if status.code == 403 => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result.unwrap(),
            }
        }
    };
    let pod = tokio::time::timeout(TIMEOUT, waiting).await.expect("the pod is created in time");
    let (sender, receiver) = mpsc::channel(events::QUEUE_CAPACITY);
    let writing = tokio::spawn(events::run(client.clone(), "a-test".into(), receiver, Drain::new()));
    for _ in 0..100 {
        sender.send(event("Namespace", &namespace, &namespace)).await.unwrap();
    }
    sender.send(event("Pod", "bare", &namespace)).await.unwrap();
    let api = Api::<ApiEvent>::namespaced(client.clone(), &namespace);
    let mesh_events = |all: &[ApiEvent]| {
        let mesh_events = all.iter().filter(|one| one.reason.as_deref() == Some("SidecarNotInjected"));
        mesh_events.cloned().collect::<Vec<_>>()
    };
    let all = mesh_events(&wait_until(&api, "both", |all| mesh_events(all).len() == 2).await);
    let about = |one: &ApiEvent, kind: &str| one.regarding.as_ref().unwrap().kind.as_deref() == Some(kind);
    let of_namespace = all.iter().find(|one| about(one, "Namespace")).unwrap();
    assert_eq!((count(of_namespace), of_namespace.type_.as_deref()), (100, Some("Warning")));
    let of_pod = all.iter().find(|one| about(one, "Pod")).unwrap();
    assert_eq!(of_pod.regarding.as_ref().unwrap().uid, pod.metadata.uid, "the Event has another UID");
    sender.send(event("Namespace", &namespace, &namespace)).await.unwrap();
    let more =
        wait_until(&api, "the count increases", |all| mesh_events(all).iter().any(|one| count(one) == 101)).await;
    assert_eq!(mesh_events(&more).len(), 2, "another Event was created");
    drop(sender);
    writing.await.unwrap();
    let namespaces = Api::<Namespace>::all(client);
    namespaces.delete(&namespace, &DeleteParams::default()).await.unwrap();
}
