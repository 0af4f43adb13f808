//! The task that the relay gets as its argument, and the one line that it prints in reply. Both are JSON.

use std::path::PathBuf;

use isthmus_localmesh::{
    lease::LeaseRequest,
    plan::workload_spec::{AddedWorkload, PortForward},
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
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) state_dir: PathBuf,
    pub(crate) lease: LeaseRequest,
    pub(crate) forwards: Vec<PortForward>,
    /// The process that becomes the program.
    pub(crate) pid: i32,
    pub(crate) use_namespaces: bool,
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
