//! Forwards a local port to a pod through the API server, so that the mesh need not expose its admin ports.

use std::net::{Ipv4Addr, SocketAddr};

use futures_util::future::BoxFuture;
pub use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt, api::ListParams};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// Reasons why a pod's port cannot be forwarded.
#[derive(Debug, thiserror::Error)]
pub enum PortForwardError {
    /// The API server refuses the request or does not respond.
    #[error("the pods of {namespace} cannot be listed; {}", listing_remedy(namespace, source))]
    ListFailed {
        /// The namespace.
        namespace: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
    /// No matching pod is ready.
    #[error("no pod of {what} runs in namespace {namespace}: {found}")]
    NoReadyPod {
        /// The workload or component that was searched.
        what: String,
        /// The namespace.
        namespace: String,
        /// The pods that were found, with their state.
        found: String,
    },
    /// No local port can be opened.
    #[error("no local port could be opened on 127.0.0.1")]
    Bind(#[source] std::io::Error),
}

fn listing_remedy(namespace: &str, error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 401 => "log in to the cluster again".into(),
        kube::Error::Api(status) if status.code == 403 => {
            format!("are you allowed to list pods there? (`kubectl auth can-i list pods -n {namespace}`)")
        }
        _ => "check that the API server responds (`kubectl version`)".into(),
    }
}

/// A forwarded port; closed when dropped.
#[derive(Debug)]
pub struct PortForward {
    address: SocketAddr,
    accept_task: JoinHandle<()>,
}

impl Drop for PortForward {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

impl PortForward {
    /// The local address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Opens a local port that forwards to `port` of the pod.
    ///
    /// # Errors
    /// [`PortForwardError::Bind`]. If the pod refuses connections, each connection fails by itself.
    pub async fn open(client: &Client, pod: &Pod, port: u16) -> Result<Self, PortForwardError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(PortForwardError::Bind)?;
        let address = listener.local_addr().map_err(PortForwardError::Bind)?;
        let pods = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
        let name = pod.name_any();
        let accept_task = tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(forward_connection(pods.clone(), name.clone(), port, tcp));
            }
        });
        Ok(Self { address, accept_task })
    }
}

/// Forwards one connection, through a stream of its own.
fn forward_connection(pods: Api<Pod>, name: String, port: u16, mut tcp: TcpStream) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut forwarder = match pods.portforward(&name, &[port]).await {
            Ok(forwarder) => forwarder,
            Err(error) => return tracing::debug!(%error, pod = name, port, "the API server refuses to forward a port"),
        };
        if let Some(mut stream) = forwarder.take_stream(port) {
            let _ = copy_bidirectional(&mut tcp, &mut stream).await;
        }
        // The stream is closed; `join` sends the close frame of the websocket.
        if let Err(error) = forwarder.join().await {
            tracing::debug!(%error, pod = name, port, "a forwarded connection failed");
        }
    })
}

/// Returns the first ready pod that matches the selector, by name; `preferred` wins if it is ready.
///
/// # Errors
/// [`PortForwardError`].
pub async fn find_ready_pod(
    client: &Client,
    namespace: &str,
    (what, selector): (&str, &str),
    preferred: Option<&str>,
) -> Result<Pod, PortForwardError> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let result = list(pods, ListParams::default().labels(selector)).await;
    let list_error =
        |source| PortForwardError::ListFailed { namespace: namespace.to_owned(), source: Box::new(source) };
    let mut pods = result.map_err(list_error)?;
    pods.sort_by_key(|pod| (preferred != Some(pod.name_any().as_str()), pod.name_any()));
    first_ready(pods, what, namespace)
}

/// Lists whole pods. Their deserializer is large, and behind this boxed future it is compiled once.
fn list(pods: Api<Pod>, params: ListParams) -> BoxFuture<'static, kube::Result<Vec<Pod>>> {
    Box::pin(async move { Ok(pods.list(&params).await?.items) })
}

