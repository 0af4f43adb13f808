//! The configuration of a node agent.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use isthmus_runtime::{config::Common, drain::GRACE_PERIOD};
use serde::Deserialize;

/// The directory of the node that all generations of its agent share.
pub(crate) const RUN_DIRECTORY: &str = "/var/run/isthmus-node";
/// The directory of the node with a file for each pod that the CNI plugin holds. It outlasts a reboot.
pub(crate) const HELD_DIRECTORY: &str = "/var/lib/isthmus-node/held";
/// In ambient mode the pod's grace period ends the drain, and this time is longer than any.
const AMBIENT_DRAIN: Duration = Duration::from_secs(365 * 24 * 3600);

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
    /// Where the CNI plugin is installed. `None`: only for ambient pods without a gate, in the runtime's directories.
    #[serde(default)]
    pub cni: Option<CniConfig>,
    /// The settings of ambient mode. `None`: the node has no proxy.
    #[serde(default)]
    pub ambient: Option<AmbientConfig>,
    /// The file of this configuration, in which the agent sees that the CNI plugin is turned off.
    #[serde(skip)]
    pub file: Option<PathBuf>,
}

impl Config {
    /// Returns the longest time from the first signal until the agent ends.
    #[must_use]
    pub fn drain_deadline(&self) -> Duration {
        if self.ambient.is_some() { AMBIENT_DRAIN } else { GRACE_PERIOD }
    }
}

/// The settings of ambient mode.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AmbientConfig {
    /// The socket at which the proxy calls the agent, as a path of the agent's container.
    pub proxy_socket: PathBuf,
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

impl Default for CniConfig {
    fn default() -> Self {
        Self { bin_dir: "/opt/cni/bin".into(), conf_dir: "/etc/cni/net.d".into(), socket: socket() }
    }
}

fn socket() -> PathBuf {
    Path::new(RUN_DIRECTORY).join("cni.sock")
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

    /// Returns true if the node has a pod that the CNI plugin holds.
    pub(crate) fn has_held_pods(&self) -> bool {
        self.join(HELD_DIRECTORY).read_dir().is_ok_and(|mut files| files.next().is_some())
    }
}
