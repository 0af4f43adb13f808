//! The domain model of the mesh, and all of its decisions.
//!
//! This crate has no I/O, no clock and no async code: time and randomness are arguments, and outputs are data. So all of it
//! is tested, fuzzed and benchmarked without a socket, and a laptop decides by the same code as production.
//!
//! | module | content |
//! | --- | --- |
//! | [`hash`] | a stable hash |
//! | [`re2`] | regular expressions with the meaning that they have in Envoy |
//! | [`jwt`] | rules for JSON Web Tokens, and key sets |
//! | [`changed_text`] | what differs between two versions of a text |
//! | [`interception`] | which traffic of a pod is captured, in Istio's notation |
//! | [`workload_name`] | the workload behind a pod |
//! | [`clusterset_ip`] | the addresses of services in the whole mesh |
//! | [`rollout`] | a release in waves |
//! | [`single_active`] | one cluster at a time serves a service |
//! | [`ext_authz`] | the settings of external authorizers |
//! | [`telemetry`] | what sidecars report about requests: Telemetry objects, CEL, log formats, trace headers |
//! | [`policy_attribute`] | what an AuthorizationPolicy can test, and the patterns of its values |
//! | [`ingress_settings`], [`outbound_policy`] | settings of the mesh for ingress gateways, and for hosts outside the mesh |
//! | [`public_host`] | the hosts of ingresses, and whether they can be served |
//! | [`public_dns`] | public names that lead visitors to a cluster that can serve them |
//! | [`model`] | the compiled configuration of proxies and gateways |
//! | [`ending`] | what counts as a failed request |
//! | [`readiness`] | remembered calls, and what would go wrong with them after a failover |
//! | [`failover`] | which clusters serve a service when some of them fail |
//! | [`request`] | a proxy's decisions on one request |
//! | `feed` | the kinds of resources that are newer than the model's list of them |
//!
//! Each module imports only modules above it. The crate `isthmus-config` reads the objects of users, and compiles them into the
//! model. Names, ports and the statements of clusters are re-exported from [`isthmus_types`].

pub mod changed_text;
pub mod clusterset_ip;
mod compat;
pub mod ending;
pub mod ext_authz;
pub mod failover;
#[doc(hidden)]
pub mod feed;
pub mod hash;
pub mod header_name;
pub mod ingress_settings;
pub mod interception;
#[doc(hidden)]
pub mod internal;
pub mod json_size;
pub mod jwt;
pub mod model;
pub mod outbound_policy;
pub mod policy_attribute;
pub mod public_dns;
pub mod public_host;
pub mod re2;
pub mod readiness;
pub mod request;
pub mod rollout;
pub mod single_active;
pub mod telemetry;
pub mod workload_name;

pub use isthmus_types::{
    changed_keys, duration, escape, failover_policy, family, mcs, name, objective, persistent_map, ports, selector,
    service_address, split, statement,
};
