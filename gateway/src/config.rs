//! The configuration of a gateway.

use std::{net::SocketAddr, num::NonZeroUsize, time::Duration};

use isthmus_runtime::config::Common;
pub use isthmus_wire::OUTAGE_TIMEOUT_SECONDS;
use isthmus_wire::tunnel::Lanes;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The configuration file of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The settings that every role has.
    pub common: Common,
    /// The address of the local control, `host:15012`.
    pub control: String,
    /// The address of the local federation member, `host:15050`. Connections from other clusters' members are passed to
    /// it unread.
    pub member: String,
    /// Where other clusters connect, by UDP and TCP. By default it is port 15443 of `common.address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// If true, the kernel gets packets in batches (GSO). Turn it off where the network below damages such packets.
    #[serde(default = "offload")]
    pub segmentation_offload: bool,
    /// Seconds from the start of a drain until streams that are still open are closed.
    #[serde(default = "drain_deadline_seconds")]
    pub drain_deadline_seconds: u32,
    /// Seconds for which open streams outlive an outage of their link.
    #[serde(default = "outage_timeout_seconds")]
    pub outage_timeout_seconds: u32,
    /// The most MiB that the gateway holds for streams whose readers are slow.
    #[serde(default = "stream_memory_mib")]
    pub stream_memory_mib: u32,
    /// If true, clusters that cannot reach each other may do so through this gateway.
    #[serde(default)]
    pub transit: bool,
    /// If true, heavy streams with clusters that also allow it take lanes, which skip the gateways' encryption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lanes: bool,
    /// For measurements: with `lanes`, heavy streams take lanes also where the path is bad or the lane is slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force_lanes: bool,
    /// The threads that carry tunnels. By default there is one for each core that the process may use, up to eight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<u32>,
}

/// A pod without a limit sees all cores of its node, and each worker has tunnels to every busy cluster.
const MAX_DEFAULT_WORKERS: usize = 8;

/// A quarter of the memory limit that the chart gives a gateway.
pub const STREAM_MEMORY_MIB: u32 = 256;

fn outage_timeout_seconds() -> u32 {
    OUTAGE_TIMEOUT_SECONDS
}

fn stream_memory_mib() -> u32 {
    STREAM_MEMORY_MIB
}

/// Kubernetes kills a pod 30 s after it asked it to stop, unless configured otherwise. The remaining 5 s are for
/// closing and counting what is still open.
pub const DRAIN_DEADLINE_SECONDS: u32 = 25;

fn drain_deadline_seconds() -> u32 {
    DRAIN_DEADLINE_SECONDS
}

impl Config {
    /// Checks the ranges of the settings.
    ///
    /// # Errors
    /// [`Error::Setting`] for the first one that is out of its range.
    pub fn check(&self) -> Result<(), Error> {
        let settings = [
            ("outage_timeout_seconds", self.outage_timeout_seconds, 3..=3_600),
            ("stream_memory_mib", self.stream_memory_mib, 16..=65_536),
            ("workers", self.workers.unwrap_or(1), 1..=64),
        ];
        match settings.into_iter().find(|(_, value, range)| !range.contains(value)) {
            Some((name, value, range)) => Err(Error::Setting { name, value, range }),
            None => Ok(()),
        }
    }

    /// Returns the most that a path may offer.
    pub(crate) fn lanes(&self) -> Lanes {
        match (self.lanes, self.force_lanes) {
            (false, _) => Lanes::Closed,
            (true, false) => Lanes::Open,
            (true, true) => Lanes::Forced,
        }
    }

    /// Returns the number of workers.
    #[must_use]
    pub fn workers(&self) -> NonZeroUsize {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let count = self.workers.map_or(cores.min(MAX_DEFAULT_WORKERS), |count| count as usize);
        NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN)
    }

    /// Returns `outage_timeout_seconds` as a duration.
    #[must_use]
    pub fn outage_timeout(&self) -> Duration {
        Duration::from_secs(self.outage_timeout_seconds.into())
    }

    /// Returns `stream_memory_mib` in bytes.
    #[must_use]
    pub fn stream_memory(&self) -> usize {
        (self.stream_memory_mib as usize).saturating_mul(1024 * 1024)
    }

    /// Returns `drain_deadline_seconds` as a duration.
    #[must_use]
    pub fn drain_deadline(&self) -> Duration {
        Duration::from_secs(self.drain_deadline_seconds.into())
    }
}

/// On by default: it halves the CPU cost of bulk traffic, and quinn stops using it where the kernel refuses it.
fn offload() -> bool {
    true
}
