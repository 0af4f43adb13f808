//! The types of control's HTTP API, `/api/*`: what operators' commands and the dashboard read and send.

mod rows;
mod status;

pub use isthmus_api::{
    Blocker, CancelRequest, Cancelled, Event, FailoverRow, LOGIN_REQUIRED, OPERATION, OperationRow, RampingShare,
    RootRow, RotateRequest, RotationStatus, Scenario, ServiceForecast, SkipRequest, Skipped, StartRequest, Started,
    TierClusterRow, TrustRow,
};

pub use self::{
    rows::{ClusterRow, ConfigRow, DnsRow, EndpointRow, LargeTable, PathRow, RequestOutcomes, Rows, ServiceRow},
    status::{CaStatus, PublisherStatus},
};
