//! Tells the removal of the agent from an outage. After a removal the pods get their network back, and during an outage they
//! stay closed.
//!
//! SIGTERM looks the same in both, and no hook runs for a rollback, a prune or a deleted namespace. But each of these deletes
//! the agent's other objects too, or the namespace, so a terminating agent without a successor asks for those. Only an answer
//! counts: silence is an outage.
//!
//! The gate of an ambient pod asks too. Whoever can forge the answers of DNS must not be able to open it, so it also needs the
//! word of the API server or of the kubelet.

use std::{path::Path, time::Duration};

use hickory_resolver::{ResolverBuilder, TokioResolver};
use isthmus_kubernetes::{
    ApiServerConfig,
    kubectl::{dynamic::DynamicClient, reference::Reference},
};
use isthmus_mesh::{
    model::node_pod::{GATE_DIRECTORY, GATE_ROOTS_FILE},
    name::{ClusterDomain, SYSTEM_NAMESPACE},
};
use isthmus_runtime::{drain::Drain, logs::OnChange};
use serde_json::Value;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use crate::ambient::{handover::Directory, input::Input};

/// The Service without endpoints that is installed and removed with the agent.
const SERVICE: &str = "isthmus-node";
/// The limit for one question to the API server, or to the cluster's DNS.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two questions, after the first few.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a gate sees no Service before it gives up. It is twice the time for which CoreDNS caches that a name is missing.
const ABSENCE: Duration = Duration::from_secs(60);

/// An object if it exists, or the HTTP status of an error.
type Response = Result<Option<Value>, Option<u16>>;

/// What the API server answers when the agent reads its namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Exists,
    /// Newer releases of Kubernetes delete nothing else in a namespace until its pods have ended.
    Deleted,
    /// The agent's account or role is gone. The token may also have expired, or its pod was deleted by force.
    Refused,
    Silence,
}

impl Answer {
    fn of(response: Response) -> Self {
        match response {
            Ok(Some(namespace)) if namespace.pointer("/metadata/deletionTimestamp").is_some() => Self::Deleted,
            Ok(Some(_)) => Self::Exists,
            Ok(None) | Err(Some(401 | 403)) => Self::Refused,
            Err(_) => Self::Silence,
        }
    }

    /// The cluster's DNS needs no credentials, so it can confirm what a refusal suggests. It is not asked earlier, because
    /// it would cache that the Service exists.
    async fn is_removal(self, is_service_gone: impl Future<Output = bool>) -> bool {
        self == Self::Deleted || (self == Self::Refused && is_service_gone.await)
    }
}

/// Returns when the agent terminates because it was removed, and tells the service of ambient pods. Otherwise it never returns.
pub(crate) async fn watch(drain: Drain, generations: Directory, inputs: mpsc::Sender<Input>) {
    drain.draining().await;
    let mut last_answer = OnChange::default();
    let mut pause = Duration::ZERO;
    loop {
        if !generations.describe_all(&[]).await.iter().any(|other| other.stays()) {
            let answer = Answer::of(read(Reference::cluster_scoped("v1", "Namespace", SYSTEM_NAMESPACE)).await);
            if answer.is_removal(is_service_gone()).await {
                break;
            }
            let namespace = format!("{answer:?}");
            if last_answer.is_new(&namespace) {
                tracing::info!(namespace, "the agent has no successor, but was not removed; pods stay in the mesh");
            }
        }
        pause = (pause + Duration::from_millis(250)).min(INTERVAL);
        sleep(pause).await;
    }
    tracing::info!("the agent was removed from the cluster; its pods leave the mesh");
    // The service may have ended already.
    let _ = inputs.send(Input::Removed).await;
}

/// Returns when the cluster has had no node agent for a minute. An ambient pod keeps its gate after a removal, and that gate
/// runs again with each new sandbox.
pub async fn wait_until_agent_is_gone() {
    wait_for_absence(is_removal_proven).await;
}

async fn is_removal_proven() -> bool {
    // DNS comes first, so that gates which wait through an outage put no load on the API server.
    if !is_service_gone().await {
        return false;
    }
    let service = read(Reference::namespaced("v1", "Service", SYSTEM_NAMESPACE, SERVICE)).await;
    let has_roots = Path::new(GATE_DIRECTORY).join(GATE_ROOTS_FILE).try_exists().unwrap_or(true);
    confirms_removal(&service, has_roots)
}

fn confirms_removal(service: &Response, has_roots: bool) -> bool {
    match service {
        Ok(Some(_)) => false,
        // The permission to read the Service is removed together with the Service.
        Ok(None) | Err(Some(403)) => true,
        // A NetworkPolicy may keep the pod from the API server. The kubelet still shows that the mesh was uninstalled.
        Err(_) => !has_roots,
    }
}

async fn wait_for_absence<F: Future<Output = bool>>(mut is_gone: impl FnMut() -> F) {
    let mut since = Instant::now();
    while since.elapsed() < ABSENCE {
        sleep(INTERVAL).await;
        if !is_gone().await {
            since = Instant::now();
        }
    }
}

async fn read(object: Reference) -> Response {
    let request = async {
        let Ok(client) = ApiServerConfig::default().client().await else { return Err(None) };
        DynamicClient::new(client, SERVICE).find(&object).await.map_err(|error| error.code)
    };
    timeout(TIMEOUT, request).await.unwrap_or(Err(None))
}

async fn is_service_gone() -> bool {
    let lookups = async {
        let domain = ClusterDomain::in_resolv_conf(&std::fs::read_to_string("/etc/resolv.conf").ok()?)?;
        let resolver = TokioResolver::builder_tokio().and_then(ResolverBuilder::build).ok()?;
        // A server that does not know the cluster's Services denies every name.
        resolver.lookup_ip(format!("kubernetes.default.svc.{}.", domain.as_str())).await.ok()?;
        resolver.lookup_ip(format!("{SERVICE}.{SYSTEM_NAMESPACE}.svc.{}.", domain.as_str())).await.err()
    };
    timeout(TIMEOUT, lookups).await.ok().flatten().is_some_and(|error| error.is_nx_domain())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn neither_a_refusal_nor_a_missing_name_alone_is_a_removal() {
        let deleted = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
        for (response, with_service, without_service) in [
            (Ok(Some(deleted)), true, true),
            (Ok(Some(json!({"metadata": {}}))), false, false),
            (Err(Some(401)), false, true),
            (Err(Some(403)), false, true),
            (Err(Some(503)), false, false),
            (Err(None), false, false),
        ] {
            let answer = Answer::of(response);
            assert_eq!(answer.is_removal(ready(false)).await, with_service, "{answer:?}");
            assert_eq!(answer.is_removal(ready(true)).await, without_service, "{answer:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_other_answer_makes_a_gate_wait_its_whole_minute_again() {
        let began = Instant::now();
        wait_for_absence(|| ready(began.elapsed().as_secs() != 55)).await;
        assert_eq!(began.elapsed().as_secs(), 115);
    }

    #[test]
    fn a_gate_believes_the_api_server_and_without_an_answer_the_kubelet() {
        for (service, with_roots, without_roots) in [
            (Ok(Some(json!({}))), false, false),
            (Ok(None), true, true),
            (Err(Some(403)), true, true),
            (Err(Some(401)), false, true),
            (Err(None), false, true),
        ] {
            assert_eq!(confirms_removal(&service, true), with_roots, "{service:?}");
            assert_eq!(confirms_removal(&service, false), without_roots, "{service:?}");
        }
    }
}
