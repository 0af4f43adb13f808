//! The finding of the quickstart: what it does to drills and drains, and how it ends.

use serde_json::{Value, json};

use super::{assert_contains, run_failing};
use crate::support::{self, TestMesh, eventually};

const POLICY: &str = include_str!("../../../../deploy/examples/readiness/read-only.yaml");
const QUICKSTART: &str = include_str!("../../../../docs/start/quickstart-local.md");
const OBJECT: &str = "bookinfo/read-only";

pub fn protect_ratings(mesh: &TestMesh, cluster: &str) {
    std::fs::write(support::config(&mesh.state(), cluster).join("read-only.yaml"), POLICY).unwrap();
}

/// Only us-east has the policy. `start` sends an operation to the dashboard's API.
pub fn a_missing_guard_stops_only_a_drill_until_it_is_repaired(mesh: &TestMesh, start: impl Fn(&Value) -> Value) {
    let printed = QUICKSTART.lines().find(|line| line.starts_with("! ") && line.contains(OBJECT)).unwrap();
    for cluster in ["us-east", "us-west", "eu-west"] {
        eventually("each cluster shows the finding as the quickstart prints it", || {
            let output = mesh.run_ok(&["failover", "simulate", "--at", cluster]);
            if output.contains(printed) { Ok(()) } else { Err(output) }
        });
    }
    let (_, error) = run_failing(mesh, &["failover", "simulate", "--fail-on-loss"]);
    assert_contains(&error, &["the mesh is not ready to lose", "us-east"]);

    let (output, error) = run_failing(mesh, &["failover", "drill", "region:us-east", "--for", "1s"]);
    assert_contains(&output, &["region:us-east stands for us-east", printed]);
    assert_contains(&error, &["was not started", "--force"]);
    let mut drill = json!({ "kind": "drill", "cluster": "us-east" });
    assert_contains(&start(&drill)["error"].to_string(), &["was not started", OBJECT]);
    drill["force"] = true.into();
    assert_eq!(start(&drill)["id"], "drill-us-east");
    assert_contains(&mesh.run_ok(&["cluster", "drain", "us-east"]), &["drain of us-east over 1m, started in"]);
    mesh.run_ok(&["cluster", "undrain", "us-east"]);

    protect_ratings(mesh, "eu-west");
    eventually("the finding has ended", || {
        let output = mesh.run_ok(&["failover", "simulate"]);
        if output.contains(OBJECT) { Err(output) } else { Ok(()) }
    });
}
