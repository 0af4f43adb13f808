//! The namespaces of a program. One thread of the relay lives in them and makes sockets there, while the other thread
//! stays in the network of the machine.

mod capture;
mod name_service;
mod netlink;
mod tool;

use std::{
    fs::{self, File},
    io,
    net::SocketAddr,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::mpsc,
};

use anyhow::{Context, Result};
use rustix::{
    process::{getegid, geteuid},
    thread::{self, CapabilitySet, UnshareFlags},
};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use tokio::{net::TcpSocket, sync::oneshot};

pub(crate) use self::{
    capture::{Capture, Injector},
    netlink::logged_packet,
};

const CAPABILITIES: CapabilitySet =
    CapabilitySet::SYS_ADMIN.union(CapabilitySet::NET_ADMIN).union(CapabilitySet::NET_RAW);
const FORBIDDEN: &str = "this system forbids user namespaces (see the sysctls user.max_user_namespaces and \
                         kernel.apparmor_restrict_unprivileged_userns)";

/// The network in which the program runs.
pub(crate) enum ProgramNetwork {
    Own(Namespace),
    Machine,
}

impl ProgramNetwork {
    /// Returns a socket of an address's family, whose packets are not captured.
    pub(crate) async fn tcp_socket(&self, address: SocketAddr) -> io::Result<TcpSocket> {
        let domain = Domain::for_address(address);
        let socket = match self {
            Self::Machine => Socket::new(domain, Type::STREAM.nonblocking(), None)?,
            Self::Own(namespace) => {
                let (reply, socket) = oneshot::channel();
                namespace.requests.send(SocketRequest { domain, reply }).map_err(io::Error::other)?;
                socket.await.map_err(io::Error::other)??
            }
        };
        Ok(TcpSocket::from_std_stream(socket.into()))
    }
}

struct SocketRequest {
    domain: Domain,
    reply: oneshot::Sender<io::Result<Socket>>,
}

/// The thread in the namespaces.
pub(crate) struct Namespace {
    pub(crate) paths: NamespacePaths,
    requests: mpsc::Sender<SocketRequest>,
}

impl Namespace {
    /// Creates the namespaces. The process must have only one thread.
    pub(crate) fn create() -> Result<(Self, Capture)> {
        // Root needs no user namespace, and would lose its power over other users' files in it.
        let needs_user = !thread::capabilities(None)?.effective.contains(CAPABILITIES);
        if needs_user {
            become_owner().context(FORBIDDEN)?;
        }
        let (requests, incoming) = mpsc::channel();
        let (report, outcome) = mpsc::channel();
        std::thread::Builder::new().name("namespace".into()).spawn(move || {
            let _ = report.send(set_up(needs_user));
            for SocketRequest { domain, reply } in incoming {
                let _ = reply.send(capture::uncaptured_socket(domain));
            }
        })?;
        let (paths, capture) = outcome.recv()??;
        Ok((Self { paths, requests }, capture))
    }
}

/// Moves the process into a user namespace, in which it keeps its ids and has all capabilities.
fn become_owner() -> io::Result<()> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    unshare(UnshareFlags::NEWUSER)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    // `nft` and `mount` inherit only ambient capabilities. The program is no child of this process and gets none.
    let sets = thread::capabilities(None)?;
    thread::set_capabilities(None, thread::CapabilitySets { inheritable: CAPABILITIES, ..sets })?;
    Ok(CAPABILITIES.iter().try_for_each(|capability| thread::configure_capability_in_ambient_set(capability, true))?)
}

fn set_up(has_user: bool) -> Result<(NamespacePaths, Capture)> {
    let directory = Path::new("/proc").join(fs::read_link("/proc/thread-self")?).join("ns");
    unshare(UnshareFlags::NEWNET).context("this system forbids network namespaces")?;
    let capture = Capture::install()?;
    let replacements = name_service::replacements();
    let has_mounts = !replacements.is_empty();
    if has_mounts {
        unshare(UnshareFlags::NEWNS).context("this system forbids mount namespaces")?;
        name_service::mount(&replacements)?;
    }
    let paths = NamespacePaths {
        user: has_user.then(|| directory.join("user")),
        network: directory.join("net"),
        mount: has_mounts.then(|| directory.join("mnt")),
    };
    Ok((paths, capture))
}

#[expect(deprecated, reason = "it is unsound only with the flag FILES, which no caller passes")]
fn unshare(namespace: UnshareFlags) -> io::Result<()> {
    Ok(thread::unshare(namespace)?)
}

/// The files in `/proc` through which another process enters the namespaces.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NamespacePaths {
    user: Option<PathBuf>,
    network: PathBuf,
    mount: Option<PathBuf>,
}

impl NamespacePaths {
    /// Moves this process into the namespaces. The kernel drops its capabilities there when it executes a program.
    pub(crate) fn enter(&self) -> io::Result<()> {
        let enter =
            |path: &PathBuf| io::Result::Ok(thread::move_into_link_name_space(File::open(path)?.as_fd(), None)?);
        self.user.iter().chain([&self.network]).try_for_each(enter)?;
        let Some(mount) = &self.mount else { return Ok(()) };
        // Entering a mount namespace changes the working directory to its root.
        let directory = std::env::current_dir()?;
        enter(mount)?;
        std::env::set_current_dir(directory)
    }

    pub(crate) fn open_network(&self) -> io::Result<File> {
        File::open(&self.network)
    }

    pub(crate) fn network_id(&self) -> io::Result<PathBuf> {
        fs::read_link(&self.network)
    }
}
