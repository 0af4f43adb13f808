//! Takes tokens from the buckets that control keeps for its cluster.

use std::time::Duration;

use isthmus_mesh::{model::filter::Bucket, name::SpiffeId, request::rate_limit::Grant};
use isthmus_wire::feed::{TokenGrant, TokenRequest, rate_limits_client::RateLimitsClient};
use tonic::transport::Channel;

use crate::{grpc, identity::Identity, tls::AllowedPeers, wall_clock::micros};

/// A client of control. It connects when it is used.
#[derive(Clone)]
pub struct Client(RateLimitsClient<Channel>);

impl Client {
    /// Returns a client for the control of the identity's own cluster. `None`: control can have no identity there.
    #[must_use]
    pub fn new(identity: &Identity, address: impl ToString) -> Option<Self> {
        let control = SpiffeId::system(identity.spiffe().trust_domain(), "control").ok()?;
        Some(Self(RateLimitsClient::new(grpc::channel(identity, address, AllowedPeers::only(control)))))
    }

    /// Asks for tokens.
    ///
    /// # Errors
    /// Says why control did not answer.
    pub async fn take(mut self, request: TokenRequest, timeout: Duration) -> Result<Grant, String> {
        let answer = tokio::time::timeout(timeout, self.0.take(request)).await;
        let answer = answer.map_err(|_| format!("no answer within {timeout:?}"))?;
        let TokenGrant { tokens, remaining, reset_us } =
            answer.map_err(|status| grpc::error_chain(&status))?.into_inner();
        Ok(Grant { tokens, remaining, reset: Duration::from_micros(reset_us) })
    }
}

/// Returns the request for up to `wanted` tokens.
#[must_use]
pub fn request(key: u64, Bucket { requests, period, burst }: Bucket, wanted: u32) -> TokenRequest {
    TokenRequest { key, requests, period_us: micros(period), burst, wanted, namespace: String::new() }
}

/// Returns the bucket that a request is for.
#[must_use]
pub fn bucket_of(request: &TokenRequest) -> Bucket {
    Bucket { requests: request.requests, period: Duration::from_micros(request.period_us), burst: request.burst }
}

/// Returns the response with a grant.
#[must_use]
pub fn response(Grant { tokens, remaining, reset }: Grant) -> TokenGrant {
    TokenGrant { tokens, remaining, reset_us: micros(reset) }
}
