//! Serves DNS over UDP and TCP. Names of the mesh are answered from a table. All other names are resolved by the
//! system's resolver, or forwarded unchanged for workloads with traffic capture.
//!
//! Clients can make the server hold a limited number of forwarded queries and connections. Queries are not logged,
//! because there are thousands.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use hickory_proto::{
    op::ResponseCode,
    rr::{RData, Record, rdata::SOA},
};
use hickory_resolver::{
    TokioResolver,
    net::{DnsError, NetError},
};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::Semaphore,
};

use super::{
    message::{Parsed, Question, Response, parse},
    tcp::{self, Responder},
    upstream::Upstream,
    zone::{self, Answer, Fetch, HostTable},
};
use crate::{drain::Drain, listen};

/// The most queries that are forwarded or wait for control at once. Further ones are answered with SERVFAIL, so that clients retry.
const MAX_FORWARDED: usize = 512;
/// The largest UDP query that is read, in bytes. Queries have a few hundred.
const MAX_UDP_REQUEST: usize = 4096;
/// The delay after an error of the UDP socket.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The names that the server answers. They are unknown until the first sync. Clones share them.
#[derive(Clone, Debug)]
pub struct Zone {
    hosts: Arc<ArcSwapOption<HostTable>>,
    domains: Arc<[&'static str]>,
}

impl Default for Zone {
    /// Creates a zone for all [`zone::domains`].
    fn default() -> Self {
        Self { hosts: Arc::default(), domains: zone::domains().into() }
    }
}

impl Zone {
    /// Creates a zone for `svc.clusterset.local` only. The cluster's own DNS answers `svc.cluster.local`.
    #[must_use]
    pub fn clusterset_only() -> Self {
        Self { hosts: Arc::default(), domains: [zone::CLUSTERSET_DOMAIN].into() }
    }

    /// Creates the zone `clusterset.local`, which the DNS of a cluster forwards here as a whole.
    #[must_use]
    pub fn for_cluster_dns() -> Self {
        Self { hosts: Arc::default(), domains: [zone::CLUSTERSET_ZONE].into() }
    }

    /// Replaces the names.
    pub fn set(&self, table: HostTable) {
        self.hosts.store(Some(Arc::new(table)));
    }
}

/// Serves a zone until everything must end. The system's resolver answers all other names.
///
/// # Errors
/// If the address cannot be bound.
pub fn serve(address: SocketAddr, zone: Zone, drain: Drain) -> io::Result<impl Future<Output = ()> + Send> {
    let udp = listen::udp(address)?;
    let tcp = listen::tcp(address)?;
    Ok(serve_sockets(udp, tcp, zone, drain))
}

/// As [`serve`], on sockets that are open already.
pub async fn serve_sockets(udp: UdpSocket, tcp: TcpListener, zone: Zone, drain: Drain) {
    let resolver = TokioResolver::builder_tokio().and_then(hickory_resolver::ResolverBuilder::build);
    let fallback_response = match resolver {
        Ok(resolver) => Fallback::Resolver(Box::new(resolver)),
        Err(error) => {
            tracing::warn!(%error, "there is no system resolver; only names of the mesh are answered");
            Fallback::None
        }
    };
    run(udp, tcp, Server::new(zone, fallback_response), drain).await;
}

/// Serves a zone until everything must end. All other queries are forwarded unchanged.
///
/// # Errors
/// If the address cannot be bound.
pub fn serve_forwarding(
    address: SocketAddr,
    zone: Zone,
    upstream: Option<Upstream>,
    drain: Drain,
) -> io::Result<impl Future<Output = ()> + Send> {
    let udp = listen::udp(address)?;
    let tcp = listen::tcp(address)?;
    Ok(serve_forwarding_sockets(udp, tcp, zone, upstream, drain))
}

/// As [`serve_forwarding`], on sockets that are open already.
pub async fn serve_forwarding_sockets(
    udp: UdpSocket,
    tcp: TcpListener,
    zone: Zone,
    upstream: Option<Upstream>,
    drain: Drain,
) {
    let fallback_response = upstream.map_or(Fallback::None, Fallback::Upstream);
    run(udp, tcp, Server::new(zone, fallback_response), drain).await;
}

fn run(udp: UdpSocket, tcp: TcpListener, server: Server, drain: Drain) -> BoxFuture<'static, ()> {
    // The future is boxed, so that its code is compiled here and not in each crate that awaits it.
    Box::pin(async move {
        let server = Arc::new(server);
        tokio::select! {
            () = serve_udp(Arc::clone(&server), Arc::new(udp)) => {}
            () = tcp::serve(server, tcp, drain.clone()) => {}
            () = drain.closed() => {}
        }
    })
}

