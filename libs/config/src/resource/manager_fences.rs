//! The annotation by which a FailoverPolicy says that the database's manager fences an old primary.

use isthmus_mesh::failover_policy::{FailoverPolicy, SwitchMode};

use super::Metadata;

pub(crate) const ANNOTATION: &str = "isthmus.dev/manager-fences";

pub(crate) fn is_set(metadata: &Metadata) -> bool {
    metadata.annotations.get(ANNOTATION).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns the error of the annotation as (field, reason).
pub(crate) fn validation_error(metadata: &Metadata, policy: &FailoverPolicy) -> Option<(String, String)> {
    let value = metadata.annotations.get(ANNOTATION)?;
    let follows_manager = policy.single_active.as_ref().is_some_and(|one| one.mode == SwitchMode::FollowReadiness);
    let reason = match is_set(metadata) {
        true if follows_manager => return None,
        true => "it has an effect only with spec.singleActive.mode: FollowReadiness; add that, or remove it",
        false if value.eq_ignore_ascii_case("false") => return None,
        false => "write \"true\" or \"false\"",
    };
    Some((format!("metadata.annotations[{ANNOTATION}]"), reason.into()))
}
