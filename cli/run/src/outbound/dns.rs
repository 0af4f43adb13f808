//! Decides who answers the program's DNS queries, which are captured on their way to the machine's nameservers.

mod short_name;
mod transport;

use std::{collections::HashMap, io, net::SocketAddr, time::Duration};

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
use isthmus_runtime::dns::{nameservers, zone};
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout, timeout_at},
};

use self::{short_name::ShortName, transport::Transport};
use super::sidecar::across_restart;

pub(super) const PORT: u16 = 53;
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// For this time after the start, a lookup waits for a server that may have been started just before the program.
/// Resolvers give up after 5 s.
const STARTUP_WINDOW: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A sidecar that has not answered in this time is waiting for the machine's nameserver.
const SIDECAR_HEAD_START: Duration = Duration::from_millis(250);
/// The time in which a resolver that is refused a name goes on to its next search domain.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// The DNS of one program.
pub(super) struct Resolver {
    sidecar: SocketAddr,
    state: StateDir,
    cluster: ClusterPlan,
    own_service: ServiceName,
    startup_ends: Instant,
    /// The short names that the sidecar has just failed to answer, each with the end of its [`SEARCH_TIME`].
    unanswered: Mutex<HashMap<String, Instant>>,
}

impl Resolver {
    pub(super) fn new(state: &StateDir, workload: &AddedWorkload) -> Result<Self> {
        let spec = &workload.spec;
        Ok(Self {
            sidecar: SocketAddr::new(workload.address, ports::DNS),
            state: state.clone(),
            cluster: state.initial_plan()?.find_cluster(spec.cluster.as_str())?.clone(),
            own_service: ServiceName::new(&spec.namespace, &spec.name)?,
            startup_ends: Instant::now() + STARTUP_WINDOW,
            unanswered: Mutex::default(),
        })
    }

    /// Returns the response to a datagram that the program has sent to `to`.
    pub(super) async fn answer(&self, query: &[u8], to: SocketAddr) -> Option<Vec<u8>> {
        self.answer_by(Transport::Udp, query, to).await
    }

    /// Answers the queries on a connection that the program has opened to `to`.
    pub(super) async fn serve_tcp(&self, mut program: TcpStream, to: SocketAddr) {
        while let Ok(query) = transport::read_message(&mut program).await {
            let Ok(Some(response)) = timeout(QUERY_TIMEOUT, self.answer_by(Transport::Tcp, &query, to)).await else {
                return;
            };
            if transport::write_message(&mut program, &response).await.is_err() {
                return;
            }
        }
    }

    async fn answer_by(&self, transport: Transport, query: &[u8], to: SocketAddr) -> Option<Vec<u8>> {
        let Ok(message) = Message::from_vec(query) else { return transport.exchange(query, to).await.ok() };
        let name = message.queries.first().map(|query| query.name().to_lowercase().to_ascii()).unwrap_or_default();
        let name = name.trim_end_matches('.');
        let is_in = |domain: &&str| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let response = if zone::domains().iter().any(is_in) {
            across_restart(|| self.ask_mesh(transport, query, name)).await
        } else if let Some(response) = self.answer_short_name(transport, &message, name).await {
            return response.to_vec().ok();
        } else {
            self.ask_outside(transport, query, to).await
        };
        // Without any response, the program would wait for its timeout.
        response.ok().or_else(|| error_response(&message, ResponseCode::ServFail).to_vec().ok())
    }

    /// Fails if the sidecar is away, or if it has no configuration yet.
    async fn ask_mesh(&self, transport: Transport, query: &[u8], host: &str) -> io::Result<Vec<u8>> {
        self.wait_at_start(host).await;
        let response = transport.exchange(query, self.sidecar).await?;
        if has_code(&response, ResponseCode::ServFail) { Err(io::ErrorKind::NotConnected.into()) } else { Ok(response) }
    }

