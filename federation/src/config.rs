//! The configuration of a member, and the constants of its protocol.

use std::{path::PathBuf, time::Duration};

use isthmus_base::config::Common;
use serde::{Deserialize, Serialize};

/// The configuration of a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The settings that all roles share.
    pub common: Common,
    /// The path of the cluster's federation key.
    pub federation_key: PathBuf,
    /// The addresses (`host:port`) at which other members reach this one: port 15443 of the cluster's gateways. If
    /// empty, the request that bootstraps or joins the member gives them.
    #[serde(default)]
    pub advertise: Vec<String>,
    /// The timing of Raft.
    #[serde(default)]
    pub timing: Timing,
    /// True if the cluster declines a vote with the property `voter.isthmus.dev`. The member then also keeps leaders
    /// that do not know this property from promoting it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub learner: bool,
    /// How the member starts or joins a mesh without a command.
    #[serde(default)]
    pub fleet: Fleet,
}

/// How a member starts or joins a mesh without a command. By default it waits for a command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Fleet {
    /// True if the member starts the mesh, unless its cluster has been in one or finds one at `addresses`.
    pub bootstrap: bool,
    /// The file with the join secret or a token. It may appear or change at any time.
    pub secret: Option<PathBuf>,
    /// The gateways (`host:port`) of clusters that admit this one. They replace the addresses in a token.
    pub addresses: Vec<String>,
    /// The clusters that this member admits if they have the join secret.
    pub admit: Option<Admit>,
}

/// The limits of a join secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admit {
    /// Names, and patterns such as `shop-*`.
    pub clusters: Vec<String>,
    /// The number of clusters that the secret admits.
    pub max_clusters: Option<u32>,
    /// The time after which it admits no new cluster, as in RFC 3339.
    pub expires: Option<String>,
}

/// The timing of Raft among members that are close to each other (docs/architecture/decisions.md, 14). Timeouts grow with the round
/// trip.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timing {
    /// The interval between Raft heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The shortest election timeout, in milliseconds.
    pub election_min_ms: u64,
    /// The longest election timeout, in milliseconds.
    pub election_max_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 500, election_min_ms: 3000, election_max_ms: 6000 }
    }
}
/// The largest gRPC message, in bytes. A larger one would end the session.
pub const MAX_MESSAGE_SIZE: usize = 64 << 20;
/// The number of bytes that go to another member in one call when there is more to send: of log entries, or of a Raft
/// snapshot. At 20 Mbit/s a call takes 0.15 s, and heartbeats behind it arrive in time.
pub const MAX_PART_SIZE: usize = 256 << 10;
/// Statements are collected for this long and then written to the log together.
pub const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// A write fails if it finds no leader and no quorum within this time and some round trips.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
