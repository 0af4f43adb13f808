//! Decides whether one proxy accepts connections to a single-active service.

use crate::{model::Fence, name::ClusterName, statement::single_active::Term};

/// What a proxy does with the connections to a service, from the strictest to the most lenient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// It ends open connections, and accepts none.
    #[default]
    Closed,
    /// Its cluster is active, but control has not granted its ticket yet. It accepts no connection, and ends none.
    Pending,
    /// It accepts connections.
    Open,
}

/// What a proxy tells control about a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GateReport {
    /// The round of the fence that it follows.
    pub round: u64,
    /// Its ticket in that round.
    pub ticket: u64,
    /// True if it accepts connections.
    pub is_open: bool,
    /// True if it is closed, and its last connection has ended.
    pub is_closed: bool,
}

/// The state of one proxy for one service. It is never stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Gate {
    round: Option<u64>,
    ticket: u64,
    access: Access,
}

impl Gate {
    /// Returns the gate of a running proxy that has had no fence so far. A new policy does not interrupt its initial
    /// cluster.
    #[must_use]
    pub fn of_new_policy(fence: &Fence, proxy: &str) -> Self {
        let stays_open = fence.record.term == Term::default() && fence.servers.contains(proxy);
        let access = if stays_open { Access::Open } else { Access::Closed };
        Self { access, ..Self::default() }
    }

    /// Follows a fence, which may be older than the previous fence.
    pub fn follow(&mut self, fence: &Fence, cluster: &ClusterName, random: u64) {
        if self.round.replace(fence.round) != Some(fence.round) {
            self.ticket = random;
        }
        let is_granted = self.access == Access::Open || fence.granted.contains(&self.ticket);
        self.access = if !fence.record.is_served_by(cluster) {
            Access::Closed
        } else if is_granted {
            Access::Open
        } else {
            Access::Pending
        };
    }

    /// Returns what the proxy does with connections.
    #[must_use]
    pub fn access(&self) -> Access {
        self.access
    }

    /// Returns the report for control. `None`: the gate has followed no fence yet.
    #[must_use]
    pub fn report(&self, has_connections: bool) -> Option<GateReport> {
        Some(GateReport {
            round: self.round?,
            ticket: self.ticket,
            is_open: self.access == Access::Open,
            is_closed: self.access == Access::Closed && !has_connections,
        })
    }
}
