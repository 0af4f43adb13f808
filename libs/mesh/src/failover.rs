//! Decides which clusters serve a service when some of them fail, and explains the decision (docs/architecture/decisions.md, 25 to 27).
//!
//! ```text
//! policies, operations ──► tiers: the clusters in order ────────────────┐
//! paths, heartbeats ─────► failure_detector: the health of a cluster ───┼──► steering ──► shares ──► feed
//! requests ──────────────► window ──► breaker: errors and latency ──────┘        └─ ramp: down at once, up slowly
//! demand ────────────────► quota: divides rate limits
//! ```
//! All of it is pure: time is an argument, and equal inputs give equal outputs. The tests in `properties` check what
//! always holds: the traffic split sums to 1, constraints are never violated, worse health never attracts more traffic,
//! and small variations move nothing.
//!
//! | module | content |
//! | --- | --- |
//! | [`operators`] | the clusters whose policies and operations apply to a cluster |
//! | [`precedence`] | the policy that applies to a service, and its promises |
//! | [`inheritance`] | keeps the promises of a cluster that no longer administers |
//! | [`tiers`] | the tiers of a service for one importing cluster |
//! | [`failure_detector`] | the health of a remote cluster |
//! | [`rtt`] | the distance of a remote cluster |
//! | [`window`] | results of the last requests to a cluster |
//! | [`breaker`] | ejects a cluster for errors or latency |
//! | `comparison` | tells whether another cluster is better than one that exceeds a limit |
//! | [`ramp`] | lets a share fall at once and rise gradually |
//! | [`steering`] | combines all of this into the share of each cluster, with its reason |
//! | [`shares`] | turns shares into a traffic split |
//! | [`quota`], [`token_bucket`] | divide a rate limit by demand, and enforce it |
//! | [`load_forecast`] | predicts each cluster's load when limits apply |
//! | [`service_forecast`] | combines the forecasts of all importing clusters for a service |
//! | [`call_chains`] | moves the calls of a service with its requests in a forecast |
//! | [`connections`] | when an open connection follows the traffic to another cluster |
//! | [`drill`] | stops a drill that does harm |

pub mod breaker;
pub mod call_chains;
mod comparison;
pub mod connections;
pub mod drill;
pub mod failure_detector;
pub mod inheritance;
pub mod load_forecast;
pub mod operators;
pub mod precedence;
#[cfg(test)]
mod properties;
pub mod quota;
pub mod ramp;
pub mod rtt;
pub mod service_forecast;
pub mod shares;
pub mod steering;
pub mod tiers;
pub mod token_bucket;
pub mod window;

pub use crate::failover_policy::{RAMP, STABLE_TIME};
pub use failure_detector::{Decision, FailureDetector, HEARTBEAT_TIMEOUT, PATH_TIMEOUT, PathState, TICK, ramp_share};
