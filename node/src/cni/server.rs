//! The socket at which the plugin calls the agent. Only root on the node can connect to it.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::Interest,
    net::{UnixListener, UnixStream},
};

use super::request::Request;
use crate::{
    error::Error,
    metrics::Metrics,
    namespace::{Namespaces, Outcome},
    pods::Pods,
};

/// The plugin sends its request as soon as it has connected.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failure to accept, such as for a lack of descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// What serves the plugin.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) pods: Arc<Mutex<Pods>>,
    pub(crate) namespaces: Namespaces,
    pub(crate) metrics: Metrics,
}

impl Server {
    /// Creates the socket, and returns the task that serves it.
    pub(crate) fn listen(self, path: &Path) -> Result<impl Future<Output = ()> + use<>, Error> {
        let listener = bind(path).map_err(|source| Error::Socket { path: path.to_owned(), source })?;
        Ok(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(tokio::spawn(self.clone().serve(stream))),
                    Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
                }
            }
        })
    }

    async fn serve(self, stream: UnixStream) {
        let receiving = stream.async_io(Interest::READABLE, || Request::receive(&stream));
        let (request, namespace) =
            match tokio::time::timeout(REQUEST_TIMEOUT, receiving).await.map_err(Into::into).flatten() {
                Ok(received) => received,
                Err(error) => return tracing::warn!(%error, "cannot read a request of the CNI plugin"),
            };
        // Most unknown pods are outside the mesh, and must not wait. One that control has yet to send is found later.
        let Some(pod) = self.pods.lock().get(&request.pod_uid).cloned() else { return };
        // The search finds this sandbox too. Its check records the state, and reports a failure that persists.
        match self.namespaces.capture(namespace, pod.gate.clone()).await {
            Ok(Outcome::Captured | Outcome::Repaired) => {
                self.metrics.captures_by_plugin.inc();
                tracing::info!(namespace = pod.namespace, pod = pod.name, "captured the traffic of a new sandbox");
            }
            Ok(Outcome::WasActive) => {}
            Err(error) => {
                self.metrics.failures.inc();
                tracing::warn!(namespace = pod.namespace, pod = pod.name, %error, "cannot capture a new sandbox yet");
            }
        }
    }
}

/// Takes the path over in one step. During an upgrade the previous agent still listens there.
fn bind(path: &Path) -> io::Result<UnixListener> {
    let temporary = path.with_extension("new");
    // It exists only if an agent has ended right here.
    let _ = fs::remove_file(&temporary);
    let listener = UnixListener::bind(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o600))?;
    fs::rename(&temporary, path)?;
    Ok(listener)
}
