//! The part of control's HTTP API that the commands use too: the requests and responses of `/api/*`, and the rules of
//! the [`dashboard`]. With this crate, the commands need not depend on the control plane.

pub mod dashboard;
mod failover;
mod history;
#[doc(hidden)]
pub mod internal;
mod operations;
mod rollouts;
mod simulation;
mod switchover;
mod trust;

pub use self::{
    failover::{FailoverRow, OperationRow, RATE_WINDOW, TierClusterRow},
    history::{Event, OPERATION},
    operations::{CancelRequest, Cancelled, LOGIN_REQUIRED, StartRequest, Started},
    rollouts::{SkipRequest, Skipped},
    simulation::{RampingShare, Scenario, ServiceForecast},
    switchover::{ClaimRequest, EndRequest, SwitchoverRequest, SwitchoverRow, SwitchoverState, SwitchoverStep},
    trust::{Blocker, RootRow, RotateRequest, RotationStatus, TrustRow},
};
