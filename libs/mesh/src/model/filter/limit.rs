//! Rate limits, and the responses to requests that exceed them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Condition, Property};
use crate::model::HeaderOperations;

/// What happens to a request whose limit cannot be checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureMode {
    /// It passes.
    #[default]
    Open,
    /// It fails.
    Closed,
    /// The proxy applies the limit to its own requests.
    Local,
}

/// A token bucket. It starts full and is refilled evenly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bucket {
    /// The tokens that are added in a period.
    pub requests: u32,
    /// The period.
    pub period: Duration,
    /// The tokens of a full bucket.
    pub burst: u32,
}

/// A rule of a RateLimit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    /// The size and rate of its buckets.
    pub bucket: Bucket,
    /// Requests that differ in one of these have different buckets.
    pub per: Vec<Property>,
    /// `None`: each proxy has its own buckets.
    pub sharing: Option<Sharing>,
    /// The response if a bucket is empty.
    pub rejection: Rejection,
}

/// How proxies use buckets that control keeps for the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    /// How long a request waits for control.
    pub timeout: Duration,
    /// What happens if control does not answer.
    pub failure_mode: FailureMode,
}

/// The response to a request over a limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejection {
    /// Its status.
    pub status: u16,
    /// The status for gRPC clients, unless it follows from `status`.
    pub grpc_status: Option<u8>,
    /// Its text.
    pub body: String,
    /// Further headers.
    pub headers: HeaderOperations,
    /// The headers that tell what is left, also in responses to requests that pass.
    pub quota_headers: Option<QuotaHeaders>,
}

impl Rejection {
    /// The default status for HTTP.
    pub const TOO_MANY_REQUESTS: u16 = 429;
    /// gRPC's status for an exhausted quota.
    pub const RESOURCE_EXHAUSTED: u8 = 8;
    /// The header by which the retries of Envoy know a rejection.
    pub const MARK: &str = "x-envoy-ratelimited";
}

/// A set of headers that tell a client its quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum QuotaHeaders {
    /// Those of the IETF's draft "RateLimit header fields for HTTP", for a policy with this name.
    Standard(String),
    /// `x-ratelimit-limit`, `-remaining` and `-reset`.
    Envoy,
}

/// The keys and values that describe a request to one of Envoy's limits.
pub type Descriptor = Vec<(String, String)>;

/// Envoy's `local_ratelimit`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LocalLimit {
    /// The name of the filter in the listener.
    pub name: String,
    /// The bucket for all requests.
    pub bucket: Option<Bucket>,
    /// The buckets of descriptors. With an empty value, each value of that key has its own.
    pub descriptors: Vec<(Descriptor, Bucket)>,
    /// If true, requests with one of those descriptors take from `bucket` too.
    pub always_uses_bucket: bool,
    /// Its own rules for descriptors. Without any, those of the route with the same stage count.
    pub rules: Vec<DescriptorRule>,
    /// See `rules`.
    pub stage: u32,
    /// The requests that take a token, 0 to 100.
    pub enabled_percent: f64,
    /// Those of them that are rejected if there is none, 0 to 100.
    pub enforced_percent: f64,
    /// The response.
    pub rejection: Rejection,
}

/// Envoy's `ratelimit`: a service of the user decides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GlobalLimit {
    /// The host of the service.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The set of limits in the service.
    pub domain: String,
    /// The stage of the descriptors that it gets.
    pub stage: u32,
    /// How long a request waits for the service.
    pub timeout: Duration,
    /// If true, requests fail while the service does not answer.
    pub fails_closed: bool,
    /// The response.
    pub rejection: Rejection,
}

/// Makes one descriptor, if the request has what all its entries need.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DescriptorRule {
    /// The stage of the limits that get it.
    pub stage: u32,
    /// The keys, with the sources of their values.
    pub entries: Vec<(String, DescriptorEntry)>,
}

/// The source of a value in a descriptor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DescriptorEntry {
    /// A property that the request must have.
    Required(Property),
    /// A property whose entry is left out if the request lacks it.
    Optional(Property),
    /// A fixed value, for requests that meet all conditions.
    If(Vec<Condition>, String),
    /// A fixed value, for the other requests.
    Unless(Vec<Condition>, String),
}
