//! The I/O that the roles which carry or configure traffic share: the feed, DNS, and the networks of pods.
//!
//! What every role needs, such as files, certificates, TLS and logs, is re-exported from [`isthmus_base`]. On macOS and
//! Windows, where no role runs, the crate has nothing else.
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

#[cfg(target_os = "linux")]
mod compat;
#[cfg(target_os = "linux")]
pub mod dns;
#[cfg(target_os = "linux")]
pub mod feed;
#[cfg(target_os = "linux")]
pub mod istio;
#[cfg(target_os = "linux")]
pub mod keepalive;
#[cfg(target_os = "linux")]
pub mod network;
#[cfg(target_os = "linux")]
pub mod packet_socket;
#[cfg(target_os = "linux")]
pub mod pod_dialer;
#[cfg(target_os = "linux")]
pub mod rate_limits;

pub use isthmus_base::*;
