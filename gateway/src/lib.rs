//! The east-west gateway of a cluster: it carries connections between local sidecars and remote clusters, and does
//! nothing else.
//!
//! A sidecar connects to its local gateway on 15444/tcp and sends a signed header, followed by its TLS ClientHello. The
//! gateway verifies the header with the gateway credential ([`outbound`]), selects a tunnel to the requested cluster
//! ([`tunnels`]), and sends header and bytes on a new stream ([`open_stream`]). The remote gateway checks that the
//! service is exported to the sender's cluster, selects an endpoint, connects to it and answers ([`inbound`]). From
//! then on both gateways copy bytes that neither can read ([`pipe`]).
//!
//! | module | contents |
//! | --- | --- |
//! | [`mod@run`], [`config`], [`error`], [`metrics`], [`admin`] | the process |
//! | [`handover`], [`drain_gate`], [`shutdown`] | its wait for a successor, and its drain |
//! | [`workers`] | the threads that carry tunnels and their streams |
//! | [`context`], [`snapshot`] | what all parts share; the configuration in force |
//! | [`outbound`], [`open_stream`], [`path_updates`] | connections of local sidecars (15444/tcp) |
//! | [`inbound`], [`connection_counts`], [`hash_tables`], [`transit`] | streams of remote gateways |
//! | [`edge`], [`member`] | 15443/tcp; federation members of other clusters |
//! | [`transport`] | QUIC, and HTTP/2 over TLS |
//! | [`peering`] | tunnels: dialling, accepting, control stream |
//! | [`tunnel`], [`tunnels`] | one tunnel; all tunnels and the paths that they form |
//! | [`stream`], [`pipe`], [`flow`] | a stream's header and answer, its bytes, and its credit |
//! | `lane`, `splice` | a heavy stream on a TCP connection of its own; relaying without a copy |
//! | `proxy_watch` | noticing a local proxy that has vanished |
//! | `udp_flow` | the payloads of a UDP flow, in QUIC datagrams and on its stream |
//! | [`measurement`], [`comparison`], [`link_test`] | measuring a tunnel, for the choice of a transport and for operators |
//! | [`reporting`] | probes, heartbeats, and reports to control |
//! | [`path`], [`probes`], `demand`, [`selection`], [`throttling`], [`black_hole`], [`balance`], [`alpn`], [`congestion`] | decisions without I/O |
//! | [`headroom`] | whether the gateway has room for the streams of its zone |
//! | [`transfers`] | bytes by caller, service and cluster |
//! | [`findings`], [`dial_failure`] | what is wrong with a path, for people |
//! | [`frame_reader`], [`refusal`] | frames and refusals on streams |
//! | `compat` | the forms of earlier releases, which the gateway itself does not use |

pub mod admin;
pub mod alpn;
pub mod balance;
pub mod black_hole;
pub mod comparison;
mod compat;
pub mod config;
pub mod congestion;
pub mod connection_counts;
pub mod context;
mod demand;
pub mod dial_failure;
pub mod drain_gate;
pub mod edge;
pub mod error;
pub mod findings;
pub mod flow;
pub mod frame_reader;
pub mod handover;
pub mod hash_tables;
pub mod headroom;
pub mod inbound;
mod lane;
pub mod link_test;
pub mod measurement;
pub mod member;
pub mod metrics;
pub mod open_stream;
pub mod outbound;
pub mod path;
mod path_metrics;
pub mod path_updates;
pub mod peering;
pub mod pipe;
pub mod probes;
mod proxy_watch;
pub mod refusal;
pub mod reporting;
pub mod run;
pub mod selection;
pub mod shutdown;
pub mod snapshot;
mod splice;
pub mod stream;
pub mod throttling;
pub mod transfers;
pub mod transit;
pub mod transport;
pub mod tunnel;
pub mod tunnels;
mod udp_flow;
pub mod workers;

pub use config::Config;
pub use error::Error;
#[doc(hidden)]
#[allow(deprecated)]
pub use run::run;
pub use run::start;

// The names of these modules in release 0.2.0.
#[doc(hidden)]
pub use self::{inbound as ingress, outbound as egress, workers as threads};
