//! Creates network namespaces with their devices, runs code in them, and removes them.
//!
//! A run owns a namespace through a lock on a file in `/run/isthmus`, which the kernel releases when the process ends.
//! A namespace whose lock is free was left by a killed run and can be removed; those of live runs are never touched.

use std::{
    fs::{self, File, OpenOptions},
    io::Write,
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::address_plan::{ClusterAddresses, NetworkMode};
use anyhow::{Context, Result, anyhow, bail};
use rustix::{
    fs::{FlockOperation, flock},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use tappers::{Interface, linux::Tun};

use super::{firewall, links::LinkEnd, settings::DEVICE_MTU};
use crate::plan::process::namespace_name;

/// Directory of the lock files.
const LOCK_DIR: &str = "/run/isthmus";
/// Directory in which iproute2 keeps named namespaces.
const NAMESPACE_DIR: &str = "/run/netns";
/// Prefix of the names of all our namespaces.
const PREFIX: &str = "isthmus-";
/// In a namespace: the device to the router, and the one to the machine.
const ROUTER_DEVICE: &str = "wan";
const HOST_DEVICE: &str = "host";

/// Network namespace of a cluster; removed when dropped.
#[derive(Debug)]
pub struct Namespace {
    name: String,
    number: u8,
    _lock: Lock,
}

impl Namespace {
    /// Creates the namespace of a cluster, with its address range and a route to the machine.
    ///
    /// # Errors
    /// Fails if another run uses the same number, or with the message of the system.
    pub fn create(end: &LinkEnd) -> Result<Self> {
        let name = namespace_name(end.number, &end.name);
        let Some(lock) = Lock::acquire(end.number)? else {
            bail!(
                "another mesh on this machine uses the number {} of the address plan; stop that one, or start this \
                 one at other addresses with --first-number",
                end.number
            );
        };
        remove(&name, end.number);
        let namespace = Self { name, number: end.number, _lock: lock };
        namespace.configure().with_context(|| format!("cannot create the network namespace {}", namespace.name))?;
        Ok(namespace)
    }

    fn configure(&self) -> Result<()> {
        let (name, host_device) = (&self.name, host_device_name(self.number));
        let at = ClusterAddresses::new(NetworkMode::Namespaces, self.number);
        let (client, host, first) = (at.client(), at.host_interface(), NetworkMode::Namespaces.first_octet());
        let range = format!("{first}.{}.0.0/16", self.number);
        run_ip(&["netns", "add", name], "")?;
        run_ip(&["link", "add", &host_device, "type", "veth", "peer", "name", HOST_DEVICE, "netns", name], "")?;
        // An address with a prefix on the loopback device makes the whole range local, like 127.0.0.0/8.
        let inside = format!(
            "link set lo up\naddr add {client}/16 dev lo\nlink set {HOST_DEVICE} up\nroute add {host} dev {HOST_DEVICE} src {client}\n"
        );
        run_ip(&["-n", name, "-batch", "-"], &inside)?;
        let outside = format!(
            "addr add {host}/32 dev {host_device}\nlink set {host_device} up\nroute add {range} dev {host_device} src {host}\n"
        );
        run_ip(&["-batch", "-"], &outside)
    }

    pub(super) fn refuse_other_users(&self) -> Result<()> {
        firewall::install(&host_device_name(self.number))
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Opens the device to the router, through which all other clusters are reached.
    ///
    /// # Errors
    /// Fails if the system has no TUN devices or denies access.
    pub fn open_tun(&self) -> Result<Tun> {
        let device =
            run_in_namespace(&self.name, || Tun::create_named(Interface::new(ROUTER_DEVICE)?))?.with_context(|| {
                format!("cannot open a TUN device in {}; the kernel needs CONFIG_TUN and /dev/net/tun", self.name)
            })?;
        let client = ClusterAddresses::new(NetworkMode::Namespaces, self.number).client();
        let first = NetworkMode::Namespaces.first_octet();
        // The device's queue is long, so that packets are dropped only by the queues of the links.
        let inside = format!(
            "link set {ROUTER_DEVICE} up mtu {DEVICE_MTU} txqueuelen 10000\nroute add {first}.0.0.0/8 dev {ROUTER_DEVICE} src {client}\n"
        );
        run_ip(&["-n", &self.name, "-batch", "-"], &inside)?;
        Ok(device)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        remove(&self.name, self.number);
    }
}

/// Name of the machine's device to a cluster.
fn host_device_name(number: u8) -> String {
    format!("isth-{number}")
}

fn remove(name: &str, number: u8) {
    // The veth pair disappears with the namespace, but only after the last process in it has ended.
    let _ = run_ip(&["link", "del", &host_device_name(number)], "");
    firewall::remove(&host_device_name(number));
    if Path::new(NAMESPACE_DIR).join(name).exists() {
        let _ = run_ip(&["netns", "del", name], "");
    }
}

/// Removes the namespaces of runs that were killed.
pub fn remove_stale() {
    let Ok(names) = fs::read_dir(NAMESPACE_DIR) else { return };
    for name in names.flatten() {
        let name = name.file_name().to_string_lossy().into_owned();
        let number = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')?.0.parse::<u8>().ok());
        let Some(number) = number.filter(|number| lock_path(*number).exists()) else { continue };
        if let Ok(Some(_lock)) = Lock::acquire(number) {
            tracing::info!(%name, "removing the network namespace of a killed run");
            remove(&name, number);
        }
    }
}

/// Runs a closure in a namespace, on a separate thread. Sockets that it opens stay in the namespace, wherever they are
/// used.
///
/// # Errors
/// Fails if the namespace cannot be entered.
pub fn run_in_namespace<T: Send>(name: &str, work: impl FnOnce() -> T + Send) -> Result<T> {
    let path = Path::new(NAMESPACE_DIR).join(name);
    let file = File::open(&path).with_context(|| format!("no network namespace {}", path.display()))?;
    let enter = || {
        let entered = move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network));
        entered.map(|()| work()).map_err(|reason| anyhow!("cannot enter the network namespace {name}: {reason}"))
    };
    let output = std::thread::scope(|scope| scope.spawn(enter).join());
    output.map_err(|_| anyhow!("a closure in the network namespace {name} panicked"))?
}

/// Program and argument that start a command in a namespace. The command replaces the program, so process id and parent
/// stay the same.
#[must_use]
pub fn enter_command(name: &str) -> (&'static str, String) {
    ("nsenter", format!("--net={}", Path::new(NAMESPACE_DIR).join(name).display()))
}

/// Runs iproute2 with these arguments and this input; returns its error output as the error.
fn run_ip(arguments: &[&str], input: &str) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot run `ip`; install iproute2")?;
    if let Some(mut stdin) = child.stdin.take() {
        // A failing command exits before it has read everything; its message is more useful than that of a broken pipe.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        bail!("`ip {}` failed: {message}", arguments.join(" "));
    }
    Ok(())
}

/// Lock for a number in the address plan; its file is deleted when dropped.
#[derive(Debug)]
struct Lock {
    path: PathBuf,
    _file: File,
}

fn lock_path(number: u8) -> PathBuf {
    Path::new(LOCK_DIR).join(format!("{number}.lock"))
}

impl Lock {
    /// Returns `None` if another run holds the lock.
    fn acquire(number: u8) -> Result<Option<Self>> {
        fs::create_dir_all(LOCK_DIR).with_context(|| format!("cannot create {LOCK_DIR}"))?;
        let path = lock_path(number);
        loop {
            let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
            let file = file.with_context(|| format!("cannot write {}", path.display()))?;
            if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
                return Ok(None);
            }
            // The previous owner may have deleted the file between opening and locking it.
            let is_same = fs::metadata(&path)
                .is_ok_and(|now| file.metadata().is_ok_and(|file_metadata| file_metadata.ino() == now.ino()));
            if is_same {
                return Ok(Some(Self { path, _file: file }));
            }
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
