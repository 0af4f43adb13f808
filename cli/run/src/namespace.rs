//! The namespaces of a program. One thread of the relay lives in them and makes sockets and mounts there, while the
//! other thread keeps the network and the files of the machine.

mod capture;
mod mounts;
mod name_service;
mod ssh_config;

use std::{
    fs::{self, File},
    io,
    net::SocketAddr,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    time::Duration,
};

use anyhow::{Context, Result};
use isthmus_output::stderr;
use rustix::{
    fs::{Mode, OFlags},
    process::{chroot, fchdir, getegid, geteuid},
    thread::{self, CapabilitySet, UnshareFlags},
};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::TcpSocket,
    sync::oneshot,
    time::timeout,
};

use self::mounts::Replacement;
pub(crate) use self::{
    capture::{Capture, Injector},
    name_service::{search_domain, search_list},
};
use crate::moved_ports::MovedPorts;
pub(crate) use isthmus_tcp::netlink::logged_packet;

const CAPABILITIES: CapabilitySet =
    CapabilitySet::SYS_ADMIN.union(CapabilitySet::NET_ADMIN).union(CapabilitySet::NET_RAW);
const SEARCH_WARNING: &str = "So the search domains of the machine come before the short names of the mesh.";
/// The time between two looks at the `resolv.conf` of the machine.
const RESOLV_CONF_INTERVAL: Duration = Duration::from_secs(2);

/// The network in which the program runs.
pub(crate) enum ProgramNetwork {
    Own(Namespace),
    Machine(Arc<MovedPorts>),
}

impl ProgramNetwork {
    /// Returns the port at which the relay reaches a port of the program. `None`: that port is closed.
    pub(crate) fn inbound_port(&self, port: u16) -> Option<u16> {
        match self {
            Self::Own(_) => Some(port),
            Self::Machine(moved) => moved.inbound(port),
        }
    }

    /// Returns a socket of an address's family, whose packets are not captured.
    pub(crate) async fn tcp_socket(&self, address: SocketAddr) -> io::Result<TcpSocket> {
        let domain = Domain::for_address(address);
        let socket = match self {
            Self::Machine(_) => Socket::new(domain, Type::STREAM.nonblocking(), None)?,
            Self::Own(namespace) => namespace.run(move || capture::uncaptured_socket(domain)).await??,
        };
        Ok(TcpSocket::from_std_stream(socket.into()))
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// The thread in the namespaces.
#[derive(Clone)]
pub(crate) struct Namespace {
    pub(crate) paths: NamespacePaths,
    jobs: mpsc::Sender<Job>,
}

impl Namespace {
    /// Creates the namespaces. The process must have only one thread.
    pub(crate) fn create() -> Result<(Self, Capture)> {
        // Root needs no user namespace, and would lose its power over other users' files in it.
        let needs_user = !thread::capabilities(None)?.effective.contains(CAPABILITIES);
        let mut replacements = name_service::replacements();
        if needs_user {
            replacements.extend(ssh_config::replacements());
            become_owner().context("this system forbids user namespaces")?;
        }
        let (jobs, incoming) = mpsc::channel::<Job>();
        let (report, outcome) = mpsc::channel();
        std::thread::Builder::new().name("namespace".into()).spawn(move || {
            let _ = report.send(set_up(needs_user, &replacements));
            incoming.into_iter().for_each(|job| job());
        })?;
        let (paths, capture) = outcome.recv()??;
        Ok((Self { paths, jobs }, capture))
    }

    /// Gives the program its `resolv.conf`, and keeps that in step with the machine's file in the background.
    pub(crate) async fn follow_resolv_conf(self, mesh_namespace: String) -> Result<()> {
        if !self.paths.has_mounts {
            return Ok(());
        }
        // The kernel removes the mount when the machine's file is replaced, as a VPN does. This file tells of it at once.
        #[expect(deprecated, reason = "it is sound for an owned descriptor, and its successor is unsafe")]
        let mounts = AsyncFd::with_interest(File::open(self.paths.thread.join("mounts"))?, Interest::PRIORITY)?;
        self.update_resolv_conf(&mesh_namespace).await?;
        tokio::spawn(async move {
            let mut has_failed = false;
            loop {
                if let Ok(Ok(mut change)) = timeout(RESOLV_CONF_INTERVAL, mounts.ready(Interest::PRIORITY)).await {
                    change.clear_ready();
                }
                let updated = self.update_resolv_conf(&mesh_namespace).await;
                if !has_failed && let Err(error) = &updated {
                    stderr::write_line(format_args!("isthmus: {error:#}. {SEARCH_WARNING}"));
                }
                has_failed = updated.is_err();
            }
        });
        Ok(())
    }

    async fn update_resolv_conf(&self, mesh_namespace: &str) -> Result<()> {
        let Some(wanted) = name_service::resolv_conf(mesh_namespace) else { return Ok(()) };
        let update = move || match fs::read(&wanted.path) {
            Ok(content) if content == wanted.content => Ok(()),
            _ => wanted.mount(),
        };
        self.run(update).await?
    }

    /// Calls a function in the namespaces.
    async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let (reply, result) = oneshot::channel();
        // If the thread has ended, the job is dropped, and the result is an error.
        let _ = self.jobs.send(Box::new(move || drop(reply.send(job()))));
        result.await.map_err(io::Error::other)
    }
}

/// Moves the process into a user namespace, in which it keeps its ids and has all capabilities.
fn become_owner() -> io::Result<()> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    unshare(UnshareFlags::NEWUSER)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}

