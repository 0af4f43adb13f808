//! The configuration with which a Prometheus on this machine scrapes every process of the mesh.

use std::net::SocketAddr;

use isthmus_mesh::ports;
use serde_json::{Value, json};

use crate::plan::{
    Plan,
    process::{Process, Role},
};

/// The name of the configuration in the state directory.
pub const CONFIG_FILE: &str = "prometheus.yaml";
/// The name of the alert rules beside it.
pub const RULES_FILE: &str = "alerts.yaml";
/// The alert rules.
pub const RULES: &str = include_str!("../../../../deploy/prometheus/alerts.yaml");

/// Builds the configuration.
#[must_use]
pub fn build(plan: &Plan) -> Value {
    let target = |process: &Process| {
        let instance = format!("{}@{}", process.name, process.cluster);
        json!({ "targets": [SocketAddr::new(process.address, ports::METRICS)], "labels": { "instance": instance } })
    };
    let targets: Vec<_> = plan.processes().iter().filter(|process| process.role != Role::App).map(target).collect();
    json!({
        "global": { "scrape_interval": "5s", "evaluation_interval": "5s" },
        "rule_files": [RULES_FILE],
        "scrape_configs": [{ "job_name": "isthmus", "metrics_path": "/stats/prometheus", "static_configs": targets }],
    })
}
