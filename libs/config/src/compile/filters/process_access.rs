//! Limits what an EnvoyFilter outside the root namespaces may do with the process of a proxy.

use isthmus_mesh::{
    model::filter::{Action, Filter},
    telemetry::provider::{STDERR, STDOUT},
};

use crate::compile::{
    finding::{Finding, Kind},
    inputs::located::Located,
    shared_sources::SharedSources,
};

/// Refuses a log in a file, with the field and the reason. Its format could append any text to any file of the proxy.
pub(super) fn check_log_files(filters: &[Filter]) -> Result<(), (String, String)> {
    for filter in filters {
        if let Action::AccessLog { log, .. } = &filter.action
            && ![STDOUT, STDERR].contains(&log.file.path.as_str())
        {
            let reason = format!(
                "only an object in a root namespace may log to the file {}; write {STDOUT}, or use a Telemetry with a \
                 provider of the mesh configuration",
                log.file.path
            );
            return Err(("spec.configPatches".into(), reason));
        }
    }
    Ok(())
}

/// Reports logs and protocol options that select a pod in ambient mode. `filters` are those of the object.
pub(super) fn report_ambient_pods(
    located: &Located,
    filters: &[Filter],
    sources: &SharedSources<'_>,
) -> Option<Finding> {
    let filter = filters.iter().find(|filter| filter.action.needs_own_process())?;
    let pod = sources.workloads_with(located.namespace(), &filter.labels).find(|pod| pod.is_ambient())?;
    let reason = format!(
        "its access logs and options of HTTP do not apply to pods in ambient mode, such as {}, because other namespaces \
         share their proxy; give them sidecars, or move the object to a root namespace",
        pod.id
    );
    Some(located.finding(Kind::Unsupported, "spec", reason))
}
