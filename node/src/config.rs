//! The configuration of a node agent.

use std::path::{Path, PathBuf};

use isthmus_runtime::config::Common;
use serde::Deserialize;

/// The configuration file of a node agent.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The settings that every role has.
    pub common: Common,
    /// The address of the local control, `host:15012`.
    pub control: String,
    /// The name of the node.
    pub node: String,
    /// Where the directories of the node are mounted.
    pub host_root: HostRoot,
    /// Where the CNI plugin is installed. `None`: it is not used.
    #[serde(default)]
    pub cni: Option<CniConfig>,
}

/// The directories of the CNI plugin, as paths of the node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CniConfig {
    /// Where the container runtime looks for plugins.
    pub bin_dir: PathBuf,
    /// Where it looks for their configuration.
    pub conf_dir: PathBuf,
    /// The socket at which the plugin calls the agent.
    #[serde(default = "socket")]
    pub socket: PathBuf,
}

fn socket() -> PathBuf {
    "/var/run/isthmus-node/cni.sock".into()
}

/// The directory below which each directory of the node has its own path.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct HostRoot(pub PathBuf);

impl HostRoot {
    /// Returns where this process finds a path of the node.
    #[must_use]
    pub fn join(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }
}
