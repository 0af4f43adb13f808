//! Runs [movable streams](isthmus_wire::movable) on sockets. `routing::forward::moves` decides when a client moves, and
//! `inbound::moves` takes new legs at the server.
//!
//! The TLS session reads and writes the sockets itself, so a request wakes no further task. Each stream also has a *driver*,
//! which acts whenever the session does not: it reads acknowledgements, finishes writes, and delivers the last bytes after
//! the session is dropped.

mod account;
mod channel;
mod driver;
mod inbox;
mod registry;
mod retention;
mod state;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use self::{
    account::KeptBytes,
    channel::Channel,
    driver::{Driver, stream_key},
    registry::{Arrival, Registration, Registry},
    state::Role,
};
