//! Finds the processes of a mesh, and selects some by role, name and cluster.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail};
use isthmus_client::admin;
use isthmus_core::{name::SYSTEM_NAMESPACE, ports};
use isthmus_inject::names::INJECTED_LABEL;
use isthmus_kubernetes::{
    Client,
    kubectl::{
        dynamic::DynamicClient,
        port_forward::PortForward,
        reference::{ObjectKind, Reference},
    },
};
use isthmus_localmesh::{plan::process::Role, state::StateDir};
use serde_json::Value;

use crate::{
    args::ComponentSelector,
    kubernetes::{
        check::{
            has_ended,
            node_agents::{self, Urgencies, is_agent, node_of},
        },
        install::istio_namespace,
        json::{list_at, text_at},
    },
    target::MeshTarget,
};

/// The role of a sidecar.
pub const PROXY: &str = "proxy";
/// The role of a node agent.
pub const NODE: &str = node_agents::COMPONENT;
/// Processes that are asked at the same time.
pub const CONCURRENCY: usize = 8;
/// Limit for one request.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A process of the mesh.
pub struct Component {
    pub cluster: String,
    /// The name of its process or workload, or `namespace/pod`.
    pub name: String,
    pub role: String,
    pub place: Place,
}

/// Where a process runs.
pub enum Place {
    /// On a host, with its admin port. Its log and its configuration are known if `isthmus up` runs it.
    Host {
        admin: SocketAddr,
        files: Option<[PathBuf; 2]>,
    },
    Pod {
        client: Client,
        pod: Value,
    },
}

/// Where the resources of a cluster are.
pub enum Resources {
    Directory(PathBuf),
    ApiServer(DynamicClient),
}

/// What was found of a mesh.
#[derive(Default)]
pub struct Inventory {
    pub components: Vec<Component>,
    pub clusters: Vec<(String, Resources)>,
    /// The contexts and addresses that did not respond, with the reason.
    pub failures: Vec<String>,
}

impl Component {
    /// Returns the address of its admin port. It works as long as the port forward lives.
    pub async fn admin(&self) -> Result<(SocketAddr, Option<PortForward>)> {
        match &self.place {
            Place::Host { admin, .. } => Ok((*admin, None)),
            Place::Pod { client, pod } => {
                let forward = PortForward::open(client, &serde_json::from_value(pod.clone())?, ports::ADMIN).await?;
                Ok((forward.address(), Some(forward)))
            }
        }
    }

    fn matches(&self, pattern: &str) -> bool {
        let (wanted, cluster) = pattern.split_once('@').unwrap_or((pattern, &self.cluster));
        let is_named =
            |name: &str| name.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        let (namespace, pod) = self.name.split_once('/').unwrap_or(("", &self.name));
        if let Some(node) = wanted.strip_prefix("node=") {
            let is_on_node = matches!(&self.place, Place::Pod { pod, .. } if node_of(pod) == node);
            return cluster == self.cluster && self.role == NODE && is_on_node;
        }
        cluster == self.cluster
            && match wanted {
                "all" => true,
                "control" | "federation" | "gateway" | PROXY => wanted == self.role,
                // For other roles this word stays the name of a workload, as in releases without agents.
                NODE if self.role == NODE => true,
                // `isthmus proxy-status` and istioctl write POD.NAMESPACE.
                _ => is_named(&self.name) || is_named(pod) || wanted.rsplit_once('.') == Some((pod, namespace)),
            }
    }
}

impl Inventory {
    /// Finds the selected processes.
    ///
    /// # Errors
    /// Fails if nothing responds, or if a name matches no process.
    pub async fn find(target: &MeshTarget, selector: &ComponentSelector) -> Result<Self> {
        let mut found = Self::default();
        for address in &selector.admin {
            let added = found.add_host(*address).await;
            found.failures.extend(added.err().map(|error| format!("admin port {address}: {error:#}")));
        }
        match target {
            _ if !selector.admin.is_empty() => {}
            MeshTarget::Local(state) => found.add_local_mesh(state)?,
            MeshTarget::Kubernetes(kubernetes) => {
                for context in kubernetes.contexts() {
                    let name = context.as_deref().unwrap_or("current");
                    let added =
                        in_time(async { found.add_cluster(kubernetes.client(context).await?, name).await }).await;
                    found.failures.extend(added.err().map(|error| format!("context {name}: {error:#}")));
                }
            }
        }
        if found.components.is_empty() && !found.failures.is_empty() {
            bail!("{}", found.failures.join("; "));
        }
        found.select(&selector.components)?;
        Ok(found)
    }

    fn select(&mut self, patterns: &[String]) -> Result<()> {
        if let Some(unknown) = patterns.iter().find(|pattern| !self.components.iter().any(|one| one.matches(pattern))) {
            bail!("no component matches {unknown:?}; `isthmus log-level` lists all, with their clusters");
        }
        self.components.retain(|one| patterns.is_empty() || patterns.iter().any(|pattern| one.matches(pattern)));
        Ok(())
    }