    /// Does what the search domains of a pod do. `None`: the name is left to the machine's nameserver.
    async fn answer_short_name(&self, transport: Transport, query: &Message, name: &str) -> Option<Message> {
        let ShortName { service, is_searched } = ShortName::parse(name, self.own_service.namespace());
        let first_label = name.split('.').next()?;
        let is_unanswered = self.unanswered.lock().get(first_label).is_some_and(|end| Instant::now() < *end);
        let found = match &service {
            // Other names do not wait for the sidecar, because `example.com` has the form of a short name too.
            Some(service) if service.namespace() == self.own_service.namespace() && !is_unanswered => {
                let found = across_restart(|| self.find_service(transport, query, service)).await;
                if found.is_err() {
                    self.note_unanswered(first_label);
                    return Some(error_response(query, ResponseCode::ServFail));
                }
                found
            }
            Some(service) => self.find_service(transport, query, service).await,
            None => Ok(None),
        };
        match found {
            Ok(Some(response)) => Some(response),
            // Most resolvers go on after an error, and `db` must not become `db.corp.example` while the sidecar is away.
            _ if is_unanswered => Some(error_response(query, ResponseCode::ServFail)),
            _ => is_searched.then(|| error_response(query, ResponseCode::NXDomain)),
        }
    }

    fn note_unanswered(&self, label: &str) {
        let now = Instant::now();
        let mut unanswered = self.unanswered.lock();
        unanswered.retain(|_, end| now < *end);
        unanswered.insert(label.into(), now + SEARCH_TIME);
    }

    /// Answers a query with the records of a Service of this cluster, or else with those of an import.
    async fn find_service(
        &self,
        transport: Transport,
        query: &Message,
        service: &ServiceName,
    ) -> io::Result<Option<Message>> {
        for host in [service.cluster_host(), service.clusterset_host()] {
            let full = Name::from_ascii(format!("{host}.")).map_err(io::Error::other)?;
            let mut expanded = query.clone();
            let Some(question) = expanded.queries.first_mut() else { break };
            let short = std::mem::replace(&mut question.name, full.clone());
            let response = self.ask_mesh(transport, &expanded.to_vec().map_err(io::Error::other)?, &host).await?;
            let mut response = Message::from_vec(&response).map_err(io::Error::other)?;
            if response.response_code == ResponseCode::NoError {
                response.queries.clone_from(&query.queries);
                response.authorities.clear();
                for record in response.answers.iter_mut().filter(|record| record.name == full) {
                    record.name.clone_from(&short);
                }
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    /// Asks the sidecar first, because it knows the hosts of ServiceEntries.
    async fn ask_outside(&self, transport: Transport, query: &[u8], to: SocketAddr) -> io::Result<Vec<u8>> {
        // A sidecar in an emulated network cannot resolve outside names.
        if !is_nameserver(to) || !self.sidecar.ip().is_loopback() {
            return transport.exchange(query, to).await;
        }
        // The sidecar needs many seconds to give up on a nameserver that is down.
        let of_nameserver = async {
            sleep(SIDECAR_HEAD_START).await;
            transport.exchange(query, to).await
        };
        tokio::select! {
            biased;
            response = transport.exchange(query, self.sidecar) => match response {
                Ok(response) if has_code(&response, ResponseCode::NoError) => Ok(response),
                // The nameserver has the last word: the sidecar may be killed, and its resolver answers names such as
                // `*.invalid` by itself.
                _ => transport.exchange(query, to).await,
            },
            Err(error) = of_nameserver => Err(error),
        }
    }

    /// Returns true during the [`STARTUP_WINDOW`].
    pub(super) fn is_starting(&self) -> bool {
        Instant::now() < self.startup_ends
    }

    /// Gives the server of a host the rest of the [`STARTUP_WINDOW`] to become ready.
    pub(super) async fn wait_at_start(&self, host: &str) {
        if self.is_starting() {
            let _ = timeout_at(self.startup_ends, self.wait_for_server(host)).await;
        }
    }

    /// Waits until a service has a ready endpoint, if another added workload is about to serve it.
    async fn wait_for_server(&self, host: &str) {
        let short = || ShortName::parse(host, self.own_service.namespace()).service;
        let Some(service) = ServiceName::from_host(host).map(|(service, _)| service).or_else(short) else { return };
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

/// Returns true for a nameserver of the machine. A laptop changes them with its network.
pub(crate) fn is_nameserver(address: SocketAddr) -> bool {
    address.port() == PORT
        && nameservers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()).contains(&address.ip())
}

fn has_code(response: &[u8], code: ResponseCode) -> bool {
    Message::from_vec(response).is_ok_and(|response| response.response_code == code)
}

fn error_response(query: &Message, code: ResponseCode) -> Message {
    let mut response = Message::error_msg(query.id, query.op_code, code);
    response.metadata.recursion_available = true;
    response.add_queries(query.queries.clone());
    response
}
