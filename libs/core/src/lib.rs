//! The model of the mesh together with the parser and the compiler of its configuration, for programs of users.
//!
//! This crate only re-exports [`isthmus_mesh`] and [`isthmus_config`]. The crates of the workspace import those two directly,
//! so that the data plane neither contains the compiler nor is rebuilt when it changes.

pub use isthmus_config::{analysis, compile, explain, resource};
pub use isthmus_mesh::*;
