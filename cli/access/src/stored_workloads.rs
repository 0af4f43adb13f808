//! What the control plane knows of the workloads of `isthmus expose` and `forward`.

use std::collections::BTreeSet;

use isthmus_client::admin;
use isthmus_localmesh::plan::{Plan, control_admin_address, workload_spec::AddedWorkload};
use isthmus_mesh::name::{HostScope, ServiceName};
use serde_json::Value;

use crate::json::{list_at, text_at};

/// Returns whether a server passes its health check, or `None` if control does not know.
pub async fn is_healthy(plan: &Plan, workload: &AddedWorkload) -> Option<bool> {
    let spec = &workload.spec;
    let rows = query(plan, workload, &format!("/api/endpoints?service={}/{}", spec.namespace, spec.name)).await?;
    let is_own =
        |row: &&Value| text_at(row, "/cluster") == spec.cluster.as_str() && text_at(row, "/endpoint") == workload.name;
    list_at(&rows, "").iter().find(is_own).map(|row| text_at(row, "/state") == "ready")
}

/// Returns the destinations (`host:port`) of a workload's local ports that its cluster does not know.
pub async fn unknown_destinations(plan: &Plan, workload: &AddedWorkload) -> Vec<String> {
    let Some(forwards) = workload.spec.sidecar.get("forwards") else { return vec![] };
    let Some(services) = query(plan, workload, "/api/services").await else { return vec![] };
    let unknown = |forward: &Value| {
        let host = text_at(forward, "/host");
        let port = forward.get("port")?.to_string();
        // A name of one label finds a service of the workload's namespace, exported or not.
        let short = || Some((ServiceName::new(&workload.spec.namespace, host).ok()?, HostScope::Cluster));
        let (name, scope) = ServiceName::from_host(host).or_else(short)?;
        let is_port =
            |text: &Value| text_at(text, "").split(|c: char| !c.is_ascii_digit()).any(|number| number == port);
        let is_destination = |row: &Value| {
            text_at(row, "/service") == name.to_string()
                && (scope == HostScope::Cluster || row.get("clusterset") == Some(&Value::Bool(true)))
                && list_at(row, "/ports").iter().any(is_port)
        };
        (!list_at(&services, "").iter().any(is_destination)).then(|| format!("{host}:{port}"))
    };
    let distinct: BTreeSet<_> = list_at(forwards, "").iter().filter_map(unknown).collect();
    distinct.into_iter().collect()
}

/// Returns the configuration files of a workload's cluster that are not in force as they are written, each with the reason.
pub async fn rejected_files(plan: &Plan, workload: &AddedWorkload) -> Vec<(String, String)> {
    let Some(rows) = query(plan, workload, "/api/config").await else { return vec![] };
    let rejected = |row: &Value| {
        let is_set = |key| row.get(key) == Some(&Value::Bool(true));
        let error = list_at(row, "/errors").first().filter(|_| !is_set("in_force") || is_set("former"))?;
        Some((text_at(row, "/file").to_owned(), text_at(error, "/reason").to_owned()))
    };
    list_at(&rows, "").iter().filter_map(rejected).collect()
}

async fn query(plan: &Plan, workload: &AddedWorkload, path: &str) -> Option<Value> {
    let control = control_admin_address(plan.cluster(workload.spec.cluster.as_str())?);
    admin::get_json(control, path).await.ok().map(isthmus_output::table::unwrap_list)
}
