//! Finds the FailoverPolicies that control has rejected, whose author may believe that their constraints are in force.

use serde::Serialize;
use serde_json::Value;

use super::control_planes::ControlPlanes;
use crate::dashboard::headline::printable;

/// A rejected file or object with a FailoverPolicy.
#[derive(Debug, Serialize)]
pub(super) struct RejectedPolicy {
    cluster: String,
    file: String,
    reason: String,
}

/// Asks the control planes. The caller reports those that do not answer.
pub(super) async fn find(controls: &ControlPlanes) -> Vec<RejectedPolicy> {
    let Ok(answers) = controls.query::<Vec<Value>>("/api/config").await else { return vec![] };
    let all = answers.by_cluster.iter();
    all.flat_map(|(cluster, rows)| rows.iter().filter_map(|row| RejectedPolicy::of_row(cluster, row))).collect()
}

impl RejectedPolicy {
    fn of_row(cluster: &str, row: &Value) -> Option<Self> {
        let text = |pointer| row.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        let is_rejected = row.get("rejects_failover_policy")?.as_bool()?;
        is_rejected.then(|| Self { cluster: cluster.into(), file: text("/file"), reason: text("/errors/0/reason") })
    }

    pub(super) fn warning(&self) -> String {
        let Self { cluster, file, reason } = self;
        let line = format!("! a FailoverPolicy does not apply as written, because {cluster} rejects {file}: {reason}");
        format!("{}\n", printable(&line))
    }
}
