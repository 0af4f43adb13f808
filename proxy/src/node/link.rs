//! The connection to the agent of the node. It has a thread of its own, because every new connection of every pod needs a
//! socket from the agent, and must not wait for a large update of the feed.
//!
//! The link keeps the listeners of all pods, so that an agent that has restarted gets them back.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    time::Duration,
};

use isthmus_runtime::{drain::Drain, packet_socket::Connection};
use isthmus_wire::node::{
    Add, AgentMessage, Failed, Held, Instance, ProxyMessage, SocketRequest, Synced, agent_message, held::Phase,
    proxy_message::Message,
};
use tokio::sync::{mpsc, oneshot};

use super::listeners::Listeners;

/// The time between two attempts to reach the agent. New connections of pods wait meanwhile.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// How far the agent has ordered an instance to go. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Serve,
    Withdraw,
    Retire,
    Remove,
}

/// What the agent says.
#[derive(Debug)]
pub(super) enum Command {
    Add(Add, Listeners),
    Order { id: u64, order: Order },
}

/// Takes the sockets that the agent has made, or the reason why it has not.
pub(super) type SocketAnswer = oneshot::Sender<Result<Vec<OwnedFd>, String>>;

/// What is said to the agent.
#[derive(Debug)]
pub(super) enum Notice {
    Serving(u64),
    Failed {
        id: u64,
        cause: String,
    },
    /// The instance has ended.
    Idle(u64),
    NeedsSockets(SocketRequest, SocketAnswer),
}

/// Sends notices from any thread.
pub(super) type Notices = mpsc::UnboundedSender<Notice>;

/// An instance as the agent must learn it when it connects.
struct Known {
    add: Add,
    phase: Phase,
    listeners: Listeners,
}

/// The end of the link that its thread has.
pub(super) struct Link {
    path: PathBuf,
    commands: mpsc::UnboundedSender<Command>,
    instances: RefCell<BTreeMap<u64, Known>>,
    /// The requests for sockets that have no answer yet. Each is sent again to the next agent.
    requests: RefCell<BTreeMap<u64, (SocketRequest, SocketAnswer)>>,
}

/// Starts the thread. It ends when `running` closes.
pub(super) fn start(path: PathBuf, running: Drain) -> io::Result<(Notices, mpsc::UnboundedReceiver<Command>)> {
    let (notices, received_notices) = mpsc::unbounded_channel();
    let (commands, received_commands) = mpsc::unbounded_channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let link = Link { path, commands, instances: RefCell::default(), requests: RefCell::default() };
    std::thread::Builder::new().name("agent-link".into()).spawn(move || {
        runtime.block_on(running.unless_draining(link.run(received_notices)));
    })?;
    Ok((notices, received_commands))
}

