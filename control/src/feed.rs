//! The feed sends compiled configuration to proxies and gateways, and receives their reports. It works like Envoy's
//! delta xDS.
//!
//! Each stream remembers which snapshot its client has, and sends the difference to the current one, a small message at a
//! time. A slow client skips versions and delays no other. A client that connects says what it has by a digest, and gets the
//! rest when it has its turn. Clients need an identity of the local trust domain. Gateways, node agents and node proxies need that of their
//! service account in `isthmus-system`.

mod capture_events;
mod downgrade;
mod further;
mod hello;
mod part;
mod pod_namespaces;
mod progress;
mod scoped;
mod session;
mod turn;

use std::sync::Arc;

use isthmus_kubernetes::events::Event;
use isthmus_mesh::name::{SpiffeId, TrustDomain};
use isthmus_runtime::{drain::Drain, grpc::PeerIdentity};
use isthmus_wire::feed::{FeedRequest, FeedResponse, feed_server};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::session::Session;
use crate::reconciler::Handle;

/// The largest message of a client. The hello of an ingress lists each of its routes and keys, in about 100 bytes.
pub(crate) const MAX_REQUEST_BYTES: usize = 24 << 20;

/// The gRPC service on port 15012.
#[derive(Clone)]
pub struct Service {
    reconciler: Handle,
    trust_domain: TrustDomain,
    drain: Drain,
    turns: Arc<Semaphore>,
    /// The queue of Kubernetes Events. `None` on hosts.
    events: Option<mpsc::Sender<Event>>,
}

impl Service {
    /// Creates the service for the clients of one trust domain.
    #[must_use]
    pub fn new(reconciler: Handle, trust_domain: TrustDomain, drain: Drain) -> Self {
        Self { reconciler, trust_domain, drain, turns: turn::turns(), events: None }
    }

    /// Writes what node agents report about their pods into this queue.
    #[must_use]
    pub fn with_events(self, events: Option<mpsc::Sender<Event>>) -> Self {
        Self { events, ..self }
    }

    fn authenticate<T>(&self, request: &Request<T>) -> Result<SpiffeId, Status> {
        let peer = PeerIdentity::from_request(request);
        let identity = peer.ok_or_else(|| Status::unauthenticated("the feed requires a client certificate"))?;
        if identity.trust_domain() != &self.trust_domain {
            let reason = format!("{identity} is not in trust domain {}, which this feed serves", self.trust_domain);
            return Err(Status::permission_denied(reason));
        }
        Ok(identity)
    }
}

#[tonic::async_trait]
impl feed_server::Feed for Service {
    type StreamStream = ReceiverStream<Result<FeedResponse, Status>>;

    async fn stream(&self, request: Request<Streaming<FeedRequest>>) -> Result<Response<Self::StreamStream>, Status> {
        let identity = self.authenticate(&request)?;
        let (out, responses) = mpsc::channel(1);
        let service = self.clone();
        tokio::spawn(async move {
            let requests = request.into_inner();
            if let Err(status) = Session::serve(service, identity, requests, out.clone()).await {
                tracing::debug!(%status, "a feed stream ended with an error");
                let _ = out.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}
