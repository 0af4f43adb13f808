//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]

mod ambient;
mod annotations;
mod beside_istio;
mod copies;
mod decisions;
mod golden;
mod istio_workloads;
mod node_capture;
mod properties;
