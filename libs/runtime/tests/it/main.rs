//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test that fails says so by a panic")]

mod compat;
mod feed;
mod parsers;
#[allow(dead_code, reason = "the tests of isthmus-base use the rest")]
#[path = "../../../base/tests/it/support.rs"]
mod support;
