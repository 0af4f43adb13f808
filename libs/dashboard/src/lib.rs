//! What the dashboard shows: the summary of each cluster, and the answers for the whole mesh that follow from them. The
//! crate is pure: no I/O, and time is an argument. Control collects its inputs and serves its answers.
//!
//! ```text
//! summaries ──┐          ┌─► rates ───────► series
//!             ├─► state ─┤     ▼                      all of them ──► views ──► api
//! membership ─┘          └─► assessment ──► diagnosis ──► events ──► journal
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | [`api`] | the types of `/api/v1` |
//! | [`summary`] | what a cluster tells the others, within fixed limits |
//! | `state`, `rates` | what is known of each cluster; the sum of their requests |
//! | `declines` | the services whose pods decline requests, over the last windows |
//! | `assessment` | what is wrong, from what all observers see |
//! | [`ingress`] | which clusters would take the visitors of a host |
//! | `zones` | which clusters serve each public name |
//! | `simulation` | where requests would go without some clusters, and what they would meet there |
//! | `diagnosis` | why it is wrong |
//! | [`series`] | the format of past values |
//! | `budgets` | the burn rates of objectives |
//! | `events`, `journal` | what counts as an event; the events of a week |
//! | `views`, `words` | the answers; lists and numbers in their sentences |
//! | [`Dashboard`] | holds all of this |

pub mod api;
mod assessment;
mod budgets;
mod by_name;
mod dashboard;
mod decline_finding;
mod declines;
mod diagnosis;
mod error;
mod events;
pub mod ingress;
#[doc(hidden)]
pub mod internal;
mod journal;
mod rates;
pub mod series;
mod simulation;
mod state;
pub mod summary;
mod views;
mod words;
mod zones;

pub use self::{
    budgets::Budgets,
    dashboard::Dashboard,
    diagnosis::UNKNOWN_ROOT,
    error::Error,
    journal::Journal,
    state::{Member, Membership, RunningOperation},
    views::readiness::Snapshot,
    words::{clip, shares},
};

// The tests share their sample with the benchmark.
#[cfg(test)]
extern crate self as isthmus_dashboard;
#[cfg(test)]
mod tests;