    async fn add_host(&mut self, admin: SocketAddr) -> Result<()> {
        let version = admin::get_json(admin, "/version").await?;
        let [cluster, name, role] = ["/cluster", "/name", "/role"].map(|key| text_at(&version, key).to_owned());
        self.components.push(Component { cluster, name, role, place: Place::Host { admin, files: None } });
        Ok(())
    }

    fn add_local_mesh(&mut self, state: &StateDir) -> Result<()> {
        for cluster in state.plan()?.clusters {
            let name = &cluster.name;
            self.clusters.push((name.to_string(), Resources::Directory(state.config_dir(name))));
            for process in cluster.processes().into_iter().filter(|process| process.role != Role::App) {
                let files = Some([state.log_file(name, &process.name), state.process_config(name, &process.name)]);
                self.components.push(Component {
                    cluster: name.to_string(),
                    name: process.name.trim_end_matches(".sidecar").to_owned(),
                    role: process.role.subcommand().to_owned(),
                    place: Place::Host { admin: SocketAddr::new(process.address, ports::ADMIN), files },
                });
            }
        }
        Ok(())
    }

    async fn add_cluster(&mut self, client: Client, context: &str) -> Result<()> {
        let (objects, kind) = (DynamicClient::new(client.clone(), "isthmus"), ObjectKind::new("v1", "Pod"));
        let selector = "app.kubernetes.io/name=isthmus";
        let mut system = objects.list(&kind, Some(SYSTEM_NAMESPACE), selector).await?;
        system.extend(istio_namespace::list(&objects, &kind, selector).await?);
        let mut injected = objects.list(&kind, None, INJECTED_LABEL).await.unwrap_or_else(|error| {
            self.failures.push(format!("context {context}: {error}"));
            vec![]
        });
        injected.retain(|pod| !has_ended(pod));
        injected.sort_by_key(is_ready);
        // The agents come after the other components, and those of troubled nodes first, because a report takes only some.
        let urgencies = Urgencies::new(&injected);
        system.sort_by_cached_key(|pod| is_agent(pod).then(|| urgencies.of(pod)));
        let cluster = cluster_name(&objects).await.unwrap_or_else(|| context.to_owned());
        for pod in system.into_iter().chain(injected) {
            let namespace = text_at(&pod, "/metadata/namespace");
            let role = text_at(&pod, "/metadata/labels/app.kubernetes.io~1component");
            self.components.push(Component {
                cluster: cluster.clone(),
                name: format!("{namespace}/{}", text_at(&pod, "/metadata/name")),
                role: if namespace == SYSTEM_NAMESPACE && !["ingress", "egress", "cluster-proxy"].contains(&role) {
                    role
                } else {
                    PROXY
                }
                .to_owned(),
                place: Place::Pod { client: client.clone(), pod },
            });
        }
        self.clusters.push((cluster, Resources::ApiServer(objects)));
        Ok(())
    }
}

/// Gives up on a request after [`TIMEOUT`].
pub async fn in_time<T, E: Into<anyhow::Error>>(request: impl Future<Output = Result<T, E>>) -> Result<T> {
    let response = tokio::time::timeout(TIMEOUT, request).await.ok();
    response.with_context(|| format!("no response within {TIMEOUT:?}"))?.map_err(Into::into)
}

async fn cluster_name(objects: &DynamicClient) -> Option<String> {
    let config_map =
        objects.find(&Reference::namespaced("v1", "ConfigMap", SYSTEM_NAMESPACE, "isthmus")).await.ok()??;
    config_map.pointer("/data/cluster").and_then(Value::as_str).map(str::to_owned)
}

fn is_ready(pod: &Value) -> bool {
    list_at(pod, "/status/conditions")
        .iter()
        .any(|one| text_at(one, "/type") == "Ready" && text_at(one, "/status") == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_is_selected_by_role_workload_or_pod_and_by_cluster() {
        let place = Place::Host { admin: "127.0.0.1:0".parse().unwrap(), files: None };
        let pod = Component { cluster: "east".into(), name: "shop/gateway-v1-7c9".into(), role: PROXY.into(), place };
        for pattern in ["all", "proxy@east", "gateway-v1", "shop/gateway", "gateway-v1-7c9.shop@east"] {
            assert!(pod.matches(pattern), "{pattern}");
        }
        for pattern in ["", "all@west", "gateway", "gateway-v", "bank/gateway", "shop"] {
            assert!(!pod.matches(pattern), "{pattern}");
        }
    }

    #[test]
    fn node_selects_the_agents_and_still_a_workload_of_that_name() {
        let component = |name: &str, role: &str| {
            let place = Place::Host { admin: "127.0.0.1:0".parse().unwrap(), files: None };
            Component { cluster: "east".into(), name: name.into(), role: role.into(), place }
        };
        let agent = component("isthmus-system/isthmus-node-x2", NODE);
        assert!(agent.matches("node@east") && agent.matches("isthmus-node"));
        assert!(!agent.matches("proxy") && !agent.matches("node=n1"));
        assert!(component("shop/node-7c9", PROXY).matches("node"));
        assert!(!component("shop/web-7c9", PROXY).matches("node"));
    }
}
