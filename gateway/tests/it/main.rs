//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]

mod byzantine_gateway;
mod cluster_proxy;
mod compat;
mod drains;
mod handover;
mod lanes;
mod large_mesh;
mod legs;
mod links;
mod migration;
mod outbound_only;
mod paths;
mod roots;
mod streams;
mod support;
mod udp;
mod untrusted_clients;
mod workers;
mod zones;
