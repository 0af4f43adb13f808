//! The local cluster's part in the federation: what it publishes, and what it learns of the other clusters.

pub mod active;
pub mod exchange;
pub mod exchange_stream;
pub mod key_rotation;
mod key_store;
pub mod known_members;
pub mod own_statements;
pub(crate) mod peer_ingresses;
pub mod publish_stream;
pub mod publisher;
pub mod remote_state;
pub mod watch_stream;
