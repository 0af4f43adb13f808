//! The connection to the proxy (`libs/wire/proto/node.proto`). It answers requests for sockets itself, and passes all else on to
//! the service.

use std::{
    fs::{self, Permissions},
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::PermissionsExt,
    },
    path::Path,
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::interception::SIDECAR_ID;
use isthmus_runtime::packet_socket::{Connection, Listener};
use isthmus_wire::node::{self as wire, AgentMessage, ProxyMessage, agent_message, proxy_message::Message};
use prometheus::IntCounter;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

use super::{
    input::{HeldInstance, Input, Outgoing, ProxyEvent},
    listeners::Listeners,
    supply::Supply,
};

/// The proxy lists its instances as soon as it has connected.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a connection has failed.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The most instances of a proxy, far more than a node has pods.
const MAX_INSTANCES: usize = 10_000;
/// The most requests for sockets that are in progress. Further messages wait in the socket.
const MAX_REQUESTS: usize = 64;

/// The agent's end.
pub(crate) struct Link {
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) supply: Supply,
    pub(crate) socket_failures: IntCounter,
}

impl Link {
    /// Creates the socket, and returns the task that serves one proxy at a time.
    pub(crate) fn listen(self, path: &Path) -> io::Result<impl Future<Output = ()> + use<>> {
        let listener = Listener::bind(path)?;
        // The agent lacks the capability to give the file to the proxy's user. It checks who has connected instead.
        fs::set_permissions(path, Permissions::from_mode(0o666))?;
        Ok(async move {
            loop {
                if let Err(error) = self.serve(&listener).await {
                    tracing::warn!(%error, "the connection to the node proxy has failed");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        })
    }

    async fn serve(&self, listener: &Listener) -> io::Result<()> {
        let connection = Arc::new(listener.accept().await?);
        let user = connection.peer_user()?;
        if user != SIDECAR_ID && user != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other(format!("user {user} has connected; run the proxy as user {SIDECAR_ID}")));
        }
        let held = tokio::time::timeout(SYNC_TIMEOUT, receive_held(&connection)).await??;
        // Each pod has a few messages in it at most, because it waits for the proxy's answers.
        let (outbox, outgoing) = mpsc::unbounded_channel();
        let (adopted, adoption) = oneshot::channel();
        self.tell(ProxyEvent::Connected { held, outbox, adopted }).await;
        // The supply does not know the namespaces of these instances before that.
        let _ = adoption.await;
        let result = tokio::select! {
            result = self.read(&connection) => result,
            result = write(&connection, outgoing) => result,
        };
        self.tell(ProxyEvent::Disconnected).await;
        result
    }

    async fn read(&self, connection: &Arc<Connection>) -> io::Result<()> {
        let mut requests = JoinSet::new();
        while let Some((message, _)) = connection.receive::<ProxyMessage>().await? {
            match message.message {
                Some(Message::SocketRequest(request)) => {
                    while requests.try_join_next().is_some() {}
                    if requests.len() >= MAX_REQUESTS {
                        requests.join_next().await;
                    }
                    let failures = self.socket_failures.clone();
                    requests.spawn(supply_sockets(Arc::clone(connection), self.supply.clone(), request, failures));
                }
                Some(Message::Serving(instance)) => self.tell(ProxyEvent::Serving(instance.id)).await,
                Some(Message::Idle(instance)) => self.tell(ProxyEvent::Idle(instance.id)).await,
                Some(Message::Failed(failed)) => self.tell(ProxyEvent::Failed(failed)).await,
                Some(Message::Held(_) | Message::Synced(_)) | None => return Err(out_of_order()),
            }
        }
        Ok(())
    }

    async fn tell(&self, event: ProxyEvent) {
        // The service is gone only while the agent ends.
        let _ = self.inputs.send(Input::Proxy(event)).await;
    }
}

async fn receive_held(connection: &Connection) -> io::Result<Vec<HeldInstance>> {
    let mut instances = vec![];
    while instances.len() <= MAX_INSTANCES {
        let (message, descriptors) = connection.receive::<ProxyMessage>().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        match message.message {
            Some(Message::Held(held)) => {
                let phase = held.phase();
                let add = held.add.ok_or_else(out_of_order)?;
                // A retired instance has none. The service retires any other that comes without them.
                let listeners = Listeners::adopt(add.listeners().collect(), descriptors).ok();
                instances.push(HeldInstance { add, phase, listeners });
            }
            Some(Message::Synced(_)) => return Ok(instances),
            _ => return Err(out_of_order()),
        }
    }
    Err(io::Error::other(format!("the proxy has more than {MAX_INSTANCES} instances")))
}

async fn write(connection: &Connection, mut outgoing: mpsc::UnboundedReceiver<Outgoing>) -> io::Result<()> {
    while let Some((message, listeners)) = outgoing.recv().await {
        let descriptors = listeners.as_deref().map(Listeners::descriptors).unwrap_or_default();
        connection.send(&AgentMessage { message: Some(message) }, &descriptors).await?;
    }
    Ok(())
}

async fn supply_sockets(
    connection: Arc<Connection>,
    supply: Supply,
    request: wire::SocketRequest,
    failures: IntCounter,
) {
    let answer = |error: String| {
        let sockets = wire::Sockets { request: request.request, error };
        AgentMessage { message: Some(agent_message::Message::Sockets(sockets)) }
    };
    let result = match supply.sockets(request).await {
        Ok(sockets) => {
            let descriptors: Vec<_> = sockets.iter().map(OwnedFd::as_fd).collect();
            connection.send(&answer(String::new()), &descriptors).await
        }
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        failures.inc();
        // If this fails too, the connection has ended, which its reader notices.
        let _ = connection.send(&answer(error.to_string()), &[]).await;
    }
}

fn out_of_order() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the proxy has sent an unexpected message; give both containers one image",
    )
}
