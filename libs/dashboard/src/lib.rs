//! What the clusters tell each other about themselves, and all that follows from it: the diagnosis, the simulator and the
//! pages of the dashboard. The crate is pure: it does no I/O, and time is an argument. Control collects its inputs and
//! serves its answers.
//!
//! ```text
//! summary ────┐          ┌─► simulation ─┬─────────────────────────┐
//!             ├─► state ─┤               ▼                         ├─► pages ──► api
//! membership ─┘          └─────────► diagnosis ──► history ────────┘
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | [`summary`] | the protocol between clusters: what each tells the others, within fixed limits |
//! | `state` | what is known of each cluster, and the sums over all of them |
//! | `simulation` | the simulator: where requests would go without some clusters, and what they would meet there |
//! | `diagnosis` | what is wrong, and why |
//! | `history` | the [`series`] and the events of a week |
//! | `pages` | the answer for each page and command |
//! | [`api`] | the types of these answers, which are those of `/api/v1` |
//! | [`ingress`] | which clusters would take the visitors of a host. The simulator and control both ask that |
//! | [`Dashboard`] | holds the state, and updates the diagnosis and the history every second |
//!
//! `words` and `by_name` have the sentences and the maps that several of these share. The code for the browser is in the
//! crate's folder `ui`. `compat` has the forms that earlier releases offered, and that nothing here uses.

pub mod api;
mod by_name;
mod compat;
mod dashboard;
mod diagnosis;
mod error;
mod history;
pub mod ingress;
#[doc(hidden)]
pub mod internal;
mod pages;
mod simulation;
mod state;
pub mod summary;
mod words;

#[doc(hidden)]
#[allow(deprecated)]
pub use self::compat::diagnosis::UNKNOWN_ROOT;
pub use self::{
    dashboard::Dashboard,
    error::Error,
    history::{journal::Journal, series},
    pages::readiness::Snapshot,
    state::{Member, Membership, RunningOperation, budgets::Budgets},
    words::{clip, shares},
};

// The tests share their sample with the benchmark.
#[cfg(test)]
extern crate self as isthmus_dashboard;
#[cfg(test)]
mod tests;
