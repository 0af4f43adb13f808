//! The connections between the generations of a node (`libs/wire/proto/handover.proto`). Each listens at a socket with its name
//! in one directory of the node, and asks all the others about themselves twice a second.

mod server;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fs, io, os::fd::OwnedFd, path::PathBuf, time::Duration};

use isthmus_runtime::packet_socket::Connection;
use isthmus_wire::{
    handover::{self as wire, listeners::Kind, reply::Reply, request::Request},
    node::Listener,
};
use tokio::{sync::mpsc, time::Instant};

use super::{generations::Description, input::Input, listeners::Listeners};

/// The version of the protocol.
const VERSION: u32 = 1;
/// The time between two rounds of questions. A handover takes up to two rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for one request with its replies.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A socket at which nobody has listened for this long was left by an agent that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// The most pods of one generation, far more than a node can run.
const MAX_HOLDINGS: usize = 10_000;
const SUFFIX: &str = ".sock";
/// The same purposes in both protocols.
const KINDS: [(Listener, Kind); 4] = [
    (Listener::Inbound, Kind::Inbound),
    (Listener::Outbound, Kind::Outbound),
    (Listener::DnsUdp, Kind::DnsUdp),
    (Listener::DnsTcp, Kind::DnsTcp),
];

/// The directory of the sockets, as one generation sees it.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) own_name: String,
}

impl Directory {
    /// Tells the service about the other generations, until the service ends.
    pub(crate) async fn watch(self, inputs: mpsc::Sender<Input>) {
        let mut peers = vec![];
        let mut silent_since = BTreeMap::new();
        loop {
            peers = self.describe_all(&peers).await;
            self.remove_abandoned(&peers, &mut silent_since);
            if inputs.send(Input::Peers(peers.clone())).await.is_err() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the other generations that run.
    pub(crate) async fn describe_all(&self, previous: &[Description]) -> Vec<Description> {
        let mut peers = vec![];
        for name in self.other_names() {
            match within_timeout(self.describe(&name)).await {
                Ok(peer) => peers.push(peer),
                Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound) => {}
                // It runs, so it still has its pods. But nothing new is left to it.
                Err(error) => {
                    let known = previous.iter().find(|peer| peer.name == name);
                    if known.is_none_or(|peer| peer.generation.is_working) {
                        tracing::warn!(generation = name, %error, "another generation of the agent does not answer");
                    }
                    let mut peer = known.cloned().unwrap_or(Description { name, ..Description::default() });
                    peer.generation.is_working = false;
                    peer.generation.has_plugin = false;
                    peers.push(peer);
                }
            }
        }
        peers
    }

    /// Gets copies of the listeners that another generation has in a sandbox.
    pub(crate) async fn borrow(&self, lender: &str, uid: &str, sandbox: u64) -> io::Result<Listeners> {
        within_timeout(async {
            let connection = self.ask(lender, Request::Borrow(wire::Borrow { pod_uid: uid.into(), sandbox })).await?;
            let (Reply::Listeners(lent), descriptors) = receive(&connection).await? else { return Err(unexpected()) };
            let known = |kind| KINDS.iter().find(|(_, known)| *known == kind).map(|(listener, _)| *listener);
            let kinds: Option<Vec<_>> = lent.kinds().map(known).collect();
            Listeners::adopt(kinds.ok_or_else(unexpected)?, descriptors)
        })
        .await
    }

    /// Removes the socket of this generation, which ends.
    pub(crate) fn leave(&self) {
        // The other generations remove a socket that stays.
        let _ = fs::remove_file(self.socket(&self.own_name));
    }

    async fn describe(&self, name: &str) -> io::Result<Description> {
        let connection = self.ask(name, Request::Describe(wire::Describe {})).await?;
        let mut holdings = BTreeMap::new();
        loop {
            match receive(&connection).await?.0 {
                Reply::Holdings(part) if holdings.len() < MAX_HOLDINGS => {
                    holdings.extend(part.pods.into_iter().map(|holding| (holding.pod_uid.clone(), holding)));
                }
                Reply::Generation(generation) => return Ok(Description { name: name.into(), generation, holdings }),
                _ => return Err(unexpected()),
            }
        }
    }

    async fn ask(&self, name: &str, request: Request) -> io::Result<Connection> {
        let connection = Connection::connect(&self.socket(name))?;
        check_user(&connection)?;
        connection.send(&wire::Request { version: VERSION, request: Some(request) }, &[]).await?;
        Ok(connection)
    }

    fn remove_abandoned(&self, peers: &[Description], silent_since: &mut BTreeMap<String, Instant>) {
        let silent = self.other_names().into_iter().filter(|name| peers.iter().all(|peer| peer.name != *name));
        let with_time = |name: String| {
            let since = silent_since.get(&name).copied().unwrap_or_else(Instant::now);
            (name, since)
        };
        *silent_since = silent.map(with_time).collect();
        for (name, _) in silent_since.iter().filter(|(_, since)| since.elapsed() >= ABANDONED_AFTER) {
            // Another generation may have been faster.
            let _ = fs::remove_file(self.socket(name));
        }
    }

    fn other_names(&self) -> Vec<String> {
        let files = fs::read_dir(&self.path).into_iter().flatten().flatten();
        let names = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()));
        names.filter(|name| *name != self.own_name).collect()
    }

    pub(crate) fn socket(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{SUFFIX}"))
    }
}

/// Fails unless the other end has the agent's user. Whoever has the listeners of a pod gets its traffic.
fn check_user(connection: &Connection) -> io::Result<()> {
    match connection.peer_user()? {
        user if user == rustix::process::geteuid().as_raw() => Ok(()),
        user => Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("user {user} is not the agent's user"))),
    }
}

async fn receive(connection: &Connection) -> io::Result<(Reply, Vec<OwnedFd>)> {
    let (message, descriptors) = connection.receive::<wire::Reply>().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    match message.reply.ok_or_else(unexpected)? {
        Reply::Refusal(cause) => Err(io::Error::other(cause)),
        reply => Ok((reply, descriptors)),
    }
}

async fn within_timeout<T>(exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(TIMEOUT, exchange).await?
}

fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its reply does not fit the request")
}
