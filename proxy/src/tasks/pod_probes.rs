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
    upstream::{endpoint_stats::PortHealth, path::PathState},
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
    let ports = &snapshot.tcp_ports_of_pods(service, MAX_PORTS) | &calls.ports;
    let known = health.findings.borrow().get(service).cloned().unwrap_or_default();
    let mut watched = vec![];
    for (state, pod) in state.iter().flat_map(|state| state.headless_pods().iter().map(move |pod| (state, pod))) {
        let cluster = &pod.name.cluster;
        let is_lost = !snapshot.is_reachable(pod) && !worker.shared.has_path(cluster);
        if is_lost || pod.unready || calls.failed.contains(&pod.name) || known.watched.contains(&pod.name) {
            watched.push((
                pod,
                state.health_of(cluster, &pod.id, *cluster == worker.shared.config.common.cluster),
                is_lost,
            ));
        }
    }
    let mut suspects = vec![];
    for (pod, record, is_lost) in &watched {
        for port in ports.iter().copied() {
            match record.port_health(port) {
                _ if *is_lost => record.set_port_health(port, Some(PortHealth::Down)),
                Some(PortHealth::Suspect | PortHealth::Down) => suspects.push((&pod.name, record, port)),
                None if pod.unready => suspects.push((&pod.name, record, port)),
                // The pod is probed again when it next becomes unready.
                Some(PortHealth::Listening) if !pod.unready => record.set_port_health(port, None),
                Some(PortHealth::Listening) | None => {}
            }
        }
    }
    let probes = stream::iter(&suspects).map(|(pod, _, port)| probe(worker, &snapshot, service, pod, *port));
    let results: Vec<_> = probes.buffered(MAX_PROBES).collect().await;
    for ((_, record, port), is_accepted) in suspects.into_iter().zip(results) {
        let was_down = record.port_health(port).filter(|health| *health == PortHealth::Down);
        let probed = is_accepted.map(|is_accepted| if is_accepted { PortHealth::Listening } else { PortHealth::Down });
        record.set_port_health(port, probed.or(was_down));
    }
    let mut found = Findings { ports: ports.clone(), ..Findings::default() };
    for (pod, record, _) in &watched {
        for (port, health) in ports.iter().filter_map(|port| Some((*port, record.port_health(*port)?))) {
            found.watched.insert(pod.name.clone());
            if health == PortHealth::Down {
                found.down.insert((pod.name.clone(), port));
            }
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
    let is_down = !tokio::time::timeout(PROBE_TIMEOUT, probing).await.unwrap_or(false);
    if let Some(record) = state.endpoint_stats.get(index) {
        record.set_port_health(address.port(), is_down.then_some(PortHealth::Down));
    }
    is_down
}
