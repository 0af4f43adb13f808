//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test that fails says so by a panic")]

mod admin;
mod file_writes;
mod floods;
#[path = "support/frames.rs"]
mod frames;
mod grpc;
mod http2;
mod parsers;
mod support;
mod tls;