fn set_up(has_user: bool, replacements: &[Replacement]) -> Result<(NamespacePaths, Capture)> {
    let thread = Path::new("/proc").join(fs::read_link("/proc/thread-self")?);
    unshare(UnshareFlags::NEWNET).context("this system forbids network namespaces")?;
    let capture = Capture::install()?;
    let mounts = unshare(UnshareFlags::NEWNS).and_then(|()| mounts::stop_propagation());
    let has_mounts = mounts.is_ok();
    match mounts.context("this system forbids mounts") {
        Ok(()) => replacements.iter().try_for_each(Replacement::mount)?,
        // Some containers allow a network namespace but no mounts, and everything else works there.
        Err(error) if replacements.is_empty() => {
            stderr::write_line(format_args!("isthmus: {error:#}. {SEARCH_WARNING}"))
        }
        Err(error) => return Err(error),
    }
    Ok((NamespacePaths { thread, has_user, has_mounts }, capture))
}

#[expect(deprecated, reason = "it is unsound only with the flag FILES, which no caller passes")]
fn unshare(namespace: UnshareFlags) -> io::Result<()> {
    Ok(thread::unshare(namespace)?)
}

/// The files in `/proc` through which another process enters the namespaces.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NamespacePaths {
    /// The directory of the relay's thread in the namespaces.
    thread: PathBuf,
    has_user: bool,
    has_mounts: bool,
}

impl NamespacePaths {
    /// Moves this process into the namespaces. The kernel drops its capabilities there when it executes a program.
    pub(crate) fn enter(&self) -> io::Result<()> {
        if self.has_user {
            self.enter_one("ns/user")?;
        }
        self.enter_one("ns/net")?;
        if !self.has_mounts {
            return Ok(());
        }
        // Entering a mount namespace resets the root and the working directory. The relay has inherited both, and its
        // links lead there even if the user may not pass the directories above.
        let open = |link| rustix::fs::open(self.thread.join(link), OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let root = open("root")?;
        let directory = open("cwd")?;
        self.enter_one("ns/mnt")?;
        fchdir(root)?;
        chroot(".")?;
        if let Err(error) = fchdir(directory) {
            stderr::write_line(format_args!(
                "isthmus: cannot enter the working directory: {error}. The program runs in /."
            ));
        }
        Ok(())
    }

    fn enter_one(&self, link: &str) -> io::Result<()> {
        Ok(thread::move_into_link_name_space(File::open(self.thread.join(link))?.as_fd(), None)?)
    }

    pub(crate) fn open_network(&self) -> io::Result<File> {
        File::open(self.thread.join("ns/net"))
    }

    pub(crate) fn network_id(&self) -> io::Result<PathBuf> {
        fs::read_link(self.thread.join("ns/net"))
    }
}
