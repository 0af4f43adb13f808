//! Emulates a bad network between clusters on one machine. Every cluster runs in its own network namespace. A router in
//! this process forwards IP packets between them and applies delay, loss, rate limits and other faults, separately for
//! each direction.
//!
//! netem is not used because not every kernel has it, it cannot cut a single direction between two of three peers, and
//! it cannot be tested in virtual time. Here a pure state machine ([`link::Link`]) decides about each packet, and a
//! thread forwards it ([`router`]).
//!
//! ```text
//!  root namespace                 isthmus-<run>-us-east             isthmus-<run>-us-west
//!  isth-1 ◄──── veth ────► host   lo 241.1.0.1/16                   lo 241.2.0.1/16   host ◄──► isth-2
//!                                 wan ◄── TUN ──► router ◄── TUN ──► wan
//! ```
//!
//! The root namespace reaches every process through the veth pair, without the router. So operators, tests and browsers
//! can observe the mesh while the network between its clusters is cut. Clusters reach each other only through the
//! router: a namespace has no other route to them.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`settings`] | settings of a link, and changes to them |
//! | `firewall` | keeps other users from the sidecars |
//! | [`link`] | pure: delivers or drops each packet |
//! | [`loss_model`] | pure: random loss, of single packets or in bursts |
//! | [`rate_limiter`] | pure: a rate with a queue |
//! | [`packet`] | pure: parses IPv4 headers and builds ICMP errors |
//! | [`counts`] | packet counters, by reason of loss |
//! | [`links`] | all links, shared by the router and by commands that change them |
//! | [`router`] | the thread that forwards packets |
//! | [`namespace`] | creates network namespaces and removes stale ones |
//! | [`regions`] | round trip times between regions |
//! | [`network`] | the whole network of a plan |

pub mod counts;
#[cfg(target_os = "linux")]
mod firewall;
pub mod link;
pub mod links;
pub mod loss_model;
#[cfg(target_os = "linux")]
pub mod namespace;
#[cfg(target_os = "linux")]
pub mod network;
pub mod packet;
pub mod rate_limiter;
pub mod regions;
#[cfg(target_os = "linux")]
pub mod router;
pub mod settings;
