//! The first minutes of a new user, with real processes: requests cross clusters in every protocol, names resolve, load
//! is balanced, edited files take effect, invalid ones are rejected, telemetry covers every request, and malformed
//! input is harmless.
//!
//! All tests share one mesh. Each topic has a module.

mod configuration;
mod dashboard_data;
mod ejection;
mod load_balancing;
mod malformed_input;
mod protocols;
mod telemetry;

use std::{process::Command, time::Duration};

use crate::support::{RunningMesh, binary, eventually};
use isthmus_client::admin;

const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_features_that_new_users_try_first_work() {
    let mesh = RunningMesh::start_demo(60).await;
    mesh.wait_for_services(&[("details", "/details/0"), ("reviews", "/reviews/0"), ("ratings", "/ratings/0")]).await;
    names_resolve(&mesh).await;
    trace_prints_every_hop(&mesh).await;
    load_balancing::requests_are_distributed_evenly_over_remote_endpoints(&mesh).await;
    protocols::every_protocol_works_across_clusters(&mesh).await;
    protocols::undeclared_protocols_are_detected(&mesh).await;
    configuration::edited_files_take_effect_and_invalid_ones_are_rejected(&mesh).await;
    configuration::rules_work_across_clusters(&mesh).await;
    telemetry::both_sides_report_every_request(&mesh).await;
    invalid_tokens_are_rejected_with_the_reason(&mesh).await;
    malformed_input::malformed_input_is_harmless(&mesh).await;
    dashboard_data::another_cluster_shows_calls_faults_refusals_and_tokens(&mesh).await;
    ejection::an_ejected_cluster_gets_no_traffic(&mesh).await;
    mesh.supervisor.stop().await;
}

async fn names_resolve(mesh: &RunningMesh) {
    let server = format!("@{}", mesh.cluster("us-east").addresses().control());
    let dig = |args: &[&str]| {
        let output = Command::new("dig").args([&server, "-p", "15053", "+time=20", "+tries=1"]).args(args).output();
        String::from_utf8_lossy(&output.expect("dig is installed").stdout).into_owned()
    };
    let service = "details.bookinfo.svc.clusterset.local";
    assert!(dig(&["+short", service]).starts_with("127.60."), "{}", dig(&[service]));
    assert!(dig(&["+short", "+tcp", service]).starts_with("127.60."));
    assert!(dig(&["productpage.bookinfo.svc.clusterset.local"]).contains("NXDOMAIN"), "not exported");
    assert!(dig(&["+short", "productpage.bookinfo.svc.cluster.local"]).starts_with("127.60."));
    let aaaa = dig(&["AAAA", service]);
    assert!(aaaa.contains("NOERROR") && aaaa.contains("SOA"), "{aaaa}");
    assert!(aaaa.contains("EDNS: version: 0"), "the response has no OPT record: {aaaa}");
    let srv = dig(&["+short", "SRV", "echo.bookinfo.svc.clusterset.local"]);
    assert!(["9080", "9090", "9000"].iter().all(|port| srv.contains(port)), "{srv}");
    let grpc_srv = dig(&["+short", "SRV", "_grpc._tcp.echo.bookinfo.svc.clusterset.local"]);
    assert_eq!(grpc_srv.trim(), "0 100 9090 echo.bookinfo.svc.clusterset.local.");
}

async fn trace_prints_every_hop(mesh: &RunningMesh) {
    let trace = || {
        let output = Command::new(binary())
            .args(["trace", "curl@us-east", "details.bookinfo/details/0", "--state-dir"])
            .arg(mesh.dir.path())
            .output()
            .expect("the binary runs");
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned())
    };
    // Right after the start, the sidecar may not know the health of the clusters yet.
    let last_output = std::cell::RefCell::default();
    eventually("the sidecar knows the health of us-west", TIMEOUT, || async {
        let [stdout, stderr] = trace();
        last_output.replace([stdout.clone(), stderr.clone()]);
        anyhow::ensure!(stdout.contains("cluster us-west 100 % (3 of 3 usable, alive)"), "{stdout}{stderr}");
        Ok(())
    })
    .await;
    let [stdout, stderr] = last_output.into_inner();
    let hop = |name: &str| {
        let line = stdout.lines().find(|line| line.starts_with(name));
        line.unwrap_or_else(|| panic!("no {name} in:\n{stdout}{stderr}"))
    };
    assert!(hop("sidecar").contains("spiffe://us-east.mesh.local/ns/bookinfo/sa/bookinfo-curl"), "{stdout}");
    assert!(hop("dns").contains("details.bookinfo.svc.clusterset.local"), "{stdout}");
    assert!(hop("tiers").contains("cluster us-west 100 % (3 of 3 usable, alive)"), "{stdout}");
    assert!(hop("gateway").contains("gateway-us-east → gateway-us-west"), "{stdout}");
    assert!(hop("gateway").contains("spiffe://us-west.mesh.local/ns/isthmus-system/sa/gateway"), "{stdout}");
    assert!(hop("endpoint").contains("spiffe://us-west.mesh.local/ns/bookinfo/sa/bookinfo-details"), "{stdout}");
    assert!(hop("answer").contains("200 OK"), "{stdout}");
    for step in ["dns", "tiers", "gateway", "endpoint", "answer"] {
        let has_time = [" µs ", " ms ", " s "].iter().any(|unit| hop(step).contains(unit));
        assert!(has_time, "{step} has no time:\n{stdout}");
    }
}

async fn invalid_tokens_are_rejected_with_the_reason(mesh: &RunningMesh) {
    use serde_json::json;
    let member = mesh.member("us-east");
    let error_of =
        |result: anyhow::Result<serde_json::Value>| format!("{:#}", result.expect_err("the request is refused"));
    let limit = TIMEOUT;
    let response =
        admin::post_json(member, "/tokens", &json!({ "cluster": "ap-south", "ttl_seconds": 60 }), limit).await;
    let token = response.expect("a token")["token"].as_str().expect("a string").to_owned();
    let join = |token: String| async move {
        admin::post_json(mesh.member("us-west"), "/join", &json!({ "token": token }), limit).await
    };
    assert!(error_of(join("hello".into()).await).contains("not a join token"));
    assert!(error_of(join(token.chars().take(60).collect()).await).contains("truncated or changed"));
    assert!(error_of(join(token).await).contains("already belongs to mesh"));
    let invalid_name =
        admin::post_json(member, "/tokens", &json!({ "cluster": "Not A Name", "ttl_seconds": 60 }), limit).await;
    assert!(error_of(invalid_name).contains("not a cluster name"));
}
