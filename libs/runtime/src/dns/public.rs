//! The authoritative name server of a [public zone](isthmus_mesh::public_dns). Anybody can reach it, so it answers only from
//! memory, and has no way to resolve another name.
//!
//! It runs on a thread of its own with a low priority, and takes a limited number of queries. So a flood neither delays the
//! requests of its process nor uses up the CPU quota of its pod.
//!
//! | module | content |
//! | --- | --- |
//! | `records` | pure: the response to a question |
//! | `rate_limit` | pure: which sources get a response over UDP |
//! | `pace` | the work that the thread does in a second |
//! | `server` | the sockets and the thread |

mod pace;
mod rate_limit;
mod records;
mod server;

pub use self::{records::Records, server::NameServer};
