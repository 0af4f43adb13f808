//! Finds out which pods of headless imports are down. A pod is probed when it becomes unready or fails a connection, and
//! then until it accepts a connection. Healthy pods get no probes.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use isthmus_core::{
    mcs::{PodName, PortProtocol},
    model::Pod,
    name::{HostScope, ServiceName},
};

use crate::{
    clock::now,
    routing::forward::{HopRecorder, Target, confirmation},
    snapshot::Snapshot,
    upstream::path::PathState,
    worker::{
        Worker,
        pod_health::{Calls, Findings, MAX_PORTS, PodPorts},
    },
};

/// The pause between probes, and so the time for which a pod that is back may still be refused.
const INTERVAL: Duration = Duration::from_secs(1);
/// A probe takes two round trips.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Concurrent probes of one service.
const MAX_PROBES: usize = 16;

/// Probes until the worker ends. It sleeps while the application calls no pods.
pub(crate) async fn run(worker: Rc<Worker>) {
    let health = &worker.shared.pod_health;
    loop {
        let services = health.take_calls(now());
        join_all(services.iter().map(|(service, calls)| review(&worker, service, calls))).await;
        if services.is_empty() {
            health.urgent.notified().await;
        } else {
            let _ = tokio::time::timeout(INTERVAL, health.urgent.notified()).await;
        }
    }
}

/// Probes the suspect pods of a service, and publishes the findings.
async fn review(worker: &Rc<Worker>, service: &ServiceName, calls: &Calls) {
    let health = &worker.shared.pod_health;
    let snapshot = worker.shared.snapshot.load_full();
    let state = snapshot.service(service);
    let pods = state.as_ref().map(|state| state.headless_pods()).unwrap_or_default();
    let ports =
        if calls.ports.is_empty() { snapshot.tcp_ports_of_pods(service, MAX_PORTS) } else { calls.ports.clone() };
    let known = health.findings.borrow().get(service).cloned().unwrap_or_default();
    let mut found = Findings::default();
    let mut suspects = vec![];
    for pod in pods {
        let is_lost = !snapshot.is_reachable(pod) && !worker.shared.has_path(&pod.name.cluster);
        for port in &ports {
            let key = (pod.name.clone(), *port);
            let has_failed = known.down.contains(&key) || calls.failed.contains(&key);
            if is_lost {
                found.down.insert(key);
            } else if has_failed || pod.unready && !known.listening.contains(&key) {
                suspects.push(key);
            } else if pod.unready {
                found.listening.insert(key);
            }
        }
    }
    let probes = stream::iter(&suspects).map(|(pod, port)| probe(worker, &snapshot, service, pod, *port));
    let results: Vec<_> = probes.buffered(MAX_PROBES).collect().await;
    for (key, is_accepted) in suspects.into_iter().zip(results) {
        if is_accepted == Some(true) {
            found.listening.insert(key);
        } else if is_accepted == Some(false) || known.down.contains(&key) {
            found.down.insert(key);
        }
    }
    for (pod, port) in found.down.difference(&known.down) {
        tracing::info!(%service, %pod, port, "a pod is down");
    }
    // With traffic capture there is no listener to close. A member keeps all names, because it may wait for the names of
    // its peers before it listens itself.
    if !snapshot.listens_for_pods() && !pods.iter().any(|pod| snapshot.is_own(pod)) {
        found.hidden = hidden(pods, &ports, &found.down);
    }
    health.findings.send_if_modified(|all| {
        let has_changed = all.get(service) != Some(&found);
        all.insert(service.clone(), found);
        has_changed
    });
}

/// Returns whether a pod accepts a connection. `None`: a silent link leaves that open.
async fn probe(
    worker: &Rc<Worker>,
    snapshot: &Snapshot,
    service: &ServiceName,
    pod: &PodName,
    port: u16,
) -> Option<bool> {
    let Ok(called) = snapshot.pod_port(service, pod, PortProtocol::Tcp, port) else { return Some(false) };
    let hops = HopRecorder::default();
    let target = Target::new(&called.state, HostScope::ClusterSet, None, called.port, &hops);
    let probing = Box::pin(confirmation::probe(worker, &target));
    let is_accepted = tokio::time::timeout(PROBE_TIMEOUT, probing).await.unwrap_or(false);
    let is_local = pod.cluster == worker.shared.config.common.cluster;
    (is_accepted || is_local || worker.shared.path_state(&pod.cluster) == PathState::Up).then_some(is_accepted)
}

/// Returns the pods that are down at all these ports, if a client has another pod to go to.
fn hidden(pods: &[Pod], ports: &BTreeSet<u16>, down: &PodPorts) -> BTreeSet<PodName> {
    let is_down = |pod: &&Pod| ports.iter().all(|port| down.contains(&(pod.name.clone(), *port)));
    let hidden: BTreeSet<_> = pods.iter().filter(is_down).map(|pod| pod.name.clone()).collect();
    if hidden.len() < pods.len() { hidden } else { BTreeSet::new() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_is_hidden_only_if_all_its_ports_are_down_and_another_pod_is_left() {
        let pods: [Pod; 2] = ["db-0.east", "db-0.west"]
            .map(|name| serde_json::from_value(json!({ "name": name, "id": "db-0.shop", "addresses": [] })).unwrap());
        let mut down = PodPorts::from([(pods[0].name.clone(), 5432)]);
        assert_eq!(hidden(&pods, &[5432].into(), &down), BTreeSet::from([pods[0].name.clone()]));
        assert!(hidden(&pods, &[5432, 8008].into(), &down).is_empty());
        assert!(hidden(&pods, &BTreeSet::new(), &down).is_empty());
        down.insert((pods[1].name.clone(), 5432));
        assert!(hidden(&pods, &[5432].into(), &down).is_empty());
    }
}
