//! Pure: the ingress and the egress gateway, which are installed on request.

use anyhow::Result;
use serde_json::json;

use super::{Manifest, Setting, entry_at, find_mut, merge, roles, set_at};

/// Changes one of both. As in the chart, a setting has no effect while it is not enabled.
pub(super) fn set(objects: &mut Vec<Manifest>, role: &str, field: &str, setting: &Setting) -> Result<()> {
    let Ok(Manifest { document: service, .. }) = find_mut(objects, "Service", &format!("istio-{role}gateway")) else {
        return Ok(());
    };
    match field.split_once('.').unwrap_or((field, "")) {
        ("enabled", _) => Ok(()),
        ("replicas", _) => roles::set_replicas(objects, role, &setting.value),
        ("service", field @ "annotations") => {
            merge(entry_at(service, &["metadata", field])?, setting.to_json()?);
            Ok(())
        }
        ("service", field @ "ports") => set_at(service, &["spec", field], setting.to_json()?),
        ("service", field @ "loadBalancerSourceRanges") => set_at(service, &["spec", field], json!(setting.items())),
        ("service", field) => set_at(service, &["spec", field], json!(setting.value)),
        _ => roles::set(objects, role, field, setting),
    }
}
