//! The I/O that the roles which carry or configure traffic share: the feed, DNS, and the networks of pods.
//!
//! What every role needs, such as files, certificates, TLS and logs, is re-exported from [`isthmus_base`].
//!
//! | module | contents |
//! | --- | --- |
//! | [`rate_limits`] | takes tokens from the buckets that control keeps |
//! | [`istio`] | the second certificate of a proxy, from an Istio that runs beside the mesh |
//! | [`network`], [`packet_socket`] | sockets and names in the network of a pod; passing sockets between the processes of a node |
//! | [`pod_dialer`] | connects to the proxy of a pod at the port that NetworkPolicies admit |
//! | [`keepalive`] | notices a vanished peer of a TCP connection |
//! | [`feed`] | the client of control's configuration feed |
//! | [`dns`] | the DNS server for service names |

pub mod dns;
pub mod feed;
pub mod istio;
pub mod keepalive;
pub mod network;
pub mod packet_socket;
pub mod pod_dialer;
pub mod rate_limits;

pub use isthmus_base::{
    admin, backoff, certificate, config, disk, drain, enrolment, errors, federation_key, gateway_credential, grpc,
    http1, identity, listen, logs, lookup, membership, metrics, open_files, parent_death, pending, process,
    process_usage, readiness, slots, socket_owner, spiffe, tls, trust, trust_report, users, version, wall_clock,
};
