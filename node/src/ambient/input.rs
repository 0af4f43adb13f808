//! What the other tasks of the agent tell the service of ambient pods.

use std::{fs::File, sync::Arc};

use isthmus_mesh::model::NodePod;
use isthmus_wire::node::{self as wire, agent_message};
use tokio::sync::{mpsc, oneshot};

use super::{generations::Description, listeners::Listeners};

/// What the service is told.
pub(crate) enum Input {
    /// A change of the pods without a sidecar. `removals` are UIDs.
    Feed {
        upserts: Vec<NodePod>,
        removals: Vec<String>,
        is_complete: bool,
    },
    /// The CNI plugin calls. `done` gets a value if the sandbox may start, and is dropped if it may be unprotected.
    Plugin {
        uid: String,
        namespace: File,
        done: oneshot::Sender<()>,
    },
    Proxy(ProxyEvent),
    Peers(Vec<Description>),
    /// Another generation wants listeners. `reply` is dropped if there are none.
    Lend {
        uid: String,
        sandbox: u64,
        reply: oneshot::Sender<Arc<Listeners>>,
    },
    /// The agent was removed from the cluster.
    Removed,
    /// `POST /retire`.
    Retire(oneshot::Sender<Result<(), String>>),
}

/// A message to the proxy, with the listeners that it passes.
pub(crate) type Outgoing = (agent_message::Message, Option<Arc<Listeners>>);

/// An instance that the proxy had when it connected.
pub(crate) struct HeldInstance {
    pub(crate) add: wire::Add,
    pub(crate) phase: wire::held::Phase,
    pub(crate) listeners: Option<Listeners>,
}

/// What the service learns from the link.
pub(crate) enum ProxyEvent {
    /// A proxy has connected. Its further messages wait until `adopted` is dropped.
    Connected {
        held: Vec<HeldInstance>,
        outbox: mpsc::UnboundedSender<Outgoing>,
        adopted: oneshot::Sender<()>,
    },
    Serving(u64),
    Idle(u64),
    Failed(wire::Failed),
    Disconnected,
}
