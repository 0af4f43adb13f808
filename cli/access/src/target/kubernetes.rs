//! Finds the pods of the mesh in Kubernetes clusters, and forwards a local port to each one that is used. The port forwards
//! stay open while the command runs.

use std::{cell::RefCell, net::SocketAddr, path::PathBuf};

use anyhow::{Context, Result, bail};
use isthmus_args::{ContextArgs, WorkloadName};
use isthmus_client::admin;
use isthmus_kubernetes::{
    Client, gateway_addresses,
    kubectl::{
        kubeconfig,
        port_forward::{self, Pod, PortForward},
    },
    leader,
};
use isthmus_mesh::{
    name::{ClusterName, SYSTEM_NAMESPACE},
    ports,
};
use isthmus_output::table::field;
use serde_json::Value;

use super::{ControlPlane, SourcePlace, TraceSource};

/// Kubernetes clusters, by the contexts of a kubeconfig; `None` is the current context.
pub struct KubernetesTarget {
    kubeconfig: Option<PathBuf>,
    contexts: Vec<Option<String>>,
    port_forwards: RefCell<Vec<PortForward>>,
}

impl KubernetesTarget {
    /// Selects the clusters, and connects to none yet.
    pub fn new(arguments: ContextArgs) -> Self {
        let ContextArgs { context, kubeconfig } = arguments;
        let contexts = if context.is_empty() { vec![None] } else { context.into_iter().map(Some).collect() };
        Self { kubeconfig, contexts, port_forwards: RefCell::default() }
    }

    /// Returns the selected contexts. `None` is the current one.
    pub fn contexts(&self) -> &[Option<String>] {
        &self.contexts
    }

    /// Connects to the API server of a context.
    pub async fn client(&self, context: &Option<String>) -> Result<Client> {
        Ok(kubeconfig::client(self.kubeconfig.as_deref(), context.as_deref()).await?)
    }

    /// Returns a client for a command that works on one cluster.
    ///
    /// # Errors
    /// Fails if several contexts are given, or if the context cannot be used.
    pub async fn single_client(&self) -> Result<Client> {
        match self.contexts.as_slice() {
            [context] => self.client(context).await,
            _ => bail!("this command works on one cluster; use --context once"),
        }
    }

    async fn forward_port(&self, client: &Client, pod: &Pod, port: u16) -> Result<SocketAddr> {
        let port_forward = PortForward::open(client, pod, port).await?;
        let address = port_forward.address();
        self.port_forwards.borrow_mut().push(port_forward);
        Ok(address)
    }

    async fn active_control_address(&self, client: &Client) -> Result<SocketAddr> {
        self.forward_port(client, &active_control_pod(client).await?, ports::ADMIN).await
    }

    /// Returns the control plane of a context, if it answers.
    pub async fn control_plane(&self, context: &Option<String>) -> Result<ControlPlane> {
        let context_name =
            || context.as_ref().map_or_else(|| "the current context".into(), |name| format!("context {name}"));
        let client = self.client(context).await?;
        let admin_address =
            self.active_control_address(&client).await.with_context(|| format!("in {}", context_name()))?;
        let version = admin::get_json(admin_address, "/version").await;
        let version = version.with_context(|| format!("the control plane in {} does not respond", context_name()))?;
        Ok(ControlPlane { cluster: field(&version, "cluster"), admin_address, api_server: Some(client) })
    }

    /// Returns the control plane of each context.
    pub async fn control_planes(&self) -> Result<Vec<ControlPlane>> {
        let mut controls = vec![];
        for context in &self.contexts {
            controls.push(self.control_plane(context).await?);
        }
        Ok(controls)
    }

    /// Returns the admin address of the federation member of `cluster`, or else of the only context.
    pub async fn member_address(&self, cluster: Option<&ClusterName>) -> Result<SocketAddr> {
        if let Some(cluster) = cluster {
            return self.component_address("federation", cluster.as_str()).await;
        }
        let client = self.single_client().await?;
        self.forward_port(&client, &component_pod(&client, "federation", None).await?, ports::ADMIN).await
    }

    /// Forwards a local port to the admin port of a pod.
    pub async fn pod_admin_address(&self, pod: &Value) -> Result<SocketAddr> {
        let pod: Pod = serde_json::from_value(pod.clone())?;
        self.forward_port(&self.single_client().await?, &pod, ports::ADMIN).await
    }

    /// Returns the addresses at which other clusters reach the gateways.
    pub async fn gateway_addresses(&self) -> Result<Vec<String>> {
        Ok(gateway_addresses::lookup_tcp(&self.single_client().await?, SYSTEM_NAMESPACE).await?)
    }

    /// Returns the admin address of a component of a cluster. It asks the components themselves for their cluster, so that
    /// it works while control is down.
    pub async fn component_address(&self, component: &str, cluster: &str) -> Result<SocketAddr> {
        let mut failures = vec![];
        for context in &self.contexts {
            let name = context.as_deref().unwrap_or("the current context");
            match self.component(context, component).await {
                Ok((address, found)) if found == cluster => return Ok(address),
                Ok((_, found)) => failures.push(format!("{name} leads to {found}")),
                Err(error) => failures.push(format!("{name}: {error:#}")),
            }
        }
        bail!("no {component} pod of {cluster} was found ({}); give its context with --context", failures.join("; "))
    }

    /// Returns the admin address of a ready pod of a component, and the name of its cluster.
    async fn component(&self, context: &Option<String>, component: &str) -> Result<(SocketAddr, String)> {
        let client = self.client(context).await?;
        let address = self.forward_port(&client, &component_pod(&client, component, None).await?, ports::ADMIN).await?;
        Ok((address, field(&admin::get_json(address, "/version").await?, "cluster")))
    }

    /// Finds a pod by its name, or the first one of a workload, such as `productpage` or `bookinfo/productpage`.
    pub async fn trace_source(&self, wanted: WorkloadName<'_>) -> Result<TraceSource> {
        let mut contexts: Vec<_> = self.contexts.iter().collect();
        if wanted.cluster.is_none() {
            contexts.reverse();
        }
        let mut failure = None;
        for context in contexts {
            let control = self.control_plane(context).await?;
            if !wanted.allows_cluster(&control.cluster) {
                continue;
            }
            let client = self.client(context).await?;
            for reading in wanted.readings() {
                match port_forward::find_workload_pod(&client, reading.namespace, reading.name).await {
                    Ok(pod) => {
                        let place = SourcePlace::Pod { client, pod: serde_json::to_value(&pod)? };
                        return Ok(TraceSource { workload: port_forward::pod_name(&pod), place, control });
                    }
                    Err(error) => failure = Some(error),
                }
            }
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
        bail!("no given context leads to {}; add its context with --context", wanted.cluster.unwrap_or("a cluster"))
    }
}

/// Returns a pod of a component: the `preferred` one, or else any that is ready.
async fn component_pod(client: &Client, component: &str, preferred: Option<&str>) -> Result<Pod> {
    let selector = format!("app.kubernetes.io/name=isthmus,app.kubernetes.io/component={component}");
    let description = format!("the mesh's {component}");
    Ok(port_forward::find_ready_pod(client, SYSTEM_NAMESPACE, (&description, &selector), preferred).await?)
}

/// Returns the active replica of control, because only that one starts operations. If no replica holds the Lease, it is
/// any of them.
pub async fn active_control_pod(client: &Client) -> Result<Pod> {
    let holder = leader::lease_holder(client, SYSTEM_NAMESPACE, leader::CONTROL_LEASE).await;
    component_pod(client, "control", holder.as_deref()).await
}
