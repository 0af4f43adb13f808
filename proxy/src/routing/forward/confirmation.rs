//! Waits until the sidecar of an endpoint has reached its application. No byte of the client is sent before that, so a
//! connection that fails here can go to another endpoint.

use std::{future::poll_fn, pin::pin, rc::Rc, task::Poll, time::Duration};

use isthmus_http::{Rewind, Transport};
use isthmus_mesh::request::priority::Scope;
use tokio::io::AsyncWriteExt;

use super::{Connecting, StreamOpener, Target, server_of};
use crate::{
    upstream::{
        inner_protocol::InnerProtocol,
        pool::{Connected, Peer, remote::Protocol},
        preface::is_denial,
    },
    worker::Worker,
};

/// Limit for the sidecar of an endpoint to check its policies and to connect to its application.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the metadata or the denial of the endpoint's sidecar. What a server sends first stays in the stream.
pub(super) async fn wait(stream: &mut Rewind<Box<dyn Transport>>, peer: &mut Peer) -> Result<(), String> {
    if !peer.owes_metadata() {
        return Ok(());
    }
    let waiting = poll_fn(|context| {
        let polled = pin!(stream.fill()).poll(context);
        if peer.is_known() { Poll::Ready(None) } else { polled.map(Some) }
    });
    let waited = tokio::time::timeout(CONFIRMATION_TIMEOUT, waiting).await;
    match waited {
        Ok(None) => Ok(()),
        // The endpoint is healthy. Otherwise a client without permission could fail a service over.
        Ok(Some(Err(error))) if is_denial(&error) => {
            peer.has_denied = true;
            Ok(())
        }
        Ok(Some(_)) => Err("refuses the connection: its application does not listen".into()),
        Err(_) => Err(format!("did not reach its application within {CONFIRMATION_TIMEOUT:?}")),
    }
}

/// Returns true if a pod accepts a connection: the local endpoint with this index, or else the only endpoint of the target.
/// The result does not count for its service.
pub(crate) async fn probe(worker: &Rc<Worker>, target: &Target<'_>, index: Option<usize>) -> bool {
    let Some((stream, mut peer)) = connect(worker, target, index).await else { return false };
    let mut stream = Rewind::new(stream);
    let is_accepted = wait(&mut stream, &mut peer).await.is_ok();
    let _ = stream.shutdown().await;
    is_accepted
}

async fn connect(worker: &Rc<Worker>, target: &Target<'_>, index: Option<usize>) -> Option<Connected> {
    if index.is_none()
        && let Some(priority) = target.priorities?.list.priorities().first()
        && let Scope::Remote(cluster) = &priority.scope
    {
        let key = target.pool_key(priority, cluster, Protocol::Http1);
        let opener = StreamOpener::new(target, priority, &key, vec![]).with_last_resort(true);
        let (stream, peer, ..) = opener.open(worker, InnerProtocol::Tcp).await.ok()?;
        let stream: Box<dyn Transport> = Box::new(stream);
        return Some((stream, peer));
    }
    let endpoint = target.state.endpoints.local.get(index.unwrap_or(0))?;
    let host = &target.state.destination_service(target.scope).host;
    let server = server_of(worker, target, endpoint, None);
    Connecting::new(worker, target, endpoint, host).with_server(server).connect(InnerProtocol::Tcp).await.ok()
}
