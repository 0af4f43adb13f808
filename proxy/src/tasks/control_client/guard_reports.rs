//! Tells control which guards this proxy cannot load or run.

use isthmus_wire::feed::GuardFailure;

use crate::worker::{Shared, guard_failures::Effect};

/// Returns the guards that have failed for a request since the last call, and those that would fail for the next request.
pub(super) fn collect(shared: &Shared) -> Vec<GuardFailure> {
    let failures = &shared.guard_failures;
    let effect = |has_last_version| if has_last_version { Effect::KeepsLastVersion } else { Effect::Denies };
    for (source, has_keys) in shared.jwt_keys.failing() {
        failures.record(format_args!("the JWT key set {source}"), effect(has_keys));
    }
    for broken in &shared.servers.table.load().broken_verifiers {
        let guard = format_args!("the check of client certificates at port {}", broken.port);
        failures.record(guard, effect(broken.has_last_version));
    }
    failures.take()
}
