//! Lets one cluster at a time serve a service, without a quorum and without leases.
//!
//! ```text
//! A: Serving ──begin──► A: Closing ──all proxies of A confirm──► B: Holding ──release──► B: Serving
//!      ▲──────────────────abort─┴──────────────────────────────────────┘ ▲──force, at B
//! ```
//! The [`Arbiter`] of each cluster decides which record to follow, and whether the cluster may act on it:
//!
//! 1. A policy only proposes the first active cluster. That cluster writes the first record once the other members consent.
//!    From then on the record counts, with or without a policy, until an operator ends the mode.
//! 2. A cluster cannot tell a restart from a restore. So after each start it is in [`Doubt`], until the other clusters of
//!    the service consent, a proxy that is still open proves that it never stopped serving, or an operator forces it.
//! 3. A record replaces only a record of which its author knew. Rivals stay as they are, until a cluster that serves, or
//!    an operator, writes a record that includes both.
//!
//! The handover itself keeps two more rules:
//!
//! 4. Only the active cluster writes the next record, after it has stored the last. It names another cluster only once its
//!    proxies are closed ([`Participant`]).
//! 5. A proxy opens only for a ticket that it has drawn in the current round ([`Gate`]). So neither its disk nor a
//!    replica of control that lags can open it.
//!
//! One command at a time runs a switchover ([`Ownership`]). `scenarios/model` explores these rules with a model checker.

mod arbiter;
mod facts;
mod gate;
mod ownership;
mod participant;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub use self::{
    arbiter::{Arbiter, Doubt, Memory, Objection},
    facts::{Facts, Member},
    gate::{Access, Gate, GateReport},
    ownership::{Claim, Occupied, Ownership},
    participant::{Command, Participant, Refusal, Surroundings},
};
