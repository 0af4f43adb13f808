//! The vocabulary of failover readiness: the calls that a cluster remembers, and what it finds when it rehearses them.
//!
//! `isthmus_config::readiness` makes the findings, and the simulation decides which of them a scenario would meet. A
//! finding never moves traffic.

mod call;
mod finding;

pub use self::{
    call::{Call, Caller},
    finding::{Condition, Finding, Kind, Severity},
};
