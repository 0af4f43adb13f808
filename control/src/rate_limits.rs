//! Keeps the token buckets of the rate limits that the proxies of the cluster share.
//!
//! The buckets of each namespace are apart, and a proxy's certificate decides on the namespace. So no team can empty or
//! displace the buckets of another one. The replica with the first name keeps them; the others pass calls on to it, and
//! use buckets of their own while it does not answer.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use isthmus_mesh::request::rate_limit::{Buckets, Grant};
use isthmus_runtime::{
    grpc::PeerIdentity,
    identity::Identity,
    rate_limits::{Client, bucket_of, response},
};
use isthmus_wire::feed::{TokenGrant, TokenRequest, rate_limits_server::RateLimits};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::replicas::peers::ReplicaAddresses;

/// Limit for a call to the first replica. It is below the time that a proxy waits by default.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(150);
/// The time without such calls after one has failed.
const FORWARD_PAUSE: Duration = Duration::from_secs(1);
/// The buckets of a namespace are dropped after twice the longest period without a call.
const MAX_IDLE: Duration = Duration::from_secs(48 * 3600);

/// The gRPC service on port 15012.
pub struct Service {
    /// The name of this replica, and the port of all.
    replica: (String, u16),
    identity: Identity,
    replicas: watch::Receiver<Option<ReplicaAddresses>>,
    first: Mutex<Option<FirstReplica>>,
    started: Instant,
    /// With the time of their last use.
    namespaces: Mutex<HashMap<String, (Buckets, Duration)>>,
}

struct FirstReplica {
    address: IpAddr,
    client: Client,
    paused_until: Instant,
}

impl Service {
    /// Creates the service of the replica with this name and port.
    #[must_use]
    pub fn new(
        replica: (String, u16),
        identity: Identity,
        replicas: watch::Receiver<Option<ReplicaAddresses>>,
    ) -> Self {
        let (first, namespaces) = Default::default();
        Self { replica, identity, replicas, first, started: Instant::now(), namespaces }
    }

    /// `None`: this replica answers itself.
    fn first_replica(&self) -> Option<Client> {
        let (name, port) = &self.replica;
        let address = *self.replicas.borrow().as_ref()?.first_key_value().filter(|(first, _)| *first != name)?.1;
        let (mut first, now) = (self.first.lock(), Instant::now());
        if first.as_ref().is_none_or(|first| first.address != address) {
            let client = Client::new(&self.identity, SocketAddr::new(address, *port))?;
            *first = Some(FirstReplica { address, client, paused_until: now });
        }
        first.as_ref().filter(|first| first.paused_until <= now).map(|first| first.client.clone())
    }

    async fn forward(&self, request: &TokenRequest) -> Option<Grant> {
        let answer = self.first_replica()?.take(request.clone(), FORWARD_TIMEOUT).await;
        if let (Err(reason), Some(first)) = (&answer, &mut *self.first.lock()) {
            tracing::debug!(reason, "the replica with the buckets of rate limits does not answer");
            first.paused_until = Instant::now() + FORWARD_PAUSE;
        }
        answer.ok()
    }

    fn take_here(&self, request: &TokenRequest) -> Grant {
        let (mut namespaces, now) = (self.namespaces.lock(), self.started.elapsed());
        if !namespaces.contains_key(&request.namespace) {
            namespaces.retain(|_, (_, used)| now < *used + MAX_IDLE);
        }
        let (buckets, used) = namespaces.entry(request.namespace.clone()).or_default();
        *used = now;
        buckets.take(now, request.key, bucket_of(request), request.wanted)
    }
}

#[tonic::async_trait]
impl RateLimits for Service {
    async fn take(&self, request: Request<TokenRequest>) -> Result<Response<TokenGrant>, Status> {
        let own = self.identity.spiffe();
        let caller = PeerIdentity::from_request(&request).filter(|caller| caller.trust_domain() == own.trust_domain());
        let caller =
            caller.ok_or_else(|| Status::unauthenticated("rate limits require a certificate of this cluster"))?;
        let (mut request, mut forwarded) = (request.into_inner(), None);
        if caller != own {
            request.namespace = caller.namespace().to_owned();
            forwarded = self.forward(&request).await;
        }
        Ok(Response::new(response(forwarded.unwrap_or_else(|| self.take_here(&request)))))
    }
}

#[cfg(test)]
mod tests {
    use isthmus_ca::{Ca, Settings};
    use isthmus_mesh::{model::filter::Bucket, name::SpiffeId};
    use isthmus_runtime::{
        drain::Drain,
        grpc, listen,
        rate_limits::request,
        tls::{self, AllowedPeers, ClientAuth},
    };
    use isthmus_wire::feed::rate_limits_server::RateLimitsServer;

    use super::*;

    const BUCKET: Bucket = Bucket { requests: 1, period: Duration::from_secs(3600), burst: 1 };

    /// Asks for a token of `shop` with the certificate of a namespace.
    async fn take(service: &Service, namespace: &str) -> Option<u32> {
        let caller = format!("spiffe://east.mesh.test/ns/{namespace}/sa/web").parse().ok();
        let mut request = Request::new(TokenRequest { namespace: "shop".into(), ..request(1, BUCKET, 1) });
        request.extensions_mut().insert(PeerIdentity(caller));
        service.take(request).await.ok().map(|grant| grant.into_inner().tokens)
    }

    #[tokio::test]
    async fn replicas_share_buckets_and_namespaces_do_not() {
        let (dir, drain) = (tempfile::tempdir().unwrap(), Drain::new());
        let (mesh, cluster) = ("mesh.test".parse().unwrap(), "east".parse().unwrap());
        let ca = Ca::open_or_create(&dir.path().join("ca"), &mesh, &cluster, Settings::default()).unwrap();
        let identity =
            ca.local_identity(&SpiffeId::system(ca.trust_domain(), "control").unwrap(), drain.clone()).unwrap();
        let listener = listen::tcp(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let replicas = watch::Sender::new(Some([("a".to_owned(), address.ip())].into()));
        let replica = |name: &str| Service::new((name.into(), address.port()), identity.clone(), replicas.subscribe());
        let (first, alone) = (std::sync::Arc::new(replica("a")), replica("b"));
        assert_eq!([take(&alone, "own").await, take(&alone, "own").await], [Some(1), Some(0)], "nobody answers yet");
        let config = tls::server_config(&identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
        let routes = tonic::service::Routes::new(RateLimitsServer::from_arc(first.clone()));
        tokio::spawn(grpc::serve(listener, config, routes, drain));
        assert_eq!(
            [take(&first, "other").await, take(&first, "").await, take(&first, "shop").await],
            [Some(1), None, Some(1)]
        );
        // A busy machine may miss the limit of a call.
        for _ in 0..100 {
            if take(&replica("b"), "shop").await == Some(0) {
                return;
            }
        }
        panic!("the second replica does not use the bucket of the first");
    }
}
