//! A release that goes through the clusters in waves.
//!
//! Flagger or Argo Rollouts deploys in each cluster, and asks the local control plane whether it may. Each cluster
//! publishes how far its last revisions have come, and decides by its own annotations. No cluster commands another.
//!
//! ```text
//! Canary, Rollout ─► history ─► status ═► other clusters ─┐
//! annotations ─────► plan ──────────────► gate ◄──────────┘
//!                                          └─► may start? must abort?
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | `plan` | the waves and the soak time, as annotations give them |
//! | `status` | what a cluster publishes, from `isthmus-types` |
//! | `history` | the state of each revision, from the status of a Canary or a Rollout |
//! | `gate` | whom a cluster waits for |
//! | `tracker` | all of the above for one service, with what must survive a restart |
//! | `report` | the rollout of a service in all clusters, for commands and the dashboard |

mod gate;
mod history;
mod plan;
#[cfg(test)]
mod properties;
mod report;
mod tracker;

use isthmus_types::rollout as status;

pub use self::{
    gate::{Peer, Verdict},
    history::{Observation, Phase},
    plan::{ANNOTATION_PREFIX, InvalidPlan, Plan, SOAK_ANNOTATION, WAVES_ANNOTATION, Waves},
    report::{ClusterReport, ServiceReport, WaitReport},
    status::{Cause, Obstacle, Revision, Skip, State, Status, Tool, VERSION_LABEL, Wait},
    tracker::{Decision, Inputs, Tracker},
};
