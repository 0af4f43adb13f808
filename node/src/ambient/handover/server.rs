//! Answers the other generations.

use std::{fs::DirBuilder, io, os::unix::fs::DirBuilderExt, sync::Arc};

use isthmus_runtime::packet_socket::{Connection, Listener};
use isthmus_wire::handover::{self as wire, reply::Reply, request::Request};
use tokio::sync::{mpsc, oneshot, watch};

use super::{Directory, KINDS, POLL_INTERVAL, VERSION, check_user, within_timeout};
use crate::ambient::{input::Input, listeners::Listeners, status::Status};

/// So many holdings fit one packet.
const HOLDINGS_PER_REPLY: usize = 100;

impl Directory {
    /// Creates the socket of this generation, and returns the task that serves it.
    pub(crate) fn listen(
        &self,
        status: watch::Receiver<Status>,
        inputs: mpsc::Sender<Input>,
    ) -> io::Result<impl Future<Output = ()> + use<>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let listener = Listener::bind(&self.socket(&self.own_name))?;
        Ok(async move {
            loop {
                let Ok(connection) = listener.accept().await else {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                };
                let answering = within_timeout(answer(connection, status.clone(), inputs.clone()));
                tokio::spawn(async move {
                    if let Err(error) = answering.await {
                        tracing::warn!(%error, "cannot answer another generation of the agent");
                    }
                });
            }
        })
    }
}

async fn answer(
    connection: Connection,
    status: watch::Receiver<Status>,
    inputs: mpsc::Sender<Input>,
) -> io::Result<()> {
    check_user(&connection)?;
    let Some((message, _)) = connection.receive::<wire::Request>().await? else { return Ok(()) };
    match message.request.filter(|_| message.version == VERSION) {
        Some(Request::Describe(_)) => {
            let own = status.borrow().description.clone();
            let holdings = Vec::from_iter(own.holdings.into_values());
            for pods in holdings.chunks(HOLDINGS_PER_REPLY) {
                send(&connection, Reply::Holdings(wire::Holdings { pods: pods.to_vec() })).await?;
            }
            send(&connection, Reply::Generation(own.generation)).await
        }
        Some(Request::Borrow(wanted)) => match find_listeners(wanted, &inputs).await {
            Some(listeners) => {
                let known =
                    |listener| KINDS.iter().find(|(known, _)| *known == listener).map(|(_, kind)| i32::from(*kind));
                let kinds = listeners.kinds().filter_map(known).collect();
                let reply = wire::Reply { reply: Some(Reply::Listeners(wire::Listeners { kinds })) };
                connection.send(&reply, &listeners.descriptors()).await
            }
            None => send(&connection, Reply::Refusal("it has no listeners in that sandbox".into())).await,
        },
        None => {
            let cause =
                format!("it knows only the requests of version {VERSION}; this is of version {}", message.version);
            send(&connection, Reply::Refusal(cause)).await
        }
    }
}

async fn find_listeners(wanted: wire::Borrow, inputs: &mpsc::Sender<Input>) -> Option<Arc<Listeners>> {
    let (reply, listeners) = oneshot::channel();
    inputs.send(Input::Lend { uid: wanted.pod_uid, sandbox: wanted.sandbox, reply }).await.ok()?;
    listeners.await.ok()
}

async fn send(connection: &Connection, reply: Reply) -> io::Result<()> {
    connection.send(&wire::Reply { reply: Some(reply) }, &[]).await
}
