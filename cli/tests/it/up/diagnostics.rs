//! `isthmus log-level` and `isthmus bug-report`, on a mesh of one cluster.

use std::{collections::BTreeMap, fs, io::Write, os::unix::fs::PermissionsExt};

use serde_json::Value;

use crate::support::{TestMesh, config, eventually};

pub fn log_levels_change_and_return(mesh: &TestMesh) {
    let level = |component: &str| {
        let rows: Value = serde_json::from_str(&mesh.run_ok(&["log-level", component, "-o", "json"])).unwrap();
        rows[0]["level"].as_str().unwrap().to_owned()
    };
    let configured = level("reviews");
    mesh.run_ok(&["log-level", "reviews@us-east", "--level", "error", "--for", "1s"]);
    mesh.run_ok(&["log-level", "reviews", "--level", "warning"]);
    mesh.run_ok(&["log-level", "ratings", "--level", "error", "--for", "1s"]);
    eventually(
        "a temporary level ends",
        || if level("ratings") == configured { Ok(()) } else { Err(level("ratings")) },
    );
    assert_eq!(level("reviews"), "warn", "a later change outlasts a temporary one");
    mesh.run_ok(&["log-level", "--reset"]);
    assert_eq!(level("reviews"), configured);
    assert!(mesh.run_err(&["log-level", "reviews@mars"]).contains("no component matches \"reviews@mars\""));
}

pub fn a_report_has_the_state_and_no_secret(mesh: &TestMesh) {
    let join_token = mesh.run_ok(&["token", "create", "--cluster", "ap-east"]);
    let enrolment = fs::read(mesh.state().join("clusters/us-east/enrol/gateway.json")).unwrap();
    let enrolment: Value = serde_json::from_slice(&enrolment).unwrap();
    let secrets = [join_token.trim(), enrolment["token"].as_str().unwrap(), "hunter2", "PRIVATE KEY"];
    let mut log = fs::File::options().append(true).open(mesh.state().join("logs/us-east/gateway.log")).unwrap();
    log.write_all(format!("now INFO leaked {} {}\n", secrets[0], secrets[1]).as_bytes()).unwrap();
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {word: hunter2}}";
    fs::write(config(&mesh.state(), "us-east").join("db.yaml"), secret).unwrap();
    let files = report(mesh, "running.tar.gz");
    fs::remove_file(config(&mesh.state(), "us-east").join("db.yaml")).unwrap();
    for (name, part) in [
        ("us-east/control/control/api_services.json", "bookinfo/reviews"),
        ("us-east/federation/federation/status.json", "\"quorum\": true"),
        ("us-east/gateway/gateway/process.log", "leaked REDACTED REDACTED"),
        ("us-east/proxy/curl/metrics.txt", "isthmus_build_info"),
        ("us-east/resources/db.yaml.json", "\"db\""),
    ] {
        assert!(files[name].contains(part), "{part} is not in {name}:\n{}", files[name]);
    }
    for (name, text) in &files {
        assert!(!secrets.iter().any(|secret| text.contains(secret)), "{name} has a secret");
    }
}

pub fn a_report_of_a_stopped_mesh_has_its_logs(mesh: &TestMesh) {
    let files = report(mesh, "stopped.tar.gz");
    assert!(files["us-east/control/control/process.log"].contains("control runs"));
    assert!(files["summary.json"].contains("us-east/control/control/admin-port: "));
}

/// Returns the files of a new report, by their path below its directory.
fn report(mesh: &TestMesh, name: &str) -> BTreeMap<String, String> {
    let path = mesh.state().with_file_name(name);
    let command = ["bug-report", "--file", path.to_str().unwrap()];
    assert!(mesh.run(&command).status.success());
    assert!(!mesh.run(&command).status.success(), "an existing file is replaced");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(fs::File::open(&path).unwrap()));
    let files = archive.entries().unwrap().map(Result::unwrap).map(|entry| {
        let name = entry.path().unwrap().to_str().unwrap().split_once('/').unwrap().1.to_owned();
        (name, std::io::read_to_string(entry).unwrap())
    });
    files.collect()
}
