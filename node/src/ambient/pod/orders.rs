//! What the state machine of a pod is told, and what it orders.

use std::{net::IpAddr, sync::Arc, time::Duration};

use isthmus_capture::ambient::{Found, ListenerPorts};
use isthmus_mesh::model::NodePod;
use isthmus_wire::node::held;

use crate::ambient::{
    generations::{Others, Role},
    marker::{Marker, Plan},
};

/// All that a decision about a pod depends on, apart from the pod's own state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Context {
    pub(crate) now: Duration,
    /// The pod in the feed. `None`: it was deleted.
    pub(crate) listed: Option<Arc<NodePod>>,
    pub(crate) role: Role,
    pub(crate) others: Others,
    /// True if the node's rules let the probes of this pod pass.
    pub(crate) are_probes_ready: bool,
    /// True if the agent was removed from the cluster.
    pub(crate) is_removed: bool,
}

/// What is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Run a job. The pod orders nothing more until it has the result.
    Run(Job),
    /// Pass the listeners to the proxy.
    Add {
        id: u64,
        location: Location,
    },
    Withdraw(u64),
    Retire(u64),
}

/// Work that takes time, or can fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// Read the marker.
    Recall,
    /// Check that the namespace has the pod's address, and work out its nameservers.
    Locate(Arc<NodePod>),
    /// Make the listeners, on the preferred ports if they are free. For an inbound port of 0 the kernel picks it.
    Listen { inbound_port: u16, preferred: ListenerPorts },
    /// Get the listeners of the generation with this name.
    Borrow(String),
    /// Write the marker, and make the rules active.
    Write(Plan),
    /// Delete the rules and the marker.
    Clear,
}

/// The result of a job.
#[derive(Debug)]
pub(crate) enum Done {
    Recalled(Option<Marker>),
    Located(Location),
    /// The listeners were made or borrowed. `id` is a random number.
    Listening {
        id: u64,
        ports: ListenerPorts,
    },
    Written {
        plan: Plan,
        found: Found,
        older_connections: usize,
        are_listening: bool,
    },
    Cleared,
}

/// What the proxy must know about a sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) address: IpAddr,
    pub(crate) nameservers: Vec<IpAddr>,
}

/// An instance that the proxy had when it connected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) id: u64,
    pub(crate) phase: held::Phase,
    /// `None`: it came without listeners.
    pub(crate) ports: Option<ListenerPorts>,
}
