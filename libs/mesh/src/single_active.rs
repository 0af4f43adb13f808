//! Lets one cluster at a time serve a service, without a quorum and without leases.
//!
//! ```text
//! A: Serving ──begin──► A: Closing ──all proxies of A confirm──► B: Holding ──release──► B: Serving
//!      ▲──────────────────abort─┴──────────────────────────────────────┘ ▲──force, at B
//! ```
//! Three rules keep two clusters from serving at once, unless a switchover is forced:
//!
//! 1. Only the active cluster writes the next record, and it names another cluster only once its proxies are closed.
//! 2. A cluster stores each record before it writes the next, so a restart forgets at most one step. If that step may be a
//!    handover, all other clusters of the service must answer a challenge first ([`Participant`]). Otherwise the cluster
//!    waits for them only briefly, in case it has missed a forced switchover, and goes on without the federation.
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
