//! Decides which failures and slow responses of sessions count against an endpoint or a cluster. An ejection and a failover
//! move all sessions, so a single client must cause neither.

mod client;
mod cluster;
mod endpoint;
mod latency;
mod recent;

pub(crate) use self::{cluster::ClusterSessions, endpoint::EndpointSessions};
