//! The domain model of the mesh, and all of its decisions.
//!
//! This crate has no I/O, no clock and no async code: time and randomness are arguments, and outputs are data. So all of it
//! is tested, fuzzed and benchmarked without a socket, and a laptop decides by the same code as production.
//!
//! | module | content |
//! | --- | --- |
//! | [`name`] | names of clusters, trust domains and services, SPIFFE identities, localities: a type for each |
//! | [`ports`], [`duration`], [`hash`] | the well-known ports, the text format of durations, a stable hash |
//! | [`escape`] | users' text in terminals, logs and metrics |
//! | [`re2`] | regular expressions with the meaning that they have in Envoy |
//! | [`jwt`] | rules for JSON Web Tokens, and key sets |
//! | [`changed_keys`](mod@changed_keys), [`changed_text`], [`persistent_map`] | what differs between two versions of a map or a text; a map whose versions share the rest |
//! | [`interception`] | which traffic of a pod is captured, in Istio's notation |
//! | [`workload_name`] | the workload behind a pod |
//! | [`clusterset_ip`], [`service_address`] | addresses of services: for the whole mesh, and on the machine of a local mesh |
//! | [`split`], [`rollout`] | how a cluster divides requests between stable pods and a canary; a release in waves |
//! | [`mcs`] | the terms of the Multi-Cluster Services API, and how exports become an import |
//! | [`ext_authz`] | the settings of external authorizers |
//! | [`telemetry`] | what sidecars report about requests: Telemetry objects, CEL, log formats, trace headers |
//! | [`policy_attribute`] | what an AuthorizationPolicy can test, and the patterns of its values |
//! | [`ingress_settings`], [`outbound_policy`] | settings of the mesh for ingress gateways, and for hosts outside the mesh |
//! | [`selector`], [`objective`], [`failover_policy`] | selectors, service level objectives and FailoverPolicies, which clusters publish |
//! | [`statement`] | what clusters publish to each other |
//! | [`model`] | the compiled configuration of proxies and gateways |
//! | [`ending`] | what counts as a failed request |
//! | [`failover`] | which clusters serve a service when some of them fail |
//! | [`request`] | a proxy's decisions on one request |
//!
//! Each module imports only modules above it. The crate `isthmus-config` reads the objects of users, and compiles them into the
//! model.

pub mod changed_keys;
pub mod changed_text;
pub mod clusterset_ip;
pub mod duration;
pub mod ending;
pub mod escape;
pub mod ext_authz;
pub mod failover;
pub mod failover_policy;
pub mod hash;
pub mod header_name;
pub mod ingress_settings;
pub mod interception;
pub mod json_size;
pub mod jwt;
pub mod mcs;
pub mod model;
pub mod name;
pub mod objective;
pub mod outbound_policy;
pub mod persistent_map;
pub mod policy_attribute;
pub mod ports;
pub mod re2;
pub mod request;
pub mod rollout;
pub mod selector;
pub mod service_address;
pub mod split;
pub mod statement;
pub mod telemetry;
pub mod workload_name;
