//! What only the control plane uses. It may change in any release.
//!
//! [`Configuration::answer`] reads nothing but the policy parts of the mesh and of the service's namespace, and the part of
//! the service.

use isthmus_mesh::name::ServiceName;
use serde::Serialize;

use super::configuration::Configuration;

/// Returns what answers know of the policies of a namespace, or of the mesh.
#[must_use]
pub fn policy_part(configuration: &Configuration, namespace: Option<&str>) -> impl Serialize + use<> {
    configuration.policy_part(namespace)
}

/// Returns what answers know of a service.
#[must_use]
pub fn service_part(configuration: &Configuration, service: &ServiceName) -> impl Serialize + use<> {
    configuration.service_part(service)
}

/// Returns true if two configurations were compiled from the same objects. An edit can change a part and no resource.
#[must_use]
pub fn has_same_objects(first: &Configuration, second: &Configuration) -> bool {
    first.files.changes_since(&second.files, std::sync::Arc::ptr_eq).next().is_none()
}
