//! HTTP/2 (RFC 9113): many messages at a time on a connection.

mod body;
mod client;
mod convert;
mod cork;
mod field_limit;
mod flow;
mod header_map;
mod inbox;
mod meter;
mod server;
mod windows;

pub use client::{Connection, Options, Settings};
pub use convert::can_carry;
pub use cork::Corked;
pub(crate) use server::serve;
