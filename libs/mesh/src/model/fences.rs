//! Tells proxies which cluster may serve each single-active service.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{name::ServiceName, statement::single_active::Record};

/// The fences of all single-active services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// The fence of each service.
    pub services: BTreeMap<ServiceName, Fence>,
}

impl Fences {
    /// The key in the feed.
    pub const KEY: &str = "fences";
}

/// What the proxies of a cluster know of a single-active service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The active cluster, and what it does.
    pub record: Record,
    /// A number that changes with the record and with each run of control. Reports count only for their round.
    pub round: u64,
    /// The names of the local proxies that serve the service. Only these report.
    pub servers: BTreeSet<String>,
    /// The tickets of the proxies that may open.
    pub granted: BTreeSet<u64>,
    /// The target ports of each proxy that is an endpoint now. They count for clients that name no service.
    #[serde(default)]
    pub ports: BTreeMap<String, BTreeSet<u16>>,
}
