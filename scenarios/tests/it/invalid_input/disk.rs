//! A full disk under the whole cluster whose member is the Raft leader. The member exits with the reason, and another
//! one becomes the leader. The other processes continue from memory and log what they cannot save. When space is free
//! again, all of them recover.

use std::time::Duration;

use isthmus_client::{admin, federation};

use crate::{
    invalid_input::{
        test_mesh::{TIMEOUT, TestMesh},
        tokens,
    },
    support::eventually,
};

const SERVICE: &str = "apiVersion: v1\nkind: Service\nmetadata:\n  name: NAME\n  namespace: bookinfo\nspec:\n  selector:\n    app: ratings\n  ports:\n    - name: http\n      port: 9080\n";

/// Adds a service to the configuration of a cluster and waits until its sidecars know it.
async fn add_service(test: &TestMesh, cluster: &str, name: &str) {
    let file = test.mesh.state.config_dir(&test.mesh.cluster(cluster).name).join(format!("{name}.yaml"));
    std::fs::write(file, SERVICE.replace("NAME", name)).expect("the test's own disk is not full");
    let url = format!("http://{name}.bookinfo.svc.cluster.local:9080/ratings/0");
    test.mesh.wait_for_response(cluster, &url).await;
}

async fn wait_for_log_line(test: &TestMesh, cluster: &str, process: &str, parts: &[&str]) {
    eventually(&format!("{process} of {cluster} logs the problem"), TIMEOUT, || async {
        let log = test.log(cluster, process);
        let line = log.lines().find(|line| parts.iter().all(|part| line.contains(part)));
        anyhow::ensure!(line.is_some(), "{parts:?} are in no line of {log}");
        println!("{process}: {}", line.unwrap_or_default());
        Ok(())
    })
    .await;
}