impl Link {
    async fn run(&self, mut notices: mpsc::UnboundedReceiver<Notice>) {
        let mut last_reason = String::new();
        loop {
            let error = match Connection::connect(&self.path) {
                Ok(connection) => {
                    tracing::info!("connected to the agent of this node");
                    last_reason.clear();
                    // Both directions run at once, so that neither side can block the other with a full queue.
                    let Err(error) = tokio::select! {
                        ended = self.send_all(&connection, &mut notices) => ended,
                        ended = self.receive_all(&connection) => ended,
                    };
                    error
                }
                Err(error) => error,
            };
            if error.to_string() != last_reason {
                last_reason = error.to_string();
                tracing::warn!(%error, "no connection to the agent; pooled connections work, and new ones wait");
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
            // The next agent learns all that these say when it connects.
            while let Ok(notice) = notices.try_recv() {
                self.record(notice);
            }
            self.requests.borrow_mut().retain(|_, (_, answer)| !answer.is_closed());
        }
    }

    async fn send_all(&self, connection: &Connection, notices: &mut mpsc::UnboundedReceiver<Notice>) -> Ended {
        let send = async |message, listeners: &Listeners| {
            let descriptors: Vec<_> = listeners.0.iter().map(|(_, socket)| socket.as_fd()).collect();
            connection.send(&ProxyMessage { message: Some(message) }, &descriptors).await
        };
        for (message, listeners) in self.introduction()? {
            send(message, &listeners).await?;
        }
        while let Some(notice) = notices.recv().await {
            if let Some(message) = self.record(notice) {
                send(message, &Listeners::default()).await?;
            }
        }
        Err(io::Error::other("the proxy is ending"))
    }

    /// Returns the first messages of a connection.
    fn introduction(&self) -> io::Result<Vec<(Message, Listeners)>> {
        let mut messages = vec![];
        for Known { add, phase, listeners } in self.instances.borrow().values() {
            let held = Held { add: Some(add.clone()), phase: (*phase).into() };
            messages.push((Message::Held(held), listeners.try_clone()?));
        }
        messages.push((Message::Synced(Synced {}), Listeners::default()));
        for (request, _) in self.requests.borrow().values() {
            messages.push((Message::SocketRequest(*request), Listeners::default()));
        }
        Ok(messages)
    }

    /// Takes note of a notice, and returns its message. `None`: the agent has removed the instance.
    fn record(&self, notice: Notice) -> Option<Message> {
        let mut instances = self.instances.borrow_mut();
        match notice {
            Notice::Serving(id) => {
                let known = instances.get_mut(&id)?;
                known.phase = known.phase.max(Phase::Serving);
                Some(Message::Serving(Instance { id }))
            }
            Notice::Failed { id, cause } => {
                instances.contains_key(&id).then_some(Message::Failed(Failed { id, cause }))
            }
            Notice::Idle(id) => instances.remove(&id).map(|_| Message::Idle(Instance { id })),
            Notice::NeedsSockets(request, answer) => {
                let request = SocketRequest { request: fastrand::u64(..), ..request };
                self.requests.borrow_mut().insert(request.request, (request, answer));
                Some(Message::SocketRequest(request))
            }
        }
    }

    async fn receive_all(&self, connection: &Connection) -> Ended {
        use agent_message::Message::{Add, Remove, Retire, Sockets, Withdraw};
        while let Some((AgentMessage { message }, descriptors)) = connection.receive().await? {
            match message {
                Some(Add(add)) => self.add(add, descriptors)?,
                Some(Withdraw(Instance { id })) => self.order(id, Order::Withdraw),
                Some(Retire(Instance { id })) => self.order(id, Order::Retire),
                Some(Remove(Instance { id })) => self.order(id, Order::Remove),
                Some(Sockets(sockets)) => {
                    let Some((_, answer)) = self.requests.borrow_mut().remove(&sockets.request) else { continue };
                    let _ = answer.send(if sockets.error.is_empty() { Ok(descriptors) } else { Err(sockets.error) });
                }
                None => {}
            }
        }
        Err(io::Error::other("the agent has closed it"))
    }

    /// An error ends the connection, and the agent adds the pod again on the next one.
    fn add(&self, add: Add, descriptors: Vec<OwnedFd>) -> io::Result<()> {
        if descriptors.len() != add.listeners.len() {
            return Err(io::Error::other("listeners of a pod were lost; the proxy may be at its limit of open files"));
        }
        let mut instances = self.instances.borrow_mut();
        if instances.contains_key(&add.id) {
            return Ok(());
        }
        let listeners = Listeners(add.listeners().zip(descriptors).collect());
        let _ = self.commands.send(Command::Add(add.clone(), listeners.try_clone()?));
        instances.insert(add.id, Known { add, phase: Phase::Starting, listeners });
        Ok(())
    }

    fn order(&self, id: u64, order: Order) {
        let mut instances = self.instances.borrow_mut();
        match (order, instances.get_mut(&id)) {
            (Order::Withdraw, Some(known)) => known.phase = known.phase.max(Phase::Withdrawn),
            (Order::Retire, Some(known)) => {
                known.phase = Phase::Retired;
                known.listeners = Listeners::default();
            }
            (Order::Remove, _) => drop(instances.remove(&id)),
            _ => {}
        }
        let _ = self.commands.send(Command::Order { id, order });
    }
}

/// The reason why a connection has ended.
type Ended = io::Result<std::convert::Infallible>;
