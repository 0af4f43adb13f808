//! The integration tests of this crate. They are one binary, because each binary is linked with all that the crate uses.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test that fails says so by a panic")]

mod cluster_annotations;
mod compat;
mod compile;
mod crds;
