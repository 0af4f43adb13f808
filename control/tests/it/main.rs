//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]

mod api_server;
mod authority;
mod byzantine_member;
mod calls;
mod compat;
mod control;
#[path = "../../../mesh-ca/tests/it/support/crl.rs"]
mod crl;
mod files;
mod formats;
mod parsers;
mod plugin_ca;
mod replicas;
mod scale;
mod secrets;
mod support;
mod webhook;
