//! `isthmus trust rotate` in a running mesh: no request fails, nobody is left behind, and interruptions lose nothing.

use std::{
    collections::BTreeSet,
    path::Path,
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::ensure;
use isthmus_client::admin;
use isthmus_localmesh::plan::bookinfo;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::Command,
};

use crate::{
    certificate_renewal::{LEAF_SECONDS, TIMEOUT, tcp},
    support::{
        RunningMesh, binary, eventually,
        load::{Load, Target, max_latency},
        url, with_only,
    },
};

/// Requests per second, unless `ISTHMUS_ROTATION_RATE` is set.
const DEFAULT_RATE: u32 = 25;
const ECHO: &str = "echo-v1-b.sidecar";

/// Starts us-east with the echo service, and us-west with its client. The start waits for reviews.
async fn start(first_number: u8, leaf_ttl_seconds: Option<u64>) -> RunningMesh {
    let mut plan = with_only(bookinfo::plan(2, first_number).unwrap(), &["echo", "reviews"]);
    plan.tuning.leaf_ttl_seconds = leaf_ttl_seconds;
    let mesh = RunningMesh::start_plan(plan).await;
    mesh.wait_for_response("us-west", &url("echo", "/")).await;
    mesh
}

fn trust_command(mesh: &RunningMesh, arguments: &str) -> Command {
    let mut command = Command::new(binary());
    command.arg("--state-dir").arg(mesh.dir.path()).arg("trust").args(arguments.split(' ')).kill_on_drop(true);
    command
}

/// Returns the output of `isthmus trust`, or its error.
async fn trust(mesh: &RunningMesh, arguments: &str) -> Result<String, String> {
    let Output { status, stdout, stderr } = trust_command(mesh, arguments).output().await.unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    println!("$ isthmus trust {arguments}\n{stderr}{stdout}");
    if status.success() { Ok(stdout) } else { Err(stderr) }
}

/// Runs a whole rotation, and returns the new root.
async fn rotate(mesh: &RunningMesh, arguments: &str) -> String {
    let status = trust(mesh, &format!("rotate {arguments} --timeout 90s -o json")).await.unwrap();
    serde_json::from_str::<Value>(&status).unwrap()["root"].as_str().unwrap().to_owned()
}

/// Waits until us-west knows this as the only root of us-east, and as the issuer of the certificates of its three sidecars,
/// its gateway and its federation member.
async fn wait_for_only_root(mesh: &RunningMesh, root: &str, source: &str) {
    eventually("the old root is gone", TIMEOUT, || async {
        let rows = admin::get_json(mesh.control("us-west"), "/api/trust").await?;
        let [only] = rows[0]["roots"].as_array().unwrap().as_slice() else { anyhow::bail!("{rows}") };
        ensure!(only["fingerprint"] == root && only["source"] == source && only["certificates"] == 5, "{only}");
        ensure!(only["accepted_by"] == serde_json::json!(["us-east", "us-west"]), "{only}");
        Ok(())
    })
    .await;
}

