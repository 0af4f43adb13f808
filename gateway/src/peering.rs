//! Tunnels with the gateways of other clusters: dialling them, accepting them, their control stream, and serving them.

pub mod accept;
pub mod control_stream;
pub mod dial;
pub mod session;
