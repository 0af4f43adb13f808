//! What only the control plane needs in order to deny for a file that it cannot use.

use super::istio::policy_target::{Selection, TargetRef};
pub use super::parse::{meant_namespaces, namespaces_of_text};

/// Returns the selection of all workloads, Gateways and waypoints of a namespace.
#[must_use]
pub fn whole_namespace() -> Selection {
    Selection { target_refs: vec![TargetRef::unreadable()], ..Selection::default() }
}
