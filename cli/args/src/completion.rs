//! Names that a shell completes: clusters and services of the mesh on this machine. Errors only lead to fewer names,
//! because a message would appear in the middle of the command line.

use std::{collections::BTreeSet, ffi::OsStr, path::PathBuf, time::Duration};

use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use futures_util::future::join_all;
use isthmus_client::admin;
use isthmus_localmesh::plan::{Plan, control_admin_address};
use serde_json::Value;

use super::StateDirArg;

/// How long the control planes may take to respond while the user waits after pressing Tab.
const TIMEOUT: Duration = Duration::from_millis(400);

/// Completes the name of a cluster.
pub fn complete_cluster() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| candidates(typed, cluster_names().unwrap_or_default()))
}

/// Completes the name of a cluster, or `region:` and the name of a region.
pub fn complete_cluster_or_region() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let clusters = load_plan().into_iter().flat_map(|plan| plan.clusters);
        let names = clusters.flat_map(|cluster| [cluster.name.to_string(), format!("region:{}", cluster.region)]);
        candidates(typed, names.collect())
    })
}

/// Completes the name of a service.
pub fn complete_service() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| candidates(typed, service_names().unwrap_or_default()))
}

/// Completes a role, or the name of a workload.
pub fn complete_component() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let roles = ["all", "control", "federation", "gateway", "proxy", "node", "node-proxy"].map(String::from);
        candidates(typed, workload_names().chain(roles).collect())
    })
}

/// Completes the name of a workload, and its cluster after an `@`.
pub fn complete_workload() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| match typed.to_string_lossy().split_once('@') {
        Some((name, _)) => {
            let clusters = cluster_names().unwrap_or_default();
            candidates(typed, clusters.iter().map(|cluster| format!("{name}@{cluster}")).collect())
        }
        None => candidates(typed, workload_names().collect()),
    })
}

fn workload_names() -> impl Iterator<Item = String> {
    let clusters = load_plan().into_iter().flat_map(|plan| plan.clusters);
    clusters.flat_map(|cluster| cluster.workloads).map(|workload| workload.name)
}

/// Returns the names that begin with the typed text.
fn candidates(prefix: &OsStr, names: BTreeSet<String>) -> Vec<CompletionCandidate> {
    let prefix = prefix.to_string_lossy();
    names.into_iter().filter(|name| name.starts_with(&*prefix)).map(CompletionCandidate::new).collect()
}

fn cluster_names() -> Option<BTreeSet<String>> {
    Some(load_plan()?.clusters.iter().map(|cluster| cluster.name.to_string()).collect())
}

/// Reads the plan of the mesh from the state directory of the command line or the environment.
fn load_plan() -> Option<Plan> {
    let state_dir = state_dir_from_args(std::env::args());
    StateDirArg { state_dir }.resolve().ok()?.plan().ok()
}

fn state_dir_from_args(mut args: impl Iterator<Item = String>) -> Option<PathBuf> {
    let arg = args.find(|arg| arg.starts_with("--state-dir"))?;
    arg.strip_prefix("--state-dir=").map(PathBuf::from).or_else(|| args.next().map(PathBuf::from))
}

/// Returns the services that the control planes know, such as `reviews.bookinfo`. Those that do not respond in time are
/// left out.
fn service_names() -> Option<BTreeSet<String>> {
    let plan = load_plan()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let requests = plan.clusters.iter().map(|cluster| async {
        let request = admin::get_json(control_admin_address(cluster), "/api/services");
        tokio::time::timeout(TIMEOUT, request).await.ok()?.ok()
    });
    let responses = runtime.block_on(join_all(requests));
    Some(responses.iter().flatten().flat_map(names_from_rows).collect())
}

fn names_from_rows(rows: &Value) -> Vec<String> {
    let name = |row: &Value| {
        let (namespace, name) = row.get("service")?.as_str()?.split_once('/')?;
        Some(format!("{name}.{namespace}"))
    };
    rows.as_array().into_iter().flatten().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_the_typed_prefix_are_offered() {
        let names = || ["eu-west", "us-east", "us-west"].map(String::from).into();
        let offered = |typed: &str| {
            let candidates = candidates(OsStr::new(typed), names());
            candidates.iter().map(|candidate| candidate.get_value().to_string_lossy().into_owned()).collect::<Vec<_>>()
        };
        assert_eq!(offered("us"), ["us-east", "us-west"]);
        assert_eq!(offered("").len(), 3);
        assert!(offered("mars").is_empty());
    }

    #[test]
    fn services_are_offered_as_name_dot_namespace_and_state_dir_option_is_read() {
        let rows = serde_json::json!([{ "service": "bookinfo/reviews" }, { "service": 7 }, {}]);
        assert_eq!(names_from_rows(&rows), ["reviews.bookinfo"]);
        let dir = |args: &[&str]| state_dir_from_args(args.iter().map(ToString::to_string));
        assert_eq!(dir(&["isthmus", "--state-dir", "/a", "status"]), Some("/a".into()));
        assert_eq!(dir(&["isthmus", "--state-dir=/b"]), Some("/b".into()));
        assert_eq!(dir(&["isthmus", "status"]), None);
    }
}
