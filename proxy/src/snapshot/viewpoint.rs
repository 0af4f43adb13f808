//! What decides how a workload sees the hosts of ServiceEntries.

use std::sync::Arc;

use isthmus_mesh::model::SidecarScope;

/// Workloads with equal viewpoints see the same hosts, with the same ports and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Viewpoint {
    pub(super) namespace: Arc<str>,
    /// What the workload's Sidecar object says.
    pub(super) scope: Arc<SidecarScope>,
    /// False if the pod has turned off the automatic addresses of ServiceEntries.
    pub(super) has_automatic_addresses: bool,
}
