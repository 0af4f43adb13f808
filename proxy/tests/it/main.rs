//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]
#![allow(clippy::disallowed_methods, reason = "tests are the clients and servers around a proxy")]

mod applications;
mod callers;
mod compat;
#[path = "../../../mesh-ca/tests/it/support/crl.rs"]
mod crl;
mod failover;
#[path = "../../../libs/base/tests/it/support/frames.rs"]
mod frames;
mod gateways;
mod node_proxy;
mod shapes;
mod support;
mod untrusted_peers;
mod wrong_identity;
