//! Finds out which pods are down. A pod is probed when it becomes unready or fails a connection, and
//! then until it accepts a connection. Healthy pods get no probes.

use std::{collections::BTreeSet, net::SocketAddr, rc::Rc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use isthmus_mesh::{
    mcs::{PodName, PortProtocol},
    name::{HostScope, ServiceName},
};

use crate::{
    clock::now,
    routing::forward::{HopRecorder, Target, confirmation},
    snapshot::{Destination, Snapshot},
    tasks::refusals,
    upstream::path::PathState,
    worker::{
        Worker,
        pod_health::{Calls, Findings, MAX_PORTS},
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
    if refusals::are_needed(&worker.shared) {
        isthmus_http::task::spawn(refusals::renew(Rc::clone(&worker)));
    }
    loop {
        let services = health.take_calls(now());
        let addresses = health.suspect_addresses(now());
        let reviews = join_all(services.iter().map(|(service, calls)| review(&worker, service, calls)));
        tokio::join!(reviews, review_addresses(&worker, &addresses));
        if services.is_empty() && addresses.is_empty() {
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
    let ports = &snapshot.tcp_ports_of_pods(service, MAX_PORTS) | &calls.ports;
    let known = health.findings.borrow().get(service).cloned().unwrap_or_default();
    let mut found = Findings { ports: ports.clone(), ..Findings::default() };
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
    // A lookup may be waiting for the findings, and its client connects right after it.
    if refusals::are_needed(&worker.shared) && !found.down.is_subset(&known.down) {
        refusals::begin(&worker.shared, &snapshot.dead_addresses(service, &ports, &found.down)).await;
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
    let probing = Box::pin(confirmation::probe(worker, &target, None));
    let is_accepted = tokio::time::timeout(PROBE_TIMEOUT, probing).await.unwrap_or(false);
    let is_local = pod.cluster == worker.shared.config.common.cluster;
    (is_accepted || is_local || worker.shared.path_state(&pod.cluster) == PathState::Up).then_some(is_accepted)
}

/// Probes the real addresses of local pods, and publishes those that are down.
async fn review_addresses(worker: &Rc<Worker>, addresses: &[SocketAddr]) {
    let health = &worker.shared.pod_health;
    let results = join_all(addresses.iter().map(|address| is_down_at(worker, *address))).await;
    let mut down = BTreeSet::new();
    for (address, is_down) in addresses.iter().zip(results) {
        if is_down {
            down.insert(*address);
        } else {
            health.failed_addresses.lock().remove(address);
        }
    }
    health.down_addresses.send_if_modified(|known| std::mem::replace(known, down) != *known);
}

async fn is_down_at(worker: &Rc<Worker>, address: SocketAddr) -> bool {
    // The address of a pod that is gone may soon belong to another pod.
    let Destination::Workload(state, index, port) = worker.shared.snapshot.load().resolve(address) else {
        return false;
    };
    let hops = HopRecorder::default();
    let target = Target::new(&state, HostScope::Cluster, None, port, &hops);
    let probing = Box::pin(confirmation::probe(worker, &target, Some(index)));
    !tokio::time::timeout(PROBE_TIMEOUT, probing).await.unwrap_or(false)
}