/// How names outside the mesh are answered.
enum Fallback {
    None,
    /// By a new query of the system's resolver.
    Resolver(Box<TokioResolver>),
    /// By forwarding the query unchanged.
    Upstream(Upstream),
}

struct Server {
    zone: Zone,
    fallback: Fallback,
    forward_permits: Semaphore,
}

/// How a message is handled.
enum Action {
    Ignore,
    Respond(Vec<u8>),
    Defer(Deferred),
}

/// A query whose response has to wait.
enum Deferred {
    /// A name outside the mesh. `None` if the message could not be decoded.
    Forward(Option<Box<Question>>),
    /// A name of the mesh whose records are on their way from control.
    Fetch(Box<Question>, Fetch),
    /// A name of the mesh of which another nameserver knows more.
    Delegate(Box<Question>, SocketAddr),
}

impl Server {
    fn new(zone: Zone, fallback: Fallback) -> Self {
        Self { zone, fallback, forward_permits: Semaphore::new(MAX_FORWARDED) }
    }

    fn handle(&self, message: &[u8], udp: bool) -> Action {
        match (parse(message), &self.fallback) {
            (Parsed::Ignored, _) => Action::Ignore,
            // A nameserver may understand what this server does not.
            (Parsed::ErrorResponse(_), Fallback::Upstream(_)) => Action::Defer(Deferred::Forward(None)),
            (Parsed::ErrorResponse(response), _) => Action::Respond(response),
            (Parsed::Question(question), _) => self.handle_question(question, udp),
        }
    }

    fn handle_question(&self, question: Box<Question>, udp: bool) -> Action {
        if let Some(table) = self.zone.hosts.load().as_deref() {
            if let Some(fetching) = table.fetch(question.name()) {
                return Action::Defer(Deferred::Fetch(question, fetching));
            }
            if let Some(nameserver) = table.nameserver(question.name()) {
                return Action::Defer(Deferred::Delegate(question, nameserver));
            }
        }
        match self.lookup(&question) {
            Some(response) => Action::Respond(self.encode(&question, response, udp)),
            None => Action::Defer(Deferred::Forward(Some(question))),
        }
    }

    /// Returns the response to a query that has to wait. It is empty if there is none.
    async fn deferred_response(&self, message: &[u8], deferred: Deferred, udp: bool) -> Vec<u8> {
        let Ok(_permit) = self.forward_permits.try_acquire() else { return self.overloaded(&deferred, udp) };
        match deferred {
            Deferred::Forward(question) => self.fallback_response(message, question.as_deref(), udp).await,
            Deferred::Fetch(question, fetching) => {
                fetching.await;
                self.table_response(&question, udp)
            }
            Deferred::Delegate(question, nameserver) => {
                let answer = forward(&Upstream::new([nameserver]), message, udp).await;
                answer.unwrap_or_else(|| self.table_response(&question, udp))
            }
        }
    }

    fn table_response(&self, question: &Question, udp: bool) -> Vec<u8> {
        let response = self.lookup(question).unwrap_or_else(|| Response::code(ResponseCode::ServFail));
        self.encode(question, response, udp)
    }

