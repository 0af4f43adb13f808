//! Lets one cluster at a time serve a service, without a quorum and without clocks.
//!
//! ```text
//! A: Serving ──begin──► A: Closing ──all proxies of A confirm──► B: Holding ──release──► B: Serving
//!      ▲──────────────────abort─┴──────────────────────────────────────┘ ▲──force, at B
//! ```
//! Three rules keep two clusters from serving at once, unless a switchover is forced:
//!
//! 1. Only the active cluster writes the next record, and it names another cluster only once its proxies are closed.
//! 2. A control plane does not trust its files, which may be from before a handover. It writes no record until all other
//!    clusters of the service have answered its challenge ([`Participant`]). A proxy that is still open proves that there
//!    was no handover, so an active cluster goes on serving without the federation.
//! 3. A proxy opens only for a ticket that it has drawn in the current round ([`Gate`]). So neither its disk nor a
//!    replica of control that lags can open it.

mod gate;
mod participant;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub use self::{
    gate::{Access, Gate, GateReport},
    participant::{Command, Participant, Refusal, Surroundings},
};
