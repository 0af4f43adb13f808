//! What sidecars report about requests, configured as in Istio.
//!
//! | module | content |
//! | --- | --- |
//! | [`attribute`] | the facts of a request that expressions and formats can name |
//! | [`expression`] | CEL, for log filters and the tags of metrics |
//! | [`format`](mod@format) | access log formats with Envoy's command operators |
//! | [`metrics`] | the standard metrics and what can be changed of them |
//! | [`spec`], [`provider`], [`mesh_config`] | what users write: Telemetry objects and the providers that they name |
//! | [`tracing_defaults`] | Istio's older settings for traces |
//! | [`effective`] | what holds for one workload after inheritance |
//! | [`trace_context`] | the trace headers of W3C and B3 |
//! | [`tap`] | the filter and the events of `isthmus tap` |

pub mod attribute;
mod compat;
pub mod effective;
pub mod expression;
pub mod format;
pub mod mesh_config;
pub mod metrics;
pub mod provider;
pub mod spec;
pub mod tap;
#[cfg(test)]
mod tests;
pub mod trace_context;
pub mod tracing_defaults;

pub use self::{expression::Expression, mesh_config::MeshConfig};
