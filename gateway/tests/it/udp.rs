//! UDP flows through two gateways, between a client that acts as a proxy and real UDP sockets.

mod ends;
pub mod mesh;
mod payloads;
mod versions;
