//! Copies the dashboard's directory from one replica to another, because a new pod starts with an empty disk.
//!
//! The new replica is not ready until it has the copy or has given up, so a rollout does not end the old one before.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{
    disk,
    grpc::{self, PeerIdentity},
    identity::Identity,
    readiness::Condition,
    tls::AllowedPeers,
    wall_clock::unix_ms,
};
use isthmus_wire::replicas::{
    FileChunk, HistoryRequest, dashboard_history_client::DashboardHistoryClient,
    dashboard_history_server::DashboardHistory,
};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::store::{self, DIRECTORY};
use crate::replicas::peers::ReplicaAddresses;

/// The longest time for which the copy delays readiness. The oldest series come last.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
/// A replica that does not answer in this time may be on a lost node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of a message.
const CHUNK_SIZE: usize = 256 << 10;

type CopyError = Box<dyn std::error::Error + Send + Sync>;

/// The gRPC service that sends the history.
pub struct Service {
    /// The state directory of this replica.
    pub state_dir: PathBuf,
    /// The identity of all replicas. Only they may ask.
    pub control_identity: SpiffeId,
}

#[tonic::async_trait]
impl DashboardHistory for Service {
    type ReadStream = ReceiverStream<Result<FileChunk, Status>>;

    async fn read(&self, request: Request<HistoryRequest>) -> Result<Response<Self::ReadStream>, Status> {
        if PeerIdentity::from_request(&request).as_ref() != Some(&self.control_identity) {
            return Err(Status::permission_denied(format!("only {} may read the history", self.control_identity)));
        }
        let ((out, chunks), directory) = (mpsc::channel(2), self.state_dir.join(DIRECTORY));
        tokio::spawn(async move {
            for name in store::file_names(unix_ms()) {
                let path = directory.join(&name);
                let Ok(Ok(content)) = spawn_blocking(move || fs::read(path)).await else { continue };
                for chunk in content.chunks(CHUNK_SIZE) {
                    if out.send(Ok(FileChunk { name: name.clone(), content: chunk.to_vec() })).await.is_err() {
                        return;
                    }
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(chunks)))
    }
}

/// The replicas from which this one can get the history.
pub struct Source {
    /// The name of this replica.
    pub name: String,
    /// The port at which replicas reach each other.
    pub port: u16,
    /// The TLS identity of this replica, whose name all replicas have.
    pub identity: Identity,
    /// All replicas. `None` until they are known.
    pub replicas: watch::Receiver<Option<ReplicaAddresses>>,
    /// Set when the copy has ended, in whatever way.
    pub ready: Condition,
}

impl Source {
    /// Copies the history, unless this replica has one.
    pub async fn restore(mut self, state_dir: &Path) {
        // Until the end the copy has another name, so that a third replica does not take it for the whole.
        let (directory, partial) = (state_dir.join(DIRECTORY), state_dir.join("dashboard.partial"));
        if !directory.exists() {
            if timeout(COPY_TIMEOUT, self.copy_from_any(&partial)).await.is_err() {
                tracing::warn!("the dashboard's history was not copied within {COPY_TIMEOUT:?}; a part may be missing");
            }
            // This fails if no replica had anything.
            let _ = fs::rename(partial, directory);
        }
        self.ready.set_ready();
    }

    async fn copy_from_any(&mut self, directory: &Path) {
        let replicas = self.replicas.wait_for(Option::is_some).await.ok().and_then(|replicas| replicas.clone());
        for (replica, address) in replicas.into_iter().flatten().filter(|(name, _)| *name != self.name) {
            match self.copy(SocketAddr::new(address, self.port), directory).await {
                Ok(0) => {}
                Ok(files) => return tracing::info!(replica, files, "the dashboard's history is copied"),
                Err(error) => tracing::info!(replica, %error, "a replica does not send the dashboard's history"),
            }
        }
    }

    /// Returns the number of files.
    async fn copy(&self, replica: SocketAddr, directory: &Path) -> Result<usize, CopyError> {
        let channel = grpc::channel(&self.identity, replica, AllowedPeers::only(self.identity.spiffe()));
        let mut client = DashboardHistoryClient::new(channel);
        let mut chunks = timeout(ANSWER_TIMEOUT, client.read(HistoryRequest {})).await??.into_inner();
        let (expected, mut begun) = (store::file_names(unix_ms()), BTreeSet::new());
        while let Some(chunk) = chunks.message().await? {
            if expected.contains(&chunk.name) {
                let (is_first, directory) = (begun.insert(chunk.name.clone()), directory.to_owned());
                spawn_blocking(move || write(&directory, &chunk, is_first)).await??;
            }
        }
        Ok(begun.len())
    }
}

fn write(directory: &Path, chunk: &FileChunk, is_first: bool) -> io::Result<()> {
    disk::make_dir(directory).map_err(io::Error::other)?;
    let mut file = store::open_to_append(&directory.join(&chunk.name))?;
    if is_first {
        file.set_len(0)?;
    }
    if file.metadata()?.len() < store::MAX_SEGMENT_SIZE { file.write_all(&chunk.content) } else { Ok(()) }
}