fn first_ready(pods: Vec<Pod>, what: &str, namespace: &str) -> Result<Pod, PortForwardError> {
    let found = pods.iter().map(describe).collect::<Vec<_>>().join(", ");
    let found = if found.is_empty() { "none exists; is the mesh installed there?".to_owned() } else { found };
    let none = || PortForwardError::NoReadyPod { what: what.to_owned(), namespace: namespace.to_owned(), found };
    pods.into_iter().find(is_ready).ok_or_else(none)
}

/// Returns the pod with this name, or else the first ready pod of the workload, by namespace and name. Pods belong to a
/// workload by their `app` label or by the prefix of their name.
///
/// # Errors
/// [`PortForwardError`].
pub async fn find_workload_pod(client: &Client, namespace: Option<&str>, name: &str) -> Result<Pod, PortForwardError> {
    let pods = match namespace {
        Some(namespace) => Api::<Pod>::namespaced(client.clone(), namespace),
        None => Api::<Pod>::all(client.clone()),
    };
    let searched = namespace.unwrap_or("(all)").to_owned();
    let result = list(pods, ListParams::default()).await;
    let list_error = |source| PortForwardError::ListFailed { namespace: searched.clone(), source: Box::new(source) };
    let mut pods = result.map_err(list_error)?;
    pods.retain(|pod| belongs_to(pod, name));
    pods.sort_by_key(|pod| (pod.name_any() != name, pod.namespace(), pod.name_any()));
    first_ready(pods, name, &searched)
}

fn belongs_to(pod: &Pod, name: &str) -> bool {
    let actual = pod.name_any();
    let has_prefix = actual.strip_prefix(name).is_some_and(|rest| rest.starts_with('-'));
    actual == name || has_prefix || pod.labels().get("app").is_some_and(|app| app == name)
}

/// The name of a pod.
#[must_use]
pub fn pod_name(pod: &Pod) -> String {
    pod.name_any()
}

/// Returns true if the pod is ready and not being deleted.
fn is_ready(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let ready = status.and_then(|status| status.conditions.as_ref()).is_some_and(|conditions| {
        conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    });
    ready && pod.metadata.deletion_timestamp.is_none()
}

/// Name and state, for error messages: `name (Pending)` or `name (Running, not ready)`.
fn describe(pod: &Pod) -> String {
    let phase = pod.status.as_ref().and_then(|status| status.phase.clone()).unwrap_or_else(|| "unknown".into());
    let ready = if is_ready(pod) { "" } else { ", not ready" };
    format!("{} ({phase}{ready})", pod.name_any())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, app: &str, phase: &str, ready: bool) -> Pod {
        let condition = json!({ "type": "Ready", "status": if ready { "True" } else { "False" } });
        let pod = json!({
            "metadata": { "name": name, "namespace": "shop", "labels": { "app": app } },
            "status": { "phase": phase, "conditions": [condition] },
        });
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn the_first_ready_pod_is_returned_and_without_one_the_error_lists_all() {
        let pods = || vec![pod("cart-1", "cart", "Pending", false), pod("cart-2", "cart", "Running", true)];
        assert_eq!(pod_name(&first_ready(pods(), "cart", "shop").unwrap()), "cart-2");
        let error = first_ready(pods()[..1].to_vec(), "cart", "shop").unwrap_err().to_string();
        assert!(error.contains("cart-1 (Pending, not ready)"), "{error}");
        let error = first_ready(vec![], "cart", "shop").unwrap_err().to_string();
        assert!(error.contains("is the mesh installed there?"), "{error}");
    }

    #[test]
    fn pods_belong_to_a_workload_by_name_or_label() {
        let cart = pod("cart-v1-5d9c", "basket", "Running", true);
        assert!(["cart-v1-5d9c", "cart", "cart-v1", "basket"].into_iter().all(|name| belongs_to(&cart, name)));
        assert!(["car", "cart-v", "v1"].into_iter().all(|name| !belongs_to(&cart, name)));
    }
}
