//! Makes the capture rules of a pod active in its network namespace.
//!
//! Each job has a thread of its own, which enters the namespace and ends in it. So no other work of the agent can ever run
//! in a pod's network.

use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, TcpStream},
    os::fd::AsFd,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use isthmus_capture::{Ensured, Options, Settings};
use isthmus_mesh::{model::node_pod::Gate, ports};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::{Semaphore, oneshot};

use crate::{nameservers, procfs::Procfs};

/// The most jobs that run at once, so that a slow pod does not hold up the others, and many do not flood the node.
const MAX_JOBS: usize = 4;

/// On loopback a connection is accepted or refused at once, unless the sidecar's queue is full.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// What a job has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All rules were active.
    WasActive,
    /// They have been written before the sidecar ran.
    Captured,
    /// They have been written while the sidecar ran, so the pod had passed its gate and then lost its rules.
    Repaired,
}

/// The reason why the rules of a pod are not active.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    /// The rules would redirect the traffic of the whole node.
    #[error("the pod uses the network of its node")]
    HostNetwork,
    /// The namespace cannot be entered.
    #[error("cannot enter a network namespace: {0}; the agent needs the capability SYS_ADMIN")]
    Enter(io::Error),
    /// The `resolv.conf` of the agent or of the node cannot be read.
    #[error("cannot read the resolv.conf that has the pod's nameservers: {0}")]
    Nameservers(io::Error),
    /// No thread has done the job.
    #[error("the agent cannot run a thread; its node or its container may be out of processes")]
    Thread,
    /// Control has not reported the pod's address.
    #[error("the pod has no address yet")]
    NoAddress,
    /// The namespace is not the one for which the kubelet has reported the address.
    #[error(
        "the pod's network namespace does not have the pod's address {0}; the kubelet may not have \
         reported its new sandbox yet"
    )]
    ForeignAddress(IpAddr),
    /// The inbound listener cannot be made.
    #[error(
        "port {} of the pod is in use, and ambient mode needs it; move the application to another port, or label the pod \
         isthmus.dev/dataplane-mode=none",
        ports::INBOUND
    )]
    InboundPortInUse,
    /// Another listener cannot be made.
    #[error("cannot make the pod's listeners: {0}")]
    Listen(io::Error),
    /// The pod's sockets cannot be listed.
    #[error("cannot list the pod's connections: {0}")]
    Connections(io::Error),
    /// The pod's marker cannot be read or written.
    #[error("cannot use the file {}: {cause}; the node's /var/run may be full", .path.display())]
    Marker {
        /// Its path.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The options are invalid, or the rules cannot be applied.
    #[error(transparent)]
    Rules(#[from] isthmus_capture::Error),
}

/// Runs the jobs of one agent. Clones share the limit.
#[derive(Clone, Debug)]
pub struct Namespaces {
    procfs: Procfs,
    permits: Arc<Semaphore>,
}

impl Namespaces {
    /// Creates it for the node that has these processes.
    #[must_use]
    pub fn new(procfs: Procfs) -> Self {
        Self { procfs, permits: Arc::new(Semaphore::new(MAX_JOBS)) }
    }

    /// Applies the rules of a pod unless they are active already.
    ///
    /// # Errors
    /// [`CaptureError`].
    pub async fn capture(&self, namespace: File, gate: Gate) -> Result<Outcome, CaptureError> {
        self.run(move |procfs| enter_and_capture(procfs, &namespace, &gate)).await
    }

    /// Runs a job on a thread of its own, so the job may enter any namespace.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Procfs) -> Result<T, CaptureError> + Send + 'static,
    ) -> Result<T, CaptureError> {
        let _permit = self.permits.acquire().await.map_err(|_| CaptureError::Thread)?;
        let (sender, result) = oneshot::channel();
        let procfs = self.procfs.clone();
        let job = move || drop(sender.send(job(&procfs)));
        std::thread::Builder::new().name("capture".into()).spawn(job).map_err(|_| CaptureError::Thread)?;
        result.await.map_err(|_| CaptureError::Thread)?
    }
}

/// Moves the calling thread into a network namespace.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

pub(crate) fn enter_host(procfs: &Procfs) -> Result<(), CaptureError> {
    procfs.open_host_namespace().and_then(|namespace| enter(&namespace)).map_err(CaptureError::Enter)
}

pub(crate) fn enter_pod(procfs: &Procfs, namespace: &File) -> Result<(), CaptureError> {
    if procfs.is_host(namespace).map_err(CaptureError::Enter)? {
        return Err(CaptureError::HostNetwork);
    }
    enter(namespace).map_err(CaptureError::Enter)
}

fn enter_and_capture(procfs: &Procfs, namespace: &File, gate: &Gate) -> Result<Outcome, CaptureError> {
    enter_pod(procfs, namespace)?;
    let nameservers = nameservers::of_pod(gate, procfs).map_err(CaptureError::Nameservers)?;
    let settings = Settings { opens_gate: true, ..Settings::new(&Options::parse(&gate.options)?, nameservers)? };
    // This comes first, because new rules let the sidecar start.
    let has_sidecar = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, ports::HEALTH).into(), CONNECT_TIMEOUT).is_ok();
    Ok(match isthmus_capture::ensure(&settings)? {
        Ensured::WasActive => Outcome::WasActive,
        Ensured::Applied if has_sidecar => Outcome::Repaired,
        Ensured::Applied => Outcome::Captured,
    })
}
