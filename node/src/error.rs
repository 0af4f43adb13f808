//! Why a node agent cannot start.

use std::{io, path::PathBuf};

use isthmus_runtime::{admin::AdminError, enrolment::EnrolError};

/// The reason why a node agent has ended before its drain.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A port is in use.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// It got no certificate.
    #[error(transparent)]
    Enrol(#[from] EnrolError),
    /// A metric cannot be registered.
    #[error("cannot register the metrics")]
    Metrics(#[from] prometheus::Error),
    /// The processes of the node cannot be read.
    #[error(
        "cannot read the network namespace of the node at {}; mount the node's /proc there, and run as root with the \
         capability SYS_PTRACE and without an AppArmor profile",
        .path.display()
    )]
    Procfs {
        /// The path of the namespace.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The directory that the generations share cannot be written.
    #[error("cannot create {}; mount the node's /var/run/isthmus-node writable", .path.display())]
    RunDirectory {
        /// The path.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The socket for the proxy cannot be created.
    #[error("cannot listen on {}; mount one emptyDir there in the agent and in the proxy", .path.display())]
    ProxySocket {
        /// The path.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The state directory cannot be written.
    #[error("cannot write {}; the state directory may be full", .path.display())]
    State {
        /// The path.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The directory of the socket for the CNI plugin is missing.
    #[error("cannot listen on {}; mount its directory from the node, or turn cni.enabled off", .path.display())]
    Socket {
        /// The path.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The thread that makes sockets cannot start.
    #[error("cannot start the thread that makes the sockets of pods")]
    Supply(#[source] io::Error),
}