/// Writes a new intermediate CA. All have the same subject and root.
async fn write_intermediate(dir: &Path) {
    let script = "
        ca='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -addext keyUsage=keyCertSign'
        [ -f root-key.pem ] || $ca -subj /CN=root -keyout root-key.pem -out root-cert.pem
        $ca -subj /CN=us-east -CA root-cert.pem -CAkey root-key.pem -keyout ca-key.pem -out ca-cert.pem
        cat ca-cert.pem root-cert.pem > cert-chain.pem";
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Rotates the federation key of us-east, after which us-west knows no other key of it.
async fn rotate_federation_key(mesh: &RunningMesh) {
    let federation = async |arguments: &str| {
        let mut command = Command::new(binary());
        command.arg("--state-dir").arg(mesh.dir.path()).arg("federation").args(arguments.split(' '));
        let output = command.kill_on_drop(true).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let before = federation("status --at us-west -o json").await;
    let rotation = federation("rotate-key us-east --timeout 90s -o json").await;
    let after = federation("status --at us-west -o json").await;
    assert_ne!(before[0]["key"], rotation["key"]);
    assert_eq!(after[0]["key"], rotation["key"]);
    assert_eq!(after[0]["retiring_key"], Value::Null);
}

async fn rotate_everything(mesh: &RunningMesh, cacerts: &Path) {
    let (east, west, ()) = tokio::join!(rotate(mesh, "us-east"), rotate(mesh, "us-west"), rotate_federation_key(mesh));
    wait_for_only_root(mesh, &east, "own").await;
    let mut roots = BTreeSet::from([east, west]);
    for _ in 0..2 {
        write_intermediate(cacerts).await;
        let intermediate = rotate(mesh, "us-east").await;
        wait_for_only_root(mesh, &intermediate, "cacerts").await;
        assert!(roots.insert(intermediate));
    }
    std::fs::remove_dir_all(cacerts).unwrap();
    let own = rotate(mesh, "us-east --self-signed").await;
    wait_for_only_root(mesh, &own, "own").await;
    assert!(roots.insert(own));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_roots_intermediates_and_leaves_under_load_fails_no_request() {
    let rate = std::env::var("ISTHMUS_ROTATION_RATE").map_or(DEFAULT_RATE, |rate| rate.parse().unwrap());
    let mesh = start(127, Some(LEAF_SECONDS)).await;
    let cacerts = mesh.state.cacerts_dir(&mesh.cluster("us-east").name);
    mesh.wait_for_health("us-west", "us-east", "alive", TIMEOUT).await;
    let address = mesh.service_address("us-west", "echo").await;
    let mut stream = tcp(address).await;
    // A POST that may have arrived is not retried, so retries hide no closed connection.
    let load = Load::post(Target { proxy: mesh.client_proxy("us-west"), url: url("echo", "/"), rate }, "x");
    // The requests share connections, while each TCP connection has a handshake of its own.
    let mut handshakes = 0;
    let mut interval = tokio::time::interval(Duration::from_millis(50));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let connect_forever = async {
        loop {
            interval.tick().await;
            tcp(address).await;
            handshakes += 1;
        }
    };
    tokio::select! {
        () = rotate_everything(&mesh, &cacerts) => {}
        () = connect_forever => {}
    }
    stream.write_u8(7).await.unwrap();
    assert_eq!(stream.read_u8().await.expect("a connection outlives the roots that it started with"), 7);
    let (elapsed, samples) = (load.now(), load.finish().await);
    let failed: Vec<_> = samples.iter().filter(|sample| sample.is_failure()).collect();
    let (count, slowest) = (samples.len(), max_latency(&samples));
    println!("{count} requests and {handshakes} new connections in {elapsed:.1?}; the slowest took {slowest:.0?}");
    assert!(count > 100 && failed.is_empty(), "{} of {count} failed: {:?}", failed.len(), failed.first());
    mesh.supervisor.stop().await;
}

/// Waits until the rotation of us-east is at a step and waits for one cluster or process. Returns its root.
async fn wait_until_blocked(mesh: &RunningMesh, step: &str, (kind, name): (&str, &str)) -> String {
    let status = || admin::get_json(mesh.control("us-east"), "/api/trust/rotation");
    eventually(&format!("the rotation is {step} and waits for {name}"), TIMEOUT, || async {
        let status = status().await?;
        let waiting_for = &status["waiting_for"];
        ensure!(status["step"] == step && waiting_for[0][kind] == name && waiting_for[1].is_null(), "{status}");
        Ok(())
    })
    .await;
    status().await.unwrap()["root"].as_str().unwrap().to_owned()
}

async fn crash_control(mesh: &RunningMesh) {
    mesh.kill("us-east", &["control"]).await;
    mesh.start("us-east", &["control"]);
}

/// Certificates live for a day here, so only early renewals let the rotation end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_waits_for_those_that_need_the_old_root_and_survives_crashes() {
    let mesh = start(129, None).await;
    mesh.kill("us-west", &["control"]).await;
    let mut command = trust_command(&mesh, "rotate us-east").stdout(Stdio::null()).spawn().unwrap();
    let root = wait_until_blocked(&mesh, "announced", ("cluster", "us-west")).await;
    command.kill().await.unwrap();
    crash_control(&mesh).await;
    assert_eq!(wait_until_blocked(&mesh, "announced", ("cluster", "us-west")).await, root);
    let refusal = trust(&mesh, "rotate us-east --timeout 1s").await.unwrap_err();
    assert!(refusal.contains("still signs and is not retired") && refusal.contains("us-west "), "{refusal}");
    let table = trust(&mesh, "show").await.unwrap();
    assert!(table.contains(&format!("! {root} is not confirmed: us-west ")), "{table}");
    assert!(table.lines().any(|line| line.contains(&root) && line.contains("announced")), "{table}");

    // This sidecar has acknowledged the new root, but cannot renew its certificate.
    mesh.kill("us-east", &[ECHO]).await;
    mesh.start("us-west", &["control"]);
    wait_until_blocked(&mesh, "switched", ("process", "echo-v1-b")).await;
    crash_control(&mesh).await;
    wait_until_blocked(&mesh, "switched", ("process", "echo-v1-b")).await;
    let refusal = trust(&mesh, "rotate us-east --timeout 1s").await.unwrap_err();
    assert!(refusal.contains("is not retired") && refusal.contains("echo-v1-b@us-east is not connected"), "{refusal}");
    mesh.start("us-east", &[ECHO]);
    wait_for_only_root(&mesh, &root, "own").await;

    // The enrolment files still have the retired root only.
    mesh.kill("us-east", &[]).await;
    mesh.start("us-east", &[]);
    mesh.wait_for_response("us-west", &url("echo", "/")).await;
    wait_for_only_root(&mesh, &rotate(&mesh, "us-east").await, "own").await;
    mesh.supervisor.stop().await;
}
