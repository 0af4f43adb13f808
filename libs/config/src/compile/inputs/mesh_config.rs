//! Finds the mesh configuration among the local objects.

use isthmus_mesh::telemetry::MeshConfig;

use super::local_objects::LocalObjects;
use crate::{
    compile::finding::{Finding, Kind},
    resource::Body,
};

/// Returns the first mesh configuration in the files.
pub(crate) fn mesh_config<'a>(objects: &'a LocalObjects, findings: &mut Vec<Finding>) -> Option<&'a MeshConfig> {
    let mut all = objects.shared().filter_map(|located| match &located.object.body {
        Body::MeshConfig(config) => Some((located, &**config)),
        _ => None,
    });
    let (first, config) = all.next()?;
    let reason = format!("{} has the mesh configuration already; merge the two", first.file);
    findings.extend(all.map(|(other, _)| other.finding(Kind::Conflicted, "spec.meshConfig", reason.clone())));
    Some(config)
}
