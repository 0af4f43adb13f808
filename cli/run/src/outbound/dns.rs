//! Decides who answers the program's DNS queries. They are captured on their way to the machine's nameservers, so
//! `resolv.conf` stays as it is.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::Result;
use hickory_proto::{
    op::{Message, ResponseCode},
    rr::Name,
};
use isthmus_localmesh::{
    collector,
    plan::{ClusterPlan, workload_spec::AddedWorkload},
    state::StateDir,
};
use isthmus_mesh::{name::ServiceName, ports};
use isthmus_runtime::{
    dns::{nameservers, zone},
    network::Network,
};
use tokio::time::{Instant, sleep, timeout_at};

pub(super) const PORT: u16 = 53;
/// For this time after the start, a lookup waits for a server that may have been started just before the program.
/// Resolvers give up after 5 s.
const STARTUP_WINDOW: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The DNS of one program.
pub(super) struct Resolver {
    sidecar: SocketAddr,
    nameservers: Vec<IpAddr>,
    state: StateDir,
    cluster: ClusterPlan,
    own_service: ServiceName,
    startup_ends: Instant,
}

impl Resolver {
    pub(super) fn new(state: &StateDir, workload: &AddedWorkload) -> Result<Self> {
        let spec = &workload.spec;
        Ok(Self {
            sidecar: SocketAddr::new(workload.address, ports::DNS),
            nameservers: nameservers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()),
            state: state.clone(),
            cluster: state.initial_plan()?.find_cluster(spec.cluster.as_str())?.clone(),
            own_service: ServiceName::new(&spec.namespace, &spec.name)?,
            startup_ends: Instant::now() + STARTUP_WINDOW,
        })
    }

    /// Returns the sidecar's DNS in place of a nameserver of the machine, because the sidecar also knows the hosts of
    /// ServiceEntries. A sidecar in an emulated network cannot resolve outside names, and replaces no nameserver.
    pub(super) fn replacement(&self, to: SocketAddr) -> Option<SocketAddr> {
        let is_nameserver = to.port() == PORT && self.nameservers.contains(&to.ip());
        (is_nameserver && self.sidecar.ip().is_loopback()).then_some(self.sidecar)
    }

    /// Returns the response to a query that the program has sent to `to`.
    pub(super) async fn answer(&self, query: &[u8], to: SocketAddr) -> Option<Vec<u8>> {
        let Ok(message) = Message::from_vec(query) else { return exchange(query, to).await.ok() };
        let name = message.queries.first().map(|query| query.name().to_lowercase().to_ascii()).unwrap_or_default();
        let name = name.trim_end_matches('.');
        let is_in = |domain: &&str| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let response = if zone::domains().iter().any(is_in) {
            self.ask_mesh(query, name).await
        } else if let Some(response) = self.answer_short_name(&message, name).await {
            Ok(response)
        } else {
            self.ask_outside(query, to).await
        };
        // Without any response, the program would wait for its timeout.
        response.ok().or_else(|| server_failure(message))
    }

    async fn ask_mesh(&self, query: &[u8], host: &str) -> io::Result<Vec<u8>> {
        if Instant::now() < self.startup_ends {
            let _ = timeout_at(self.startup_ends, self.wait_for_server(host)).await;
        }
        exchange(query, self.sidecar).await
    }

    /// Does what the search domains of a pod do. `None`: the cluster has no Service with this short name.
    async fn answer_short_name(&self, query: &Message, name: &str) -> Option<Vec<u8>> {
        let host = service_of_short_name(name, self.own_service.namespace())?.cluster_host();
        let full = Name::from_ascii(format!("{host}.")).ok()?;
        let mut expanded = query.clone();
        let short = std::mem::replace(&mut expanded.queries.first_mut()?.name, full.clone());
        let expanded = expanded.to_vec().ok()?;
        let mut response = Message::from_vec(&self.ask_mesh(&expanded, &host).await.ok()?).ok()?;
        if response.response_code != ResponseCode::NoError {
            return None;
        }
        response.queries.clone_from(&query.queries);
        response.authorities.clear();
        for record in response.answers.iter_mut().filter(|record| record.name == full) {
            record.name.clone_from(&short);
        }
        response.to_vec().ok()
    }

    async fn ask_outside(&self, query: &[u8], to: SocketAddr) -> io::Result<Vec<u8>> {
        // The machine's nameserver has the last word: the sidecar may be killed, and its resolver answers names such as
        // `*.invalid` by itself.
        if let Some(sidecar) = self.replacement(to)
            && let Ok(response) = exchange(query, sidecar).await
            && Message::from_vec(&response).is_ok_and(|response| response.response_code == ResponseCode::NoError)
        {
            return Ok(response);
        }
        exchange(query, to).await
    }

    /// Waits until a service has a ready endpoint, if another added workload is about to serve it.
    async fn wait_for_server(&self, host: &str) {
        let Some((service, _)) = ServiceName::from_host(host) else { return };
        let serves = |AddedWorkload { spec, .. }: &AddedWorkload| {
            let is_reachable = !spec.ports.is_empty() && (spec.export || spec.cluster == self.cluster.name);
            is_reachable && spec.name == service.name() && spec.namespace == service.namespace()
        };
        if service == self.own_service || !self.state.added_workloads().is_ok_and(|all| all.iter().any(serves)) {
            return;
        }
        while collector::ready_endpoints(&self.cluster, &service).await.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        // The sidecar learns of an endpoint a moment after its control plane.
        sleep(POLL_INTERVAL).await;
    }
}

fn service_of_short_name(name: &str, own_namespace: &str) -> Option<ServiceName> {
    let (service, rest) = name.split_once('.').unwrap_or((name, own_namespace));
    ServiceName::new(rest.strip_suffix(".svc").unwrap_or(rest), service).ok()
}

async fn exchange(query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = Network::default().connect_udp(server).await?;
    socket.send(query).await?;
    let mut response = vec![0; u16::MAX.into()];
    let length = socket.recv(&mut response).await?;
    response.truncate(length);
    Ok(response)
}

fn server_failure(query: Message) -> Option<Vec<u8>> {
    let mut response = Message::error_msg(query.id, query.op_code, ResponseCode::ServFail);
    response.add_queries(query.queries);
    response.to_vec().ok()
}