    /// Returns the response to a query that cannot wait, because too many others do.
    fn overloaded(&self, deferred: &Deferred, udp: bool) -> Vec<u8> {
        match deferred {
            Deferred::Forward(Some(question)) | Deferred::Fetch(question, _) | Deferred::Delegate(question, _) => {
                self.encode(question, Response::code(ResponseCode::ServFail), udp)
            }
            Deferred::Forward(None) => vec![],
        }
    }

    /// Returns the response of the fallback. It is empty if there is none.
    async fn fallback_response(&self, message: &[u8], question: Option<&Question>, udp: bool) -> Vec<u8> {
        let code = |code| question.map(|question| self.encode(question, Response::code(code), udp)).unwrap_or_default();
        match (&self.fallback, question) {
            (Fallback::Upstream(upstream), _) => {
                forward(upstream, message, udp).await.unwrap_or_else(|| code(ResponseCode::ServFail))
            }
            (Fallback::Resolver(resolver), Some(question)) => {
                let response = match resolver.lookup(question.name().clone(), question.record_type()).await {
                    Ok(records) => {
                        Response { records: records.answers().to_vec(), ..Response::code(ResponseCode::NoError) }
                    }
                    Err(error) => negative_response(&error),
                };
                self.encode(question, response, udp)
            }
            _ => code(ResponseCode::Refused),
        }
    }

    /// Answers from the table. Returns `None` for names outside the mesh.
    fn lookup(&self, question: &Question) -> Option<Response> {
        match zone::answer(
            self.zone.hosts.load().as_deref(),
            &self.zone.domains,
            question.name(),
            question.record_type(),
        ) {
            Answer::Response { code, records, authority } => {
                Some(Response { code, records, authority, authoritative: true })
            }
            Answer::OutOfZone => None,
        }
    }

    fn encode(&self, question: &Question, response: Response, udp: bool) -> Vec<u8> {
        question.encode_response(response, !matches!(self.fallback, Fallback::None), udp).unwrap_or_default()
    }
}

/// Passes a query on over the transport on which it arrived. Returns `None` if no nameserver responds.
async fn forward(upstream: &Upstream, message: &[u8], udp: bool) -> Option<Vec<u8>> {
    if udp { upstream.query_udp(message).await } else { upstream.query_tcp(message).await }
}

/// Builds the response for a name that the resolver did not find, with the record that limits how long this may be
/// cached (RFC 2308).
fn negative_response(error: &NetError) -> Response {
    let NetError::Dns(DnsError::NoRecordsFound(none)) = error else { return Response::code(ResponseCode::ServFail) };
    let record = |soa: &Record<SOA>| Record::from_rdata(soa.name.clone(), soa.ttl, RData::SOA(soa.data.clone()));
    Response { authority: none.soa.as_deref().map(record).into_iter().collect(), ..Response::code(none.response_code) }
}

async fn serve_udp(server: Arc<Server>, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0; MAX_UDP_REQUEST];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let message = buffer.get(..length).unwrap_or_default();
        let answer = match server.handle(message, true) {
            Action::Ignore => continue,
            Action::Respond(response) => response,
            Action::Defer(deferred) if server.forward_permits.available_permits() == 0 => {
                server.overloaded(&deferred, true)
            }
            Action::Defer(deferred) => {
                let server = Arc::clone(&server);
                let socket = Arc::clone(&socket);
                let message = message.to_vec();
                tokio::spawn(async move {
                    send(&socket, from, &server.deferred_response(&message, deferred, true).await).await;
                });
                continue;
            }
        };
        send(&socket, from, &answer).await;
    }
}

/// Sends a response. Errors are ignored, because the client asks again.
async fn send(socket: &UdpSocket, to: SocketAddr, answer: &[u8]) {
    if !answer.is_empty() {
        let _ = socket.send_to(answer, to).await;
    }
}

impl Responder for Server {
    async fn respond(&self, query: &[u8]) -> Vec<u8> {
        match self.handle(query, false) {
            Action::Ignore => vec![],
            Action::Respond(response) => response,
            Action::Defer(deferred) => self.deferred_response(query, deferred, false).await,
        }
    }
}

#[cfg(test)]
mod tests;
