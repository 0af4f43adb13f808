//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that fails says so by a panic"
)]

mod bootstrap;
mod compat;
mod members;
mod simulation;
mod state;
mod storage;
mod suite;
mod token_text;
