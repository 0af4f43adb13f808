//! The task that the relay gets as its argument, and the one line that it prints in reply. Both are JSON.

use std::path::PathBuf;

use isthmus_localmesh::{
    lease::LeaseRequest,
    plan::workload_spec::{AddedWorkload, PortForward},
    stop::StopSettings,
};
use serde::{Deserialize, Serialize};

use crate::{namespace::NamespacePaths, processes::Descendants};

#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Serve(Request),
    End(Orphan),
}

/// A program whose relay was killed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Orphan {
    pub(crate) name: String,
    pub(crate) pid: i32,
    pub(crate) descendants: Descendants,
    #[serde(default)]
    pub(crate) stop: StopSettings,
}

/// How the program is connected to the mesh.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    Namespaces,
    /// It runs in the machine's network, and the relay translates its ports.
    Translation,
    /// It shares the machine's ports, and has only `http_proxy` and forwarded ports.
    ProxyOnly,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) state_dir: PathBuf,
    pub(crate) lease: LeaseRequest,
    pub(crate) forwards: Vec<PortForward>,
    /// The process that becomes the program.
    pub(crate) pid: i32,
    pub(crate) mode: Mode,
    /// The program's user, if that is not the relay's user.
    pub(crate) user: Option<u32>,
    #[serde(default)]
    pub(crate) stop: StopSettings,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The program can start.
    Ready {
        workload: Box<AddedWorkload>,
        namespaces: Option<NamespacePaths>,
    },
    /// The system lacks or forbids something that the namespaces need.
    NoNamespaces(String),
    Failed(String),
}
