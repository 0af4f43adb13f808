//! Pure: finds clocks that differ from the API server's. With a wrong clock, valid certificates are rejected as expired
//! or not yet valid.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::DateTime;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::Value;

use super::{
    finding::Finding,
    objects::{name_of, read},
};

/// A smaller difference in seconds is harmless. The `Date` header has whole seconds only.
const TOLERANCE: i64 = 5;
/// From this difference in seconds, Istio and releases before 0.4.0 refuse new certificates: their validity starts a
/// minute before they are issued.
const MAX_AHEAD: i64 = 60;
/// After this time in seconds without a renewed Lease, Kubernetes considers a node lost. The kubelet renews it every 10
/// s.
const NODE_LEASE_TIMEOUT: i64 = 40;

/// The clocks of a cluster, in Unix seconds.
#[derive(Debug, Default)]
pub struct Clocks {
    /// The clock of the API server. `None` if its response had no `Date`.
    pub api_server: Option<i64>,
    /// The clock of this machine at the same time.
    pub local: i64,
    /// The Leases of the nodes. Their renewal times show the clocks of the kubelets.
    pub node_leases: Vec<Value>,
}

/// Converts a time to Unix seconds.
pub fn unix_seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}

/// Returns the time of this machine in Unix seconds.
pub fn now() -> i64 {
    unix_seconds(SystemTime::now())
}

/// Parses the value of a `Date` header to Unix seconds.
pub fn parse_date_header(date: &str) -> Option<i64> {
    DateTime::parse_from_rfc2822(date).ok().map(|date| date.timestamp())
}

/// Reports the clocks that differ.
pub fn findings(clocks: &Clocks) -> Vec<Finding> {
    let Some(server) = clocks.api_server else {
        return vec![Finding::note("Clocks", "the API server sends no time, so clocks cannot be compared")];
    };
    let of_nodes: Vec<_> = clocks.node_leases.iter().filter_map(|lease| node_finding(lease, server)).collect();
    let ahead = clocks.local - server;
    let of_this_machine = match ahead.abs() {
        0..=TOLERANCE => None,
        _ => Some(
            Finding::warning("Clock of this machine", describe_offset(ahead))
                .remedy("synchronize this machine's clock with NTP"),
        ),
    };
    if of_nodes.is_empty() && of_this_machine.is_none() {
        let nodes = clocks.node_leases.len();
        return vec![Finding::ok("Clocks", format!("this machine, the API server and all nodes ({nodes}) agree"))];
    }
    of_this_machine.into_iter().chain(of_nodes).collect()
}

fn describe_offset(ahead: i64) -> String {
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    format!("{} s {direction} the API server", ahead.abs())
}

/// Checks the clock of a node, by the time at which it last renewed its Lease.
fn node_finding(lease: &Value, server: i64) -> Option<Finding> {
    const REMEDY: &str = "synchronize the node's clock with NTP";
    let renewed = read::<Lease>(lease).spec?.renew_time?.0.as_second();
    let subject = format!("Clock of node {}", name_of(lease));
    let ahead = renewed - server;
    match ahead {
        MAX_AHEAD.. => Some(Finding::error(subject, describe_offset(ahead)).remedy(REMEDY)),
        TOLERANCE.. => Some(Finding::warning(subject, describe_offset(ahead)).remedy(REMEDY)),
        _ if ahead < -NODE_LEASE_TIMEOUT => {
            let message = format!("its kubelet last renewed the node's Lease {} s ago", -ahead);
            Some(Finding::error(subject, message).remedy(
                "the node is down or its clock is slow: see `kubectl get nodes`, and synchronize the clock with NTP",
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    fn findings_for(local_offset: i64, renewed: &str) -> Vec<(Severity, String)> {
        let api_server = parse_date_header("Fri, 27 Nov 2026 11:00:00 GMT");
        let node_leases = vec![json!({ "metadata": { "name": "n1" }, "spec": { "renewTime": renewed } })];
        let clocks = Clocks { local: api_server.unwrap() + local_offset, api_server, node_leases };
        findings(&clocks).into_iter().map(|finding| (finding.severity, finding.message)).collect()
    }

    #[test]
    fn wrong_clocks_are_reported_with_their_offset() {
        assert_eq!(findings_for(1, "2026-11-27T10:59:52.123456Z")[0].0, Severity::Ok);
        assert_eq!(
            findings_for(-90, "2026-11-27T10:59:52Z"),
            [(Severity::Warning, "90 s behind the API server".into())]
        );
        assert_eq!(
            findings_for(0, "2026-11-27T11:00:10Z"),
            [(Severity::Warning, "10 s ahead of the API server".into())]
        );
        assert_eq!(findings_for(0, "2026-11-27T11:02:00Z")[0].0, Severity::Error);
        assert_eq!(
            findings_for(0, "2026-11-27T10:58:00Z"),
            [(Severity::Error, "its kubelet last renewed the node's Lease 120 s ago".into())]
        );
        assert_eq!(findings(&Clocks::default())[0].severity, Severity::Note);
    }
}