/// A new workload still gets an identity from the CA of this cluster.
async fn assert_ca_issues_certificates(test: &TestMesh, cluster: &str) {
    let plan = test.mesh.cluster(cluster);
    let mesh = &test.mesh.plan.mesh;
    let request = isthmus_ca::enrol::EnrolmentRequest {
        trust_domain: plan.name.trust_domain(mesh),
        namespace: "bookinfo",
        service_account: "new-workload",
        workload: "new-workload",
        ttl: Duration::from_secs(600),
        control: &format!("{}:15012", plan.addresses().control()),
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let enrolment = dir.path().join("enrolment.json");
    let token = isthmus_ca::enrol::mint(&test.process_dir(cluster, "control").join("ca"), &request).expect("a token");
    token.write(&enrolment).expect("the test's own disk is not full");
    let common = isthmus_runtime::config::Common {
        mesh: mesh.clone(),
        cluster: plan.name.clone(),
        locality: Default::default(),
        name: "new-workload".into(),
        address: plan.addresses().workload(99),
        state_dir: dir.path().join("state"),
        enrolment: Some(enrolment.into()),
        admin: None,
        log: None,
    };
    let drain = isthmus_runtime::drain::Drain::new();
    let result = tokio::time::timeout(TIMEOUT, isthmus_runtime::enrolment::enrol(&common, &drain)).await;
    assert_eq!(
        result.expect("the CA responds").expect("the CA issues a certificate").spiffe().service_account(),
        "new-workload"
    );
    drain.trigger().close("the test ends");
}

/// Control and a sidecar that start on the full disk read their saved state and serve requests.
async fn assert_restarted_processes_serve(test: &TestMesh, cluster: &str) {
    test.mesh.kill(cluster, &["control", "curl.sidecar"]).await;
    test.mesh.start(cluster, &["control", "curl.sidecar"]);
    eventually("control responds and lists the clusters", TIMEOUT, || async {
        let last_exit = test.process(cluster, "control").last_exit.unwrap_or_default();
        let all = admin::get_json(test.mesh.control(cluster), "/api/clusters").await;
        let all = all.map_err(|error| error.context(format!("control exited: {last_exit}")))?;
        anyhow::ensure!(all.as_array().is_some_and(|all| all.len() >= 2), "{all}");
        Ok(())
    })
    .await;
    test.wait_for_service(cluster, "details").await;
}

/// No message is repeated endlessly: the logs may be on the full disk too.
fn assert_few_repeated_errors(test: &TestMesh, cluster: &str) {
    for process in ["control", "gateway", "curl.sidecar", "federation"] {
        let log = test.log(cluster, process);
        let mut counts = std::collections::BTreeMap::<&str, usize>::new();
        for line in
            log.lines().filter(|line| line.contains("cannot be written") || line.contains("could not be stored"))
        {
            *counts.entry(line.split_once(" ERROR ").map_or(line, |(_, message)| message)).or_default() += 1;
        }
        // Once per process lifetime (there were two), and once more after a recovery.
        assert!(counts.values().all(|count| *count <= 3), "{process} of {cluster} repeats log lines: {counts:#?}");
    }
}

/// A role whose standard error is on a full disk exits with an error instead of a panic.
fn assert_no_panic_with_full_log_disk() {
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux has /dev/full");
    let mut role = std::process::Command::new(crate::support::binary());
    let status = role.args(["control", "--config", "/nowhere.yaml"]).stderr(full).status().expect("the binary runs");
    assert_eq!(status.code(), Some(1));
}

pub async fn a_full_disk_loses_no_committed_write_and_no_request(test: &TestMesh) {
    assert_no_panic_with_full_log_disk();
    let member = |cluster: &str| test.mesh.member(cluster);
    let leader = test.leader().await;
    let other = if leader == "us-west" { "us-east" } else { "us-west" };
    // The new service needs endpoints in that cluster.
    let full = if leader == "us-west" { "us-east".to_owned() } else { leader.clone() };
    println!("{leader} is the leader; the disk of {full} is full from now on");
    let hour = Duration::from_secs(3600);
    let before = tokens::create_token(member(other), "ap-east", hour).await;
    test.set_disk_writable(&full, false);

    add_service(test, &full, "late-1").await;
    wait_for_log_line(test, &full, "control", &["cannot be written to disk"]).await;
    wait_for_log_line(test, &full, "gateway", &["in force but could not be stored", "cannot write"]).await;
    wait_for_log_line(test, &full, "curl.sidecar", &["in force but could not be stored", "cannot write"]).await;
    wait_for_log_line(test, &full, "curl.sidecar", &["access log cannot be written"]).await;
    assert_ca_issues_certificates(test, &full).await;
    assert_restarted_processes_serve(test, &full).await;
    // Members with free disk space accept writes.
    let during = tokens::create_token(member(other), "ap-west", hour).await;
    eventually("the member on the full disk exits with the reason", TIMEOUT, || async {
        let last_exit = test.process(&full, "federation").last_exit.unwrap_or_default();
        anyhow::ensure!(last_exit.contains("full") || last_exit.contains("File too large"), "{last_exit}");
        assert!(!last_exit.contains("damaged"), "a full disk is no damage: {last_exit}");
        Ok(())
    })
    .await;
    println!("federation: {}", test.process(&full, "federation").last_exit.unwrap_or_default());

    assert_few_repeated_errors(test, &full);
    test.set_disk_writable(&full, true);
    for file in ["control/sources.json", "gateway/feed/feed.json", "curl.sidecar/feed/feed.json"] {
        let path = test.process_dir(&full, "x").with_file_name(file);
        eventually(&format!("{file} is written"), TIMEOUT, || async {
            let text = std::fs::read_to_string(&path)?;
            anyhow::ensure!(text.contains("late-1"), "the file is out of date");
            Ok(())
        })
        .await;
    }
    add_service(test, &full, "late-2").await;
    wait_for_log_line(test, &full, "curl.sidecar", &["the access log can be written again", "lost="]).await;
    eventually("the member has caught up", TIMEOUT, || async {
        let (local, remote) = (federation::status(member(&full)).await?, federation::status(member(other)).await?);
        anyhow::ensure!(local["applied"].as_u64() >= remote["applied"].as_u64(), "{local}");
        anyhow::ensure!(local["leader"] == remote["leader"] && local["quorum"] == true, "{local}");
        Ok(())
    })
    .await;
    for token in [before, during] {
        assert!(tokens::is_known(&token).await, "a committed token is lost");
    }
    admin::get_json(test.mesh.control(&full), "/api/clusters").await.expect("control responds");
}
