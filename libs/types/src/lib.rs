//! The vocabulary that clusters share: names, ports, and the statements that they publish to each other.
//!
//! The federation and the certificate authority need these types and nothing of the model of traffic, so a change in
//! `isthmus-mesh` does not rebuild them. Like `isthmus-mesh`, which re-exports it, this crate has no I/O and no clock.
//!
//! | module | content |
//! | --- | --- |
//! | [`name`] | names of clusters, trust domains and services, SPIFFE identities, localities: a type for each |
//! | [`ports`], [`service_address`] | the well-known ports; addresses of services on the machine of a local mesh |
//! | [`family`] | the rule that chooses between IPv4 and IPv6 |
//! | [`duration`], [`escape`] | the text format of durations; users' text in terminals, logs and metrics |
//! | [`certificates`] | certificates, keys and roots as text |
//! | [`changed_keys`](mod@changed_keys), [`persistent_map`] | what differs between two versions of a map; a map whose versions share the rest |
//! | [`split`], [`rollout`] | how a cluster divides requests between stable pods and a canary; how far its release has come |
//! | [`mcs`] | the terms of the Multi-Cluster Services API, and how exports become an import |
//! | [`selector`], [`objective`], [`failover_policy`] | selectors, service level objectives and FailoverPolicies, which clusters publish |
//! | [`statement`] | what clusters publish to each other |

pub mod certificates;
pub mod changed_keys;
mod compat;
pub mod duration;
pub mod escape;
pub mod failover_policy;
pub mod family;
#[doc(hidden)]
pub mod internal;
pub mod mcs;
pub mod name;
pub mod objective;
pub mod persistent_map;
pub mod ports;
pub mod rollout;
pub mod selector;
pub mod service_address;
pub mod split;
pub mod statement;
