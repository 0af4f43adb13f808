//! The DNS server of the mesh on port 15053. It answers names of services, and forwards all other names.
//!
//! Control serves a cluster, and each sidecar serves its application. With traffic capture, a sidecar answers only
//! names of the clusterset, and forwards all other queries unchanged. An ingress serves a [`public`] zone instead.

mod message;
pub mod public;
mod server;
mod tcp;
mod upstream;
pub mod zone;

pub use server::{Zone, serve, serve_forwarding, serve_forwarding_sockets, serve_sockets};
pub use upstream::{Upstream, nameservers};
pub use zone::{ExternalAddresses, Fetch, Host, HostTable, PodHost, PodLookup, Port, Services, Target};
