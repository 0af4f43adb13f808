//! HTTP/1.1 (RFC 9112): one message at a time each way on a connection.

mod client;
mod connection;
mod decode;
mod encode;
mod fields;
mod head;
mod pool;
mod section;
mod server;
mod stray;

pub use pool::{Connection, Pool};
pub(crate) use server::serve;
