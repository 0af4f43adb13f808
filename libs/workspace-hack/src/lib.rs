//! Makes Cargo build every library in one way.
//!
//! Cargo enables only the features that the selected packages need, so `cargo test -p A` and `cargo test -p B` would each build
//! the libraries, and our crates above them, again. This crate depends on all libraries with all features that the workspace
//! uses, and every other crate has it as a dev-dependency. `.ci/features` checks both.
//!
//! A release is built with `-p isthmus` and without dev-dependencies, so it gets none of the features of tests.
