//! What a link does under stalled readers, outages, blocked transports and without a direct way.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)]

mod isolation;
mod link;
mod outages;
#[path = "../support/mod.rs"]
mod support;
mod transit;
mod transports;
