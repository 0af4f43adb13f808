//! What the commands that change a cluster ask of it. The tests of a move put a model of a cluster in its place.

use std::time::Duration;

use anyhow::Result;
use isthmus_access::{
    ambient::{generation, locate},
    pods::node_of,
    target::AdminPort,
};
use isthmus_client::admin;
use isthmus_kubernetes::{
    Client,
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::{ObjectKind, Reference},
    },
};
use isthmus_mesh::ports;
use isthmus_output::stdout;
use serde_json::Value;
use tokio::time::sleep;

use super::{objects::Objects, side::has_own_proxy};

/// The field manager of the patches, and the new owner of Istio's CRDs.
pub const FIELD_MANAGER: &str = "isthmus-migrate";
/// The proxies that are asked for their metrics at the same time.
pub const CONCURRENT_SCRAPES: usize = 8;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
/// An API server that restarts must not end a move between a restart and its verdict.
const READ_ATTEMPTS: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The pods come last, so that they are at least as new as the status of their workloads.
const KINDS: [(&str, &str); 7] = [
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "DaemonSet"),
    ("batch/v1", "CronJob"),
    ("batch/v1", "Job"),
    ("apps/v1", "ReplicaSet"),
    ("v1", "Pod"),
];

pub trait Api {
    /// Reads a namespace with its workloads and pods.
    async fn read(&self, namespace: &str) -> Result<Objects>;
    async fn patch(&self, object: &Reference, patch: &Value) -> Result<()>;
    async fn delete(&self, object: &Reference) -> Result<()>;
    /// Reads the metrics of the proxy that serves a pod of this mesh.
    async fn metrics(&self, pod: &Value) -> Result<String>;
    /// Tells the user of a step.
    fn report(&self, outcome: &str, text: &str);
}

/// A cluster, through its API server.
pub struct ApiServer {
    pub objects: DynamicClient,
    client: Client,
}

impl ApiServer {
    pub fn new(client: Client) -> Self {
        Self { objects: DynamicClient::new(client.clone(), FIELD_MANAGER), client }
    }

    async fn read_once(&self, namespace: &str) -> Result<Objects, ObjectError> {
        let mut objects = vec![];
        for (version, kind) in KINDS {
            objects.extend(self.objects.list(&ObjectKind::new(version, kind), Some(namespace), "").await?);
        }
        objects.extend(self.objects.find(&namespace_reference(namespace)).await?);
        Ok(Objects::new(None, objects))
    }
}

impl Api for ApiServer {
    async fn read(&self, namespace: &str) -> Result<Objects> {
        for _ in 1..READ_ATTEMPTS {
            match self.read_once(namespace).await {
                Err(ObjectError { code: None | Some(429 | 500..), .. }) => sleep(RETRY_INTERVAL).await,
                result => return Ok(result?),
            }
        }
        Ok(self.read_once(namespace).await?)
    }

    async fn patch(&self, object: &Reference, patch: &Value) -> Result<()> {
        Ok(self.objects.patch(object, patch).await?)
    }

    async fn delete(&self, object: &Reference) -> Result<()> {
        Ok(self.objects.delete(object, false).await.map(drop)?)
    }

    async fn metrics(&self, pod: &Value) -> Result<String> {
        let port = if has_own_proxy(pod) {
            AdminPort::forward(&self.client, pod, ports::ADMIN).await?
        } else {
            let agents = generation::list(&self.objects).await?;
            let generations = generation::by_node(&agents).remove(node_of(pod)).unwrap_or_default();
            locate::admin_port(&self.client, pod, &generations).await?
        };
        Ok(String::from_utf8(admin::get_bytes(port.address, &port.path("/metrics"), SCRAPE_TIMEOUT).await?)?)
    }

    fn report(&self, outcome: &str, text: &str) {
        stdout::write_line(format_args!("{outcome:<11} {}", isthmus_mesh::escape::line(text)));
    }
}

pub fn namespace_reference(name: &str) -> Reference {
    Reference::cluster_scoped("v1", "Namespace", name)
}
