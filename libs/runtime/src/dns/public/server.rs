//! The sockets and the thread of a public name server.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::oneshot,
    time::Instant,
};

use super::{
    pace::Pace,
    rate_limit::{RateLimit, Verdict},
    records::{Outcome, Records},
};
use crate::{
    dns::{
        message::{MIN_UDP_RESPONSE, Parsed, parse},
        tcp::{self, Responder},
    },
    drain::Drain,
    listen,
};

/// The datagrams that are read in a second. The kernel drops the others, at no cost for the process.
const DATAGRAMS_A_SECOND: u32 = 50_000;
/// The connections that are accepted in a second, and the queries that are answered over all of them.
const TCP_STEPS_A_SECOND: u32 = 2000;
/// The longest query. Real ones have less than half of that, even with padding.
const MAX_QUERY: usize = 1232;
/// The thread gets a tenth of the CPU time of a worker that competes with it.
const NICENESS: i32 = 10;
/// The delay after an error of a UDP socket.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A running name server. Dropping it closes its ports.
#[derive(Debug)]
pub struct NameServer {
    records: Arc<ArcSwap<Records>>,
    drain: Drain,
}

impl NameServer {
    /// Opens a port for UDP and TCP at an address, or else on all interfaces. `count` gets the outcome of each query.
    ///
    /// # Errors
    /// Fails if the port cannot be opened, or no thread can be started.
    pub async fn start(
        address: Option<IpAddr>,
        port: u16,
        records: Records,
        count: Box<dyn Fn(&'static str) + Send + Sync>,
    ) -> io::Result<Self> {
        let server = Self { records: Arc::new(ArcSwap::from_pointee(records)), drain: Drain::new() };
        let records = Arc::clone(&server.records);
        let drain = server.drain.clone();
        let (opened, is_open) = oneshot::channel();
        std::thread::Builder::new().name("public-dns".into()).spawn(move || {
            // On Linux, the priority belongs to the calling thread. Lowering it needs no privilege.
            let _ = rustix::process::nice(NICENESS);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            // Sockets belong to the runtime in which they are opened.
            let started = runtime.and_then(|runtime| Ok((runtime.block_on(async { open(address, port) })?, runtime)));
            match started {
                Ok((sockets, runtime)) => {
                    let _ = opened.send(Ok(()));
                    runtime.block_on(async { serve(Shared::new(records, count), sockets, drain).await });
                }
                Err(error) => drop(opened.send(Err(error))),
            }
        })?;
        is_open.await.map_err(io::Error::other)??;
        Ok(server)
    }

    /// Replaces the records, and returns the former ones.
    pub fn replace(&self, records: Records) -> Arc<Records> {
        self.records.swap(Arc::new(records))
    }

    /// Returns the current records.
    #[must_use]
    pub fn records(&self) -> Arc<Records> {
        self.records.load_full()
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.drain.trigger().close("the zone is no longer served");
    }
}

struct Sockets {
    udp: Vec<UdpSocket>,
    tcp: Vec<TcpListener>,
}

fn open(address: Option<IpAddr>, port: u16) -> io::Result<Sockets> {
    let Some(address) = address else {
        return Ok(Sockets { udp: listen::udp_all_interfaces(port)?, tcp: listen::tcp_all_interfaces(port, false)? });
    };
    Ok(Sockets { udp: vec![listen::udp((address, port).into())?], tcp: vec![listen::tcp((address, port).into())?] })
}

/// What all sockets share, so that the limits hold for both families together.
struct Shared {
    records: Arc<ArcSwap<Records>>,
    count: Box<dyn Fn(Outcome) + Send + Sync>,
    started_at: Instant,
    rate_limit: Mutex<RateLimit>,
    datagrams: Pace,
    connections: Pace,
    tcp_queries: Pace,
}

async fn serve(shared: Shared, sockets: Sockets, drain: Drain) {
    let shared = Arc::new(shared);
    let udp = sockets.udp.iter().map(|socket| shared.serve_udp(socket));
    let tcp = sockets.tcp.into_iter().map(|listener| tcp::serve(Arc::clone(&shared), listener, drain.clone()));
    tokio::select! {
        _ = join_all(udp) => {}
        _ = join_all(tcp) => {}
        () = drain.closed() => {}
    }
}

/// How a response travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Udp,
    /// The source has had its whole responses.
    LimitedUdp,
    Tcp,
}

impl Shared {
    fn new(records: Arc<ArcSwap<Records>>, count: Box<dyn Fn(Outcome) + Send + Sync>) -> Self {
        Self {
            records,
            count,
            started_at: Instant::now(),
            rate_limit: Mutex::new(RateLimit::new()),
            datagrams: Pace::new(DATAGRAMS_A_SECOND),
            connections: Pace::new(TCP_STEPS_A_SECOND),
            tcp_queries: Pace::new(TCP_STEPS_A_SECOND),
        }
    }

    async fn serve_udp(&self, socket: &UdpSocket) {
        let mut buffer = [0; MAX_QUERY];
        loop {
            let Ok((length, source)) = socket.recv_from(&mut buffer).await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            self.datagrams.step().await;
            // The limit comes before the parser, so that a flood costs little more than its system calls.
            let verdict = self.rate_limit.lock().judge(source, self.started_at.elapsed().as_millis());
            let transport = match verdict {
                Verdict::Respond => Transport::Udp,
                Verdict::Truncate => Transport::LimitedUdp,
                Verdict::Drop => {
                    (self.count)("dropped");
                    continue;
                }
            };
            if let Some(response) = self.answer(buffer.get(..length).unwrap_or_default(), transport) {
                // The resolver asks again.
                let _ = socket.send_to(&response, source).await;
            }
        }
    }

    fn answer(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let (response, outcome) = respond(&self.records.load(), query, transport);
        (self.count)(outcome);
        response
    }
}

impl Responder for Shared {
    const MAX_QUERY: usize = MAX_QUERY;

    async fn ready(&self) {
        self.connections.step().await;
    }

    async fn respond(&self, query: &[u8]) -> Vec<u8> {
        self.tcp_queries.step().await;
        self.answer(query, Transport::Tcp).unwrap_or_default()
    }
}

fn respond(records: &Records, query: &[u8], transport: Transport) -> (Option<Vec<u8>>, Outcome) {
    let unless_larger = |response: Option<Vec<u8>>| response.filter(|response| response.len() <= query.len());
    let question = match parse(query) {
        Parsed::Question(question) => question,
        Parsed::ErrorResponse(response) => return (unless_larger(Some(response)), "invalid"),
        Parsed::Ignored => return (None, "invalid"),
    };
    if transport != Transport::LimitedUdp {
        let (response, outcome) = records.respond(&question, &mut fastrand::Rng::new());
        let whole = question.encode_response(response, false, false);
        // A resolver that accepts more gets no more, because the size of a response is what an attacker gains.
        if transport == Transport::Tcp || whole.as_ref().is_some_and(|whole| whole.len() <= MIN_UDP_RESPONSE.into()) {
            return (whole, outcome);
        }
    }
    (unless_larger(question.encode_truncated()), "truncated")
}

#[cfg(test)]
mod tests;
