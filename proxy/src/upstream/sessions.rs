//! Decides which failures of sessions count against an endpoint or a cluster. An ejection and a failover move all sessions,
//! so the failures of a single client must cause neither.

mod cluster;
mod endpoint;
mod recent;

pub(crate) use self::{cluster::ClusterSessions, endpoint::EndpointSessions};
