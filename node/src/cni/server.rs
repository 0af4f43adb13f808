//! The socket at which the plugin calls the agent. Only root on the node can connect to it.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use isthmus_runtime::logs::OnChange;
use parking_lot::Mutex;
use tokio::{
    io::Interest,
    net::{UnixListener, UnixStream},
    sync::{mpsc, oneshot, watch},
};

use super::request::Request;
use crate::{
    ambient::{input::Input, status::Status},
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
    pub(crate) ambient: mpsc::Sender<Input>,
}

/// A listener, and the inode of its file.
struct Bound {
    listener: UnixListener,
    inode: u64,
}

impl Server {
    /// Returns the task that serves the socket. It takes the path over whenever this generation leads and another has it.
    pub(crate) fn listen(
        self,
        path: PathBuf,
        mut status: watch::Receiver<Status>,
    ) -> Result<impl Future<Output = ()>, Error> {
        fs::metadata(path.parent().unwrap_or(&path)).map_err(|source| Error::Socket { path: path.clone(), source })?;
        Ok(async move {
            let mut bound: Option<Bound> = None;
            let mut last_failure = OnChange::default();
            loop {
                let has_path = |bound: &Bound| fs::metadata(&path).is_ok_and(|file| file.ino() == bound.inode);
                if status.borrow().is_leader && !bound.as_ref().is_some_and(has_path) {
                    match bind(&path).map_err(|error| error.to_string()) {
                        Ok(new) => bound = Some(new),
                        Err(cause) if last_failure.is_new(&cause) => {
                            tracing::warn!(cause, "cannot listen for the CNI plugin; pods are captured without it");
                        }
                        Err(_) => {}
                    }
                }
                tokio::select! {
                    Some(accepted) = async { Some(bound.as_ref()?.listener.accept().await) } => match accepted {
                        Ok((stream, _)) => drop(tokio::spawn(self.clone().serve(stream))),
                        Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
                    },
                    changed = status.changed() => if changed.is_err() { return },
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
        let with_sidecar = self.pods.lock().get(&request.pod_uid).cloned();
        let Some(pod) = with_sidecar else {
            let (done, ended) = oneshot::channel();
            // Without the confirmation, the plugin fails a held pod and lets any other pod start.
            let _ = self.ambient.send(Input::Plugin { uid: request.pod_uid, namespace, done }).await;
            if ended.await.is_ok() && stream.writable().await.is_ok() {
                let _ = stream.try_write(b"1");
            }
            return;
        };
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
fn bind(path: &Path) -> io::Result<Bound> {
    // Two generations may both lead for a moment.
    let directory = tempfile::tempdir_in(path.parent().unwrap_or(path))?;
    let temporary = directory.path().join("socket");
    let listener = UnixListener::bind(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o600))?;
    let inode = fs::metadata(&temporary)?.ino();
    fs::rename(&temporary, path)?;
    Ok(Bound { listener, inode })
}
