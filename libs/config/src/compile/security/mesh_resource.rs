//! Joins the policies of the root namespaces with those that other namespaces have for the shared ingress.

use isthmus_mesh::model::security::{Security, Settings, Targeted, authorization::AuthorizationPolicy};

use super::targets::{Resolved, shared_ingress};
use crate::compile::finding::{Finding, Kind};

/// Bytes of the policies that all other namespaces have for the shared ingress. That is what two full scopes leave of a
/// message of the feed.
const MAX_SHARED_BYTES: usize = 3 << 20;

/// What one scope adds to the resource of the mesh.
pub(super) struct Part<'a> {
    pub(super) is_root: bool,
    pub(super) content: &'a Security,
    /// The size of `content` in JSON.
    pub(super) bytes: usize,
    pub(super) policies: &'a [Resolved],
}

/// Returns the resource of the mesh, and a finding if the policies for the shared ingress do not fit into it.
pub(super) fn join<'a>(settings: &Settings, parts: impl Iterator<Item = Part<'a>>) -> (Security, Option<Finding>) {
    let settings = Some(settings.clone()).filter(|settings| *settings != Settings::default());
    let mut mesh = Security { settings, ..Security::default() };
    let mut shared_bytes = 0;
    for part in parts.filter(|part| *part.content != Security::default()) {
        if !part.is_root {
            shared_bytes += part.bytes;
        }
        if shared_bytes > MAX_SHARED_BYTES {
            let finding = deny_at_ingress(&mut mesh, part.policies);
            return (mesh, finding);
        }
        mesh.peers.extend_from_slice(&part.content.peers);
        mesh.authorization.extend_from_slice(&part.content.authorization);
        mesh.jwt.extend_from_slice(&part.content.jwt);
    }
    (mesh, None)
}

/// Adds a denial in the name of the newest of the policies for the shared ingress.
fn deny_at_ingress(mesh: &mut Security, policies: &[Resolved]) -> Option<Finding> {
    let ingress = shared_ingress();
    let located = &policies.iter().rfind(|policy| policy.targets.contains(&ingress))?.located;
    let denial = AuthorizationPolicy::deny_all(located.namespace(), &located.object.metadata.name);
    mesh.authorization.push(Targeted { targets: vec![ingress], policy: denial });
    let reason = format!(
        "the ingress denies all requests, because the policies for Gateways exceed {} MiB in all namespaces together",
        MAX_SHARED_BYTES >> 20
    );
    Some(located.finding(Kind::DeniesAll, "spec", reason))
}
