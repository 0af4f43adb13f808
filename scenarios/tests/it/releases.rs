//! Upgrades: this build opens what a released build stored, works beside it in one mesh, and keeps its commands and outputs.

mod each;
mod mixed;
mod released;
mod stored;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use crate::support::{binary, eventually, load::get, url};
use base64::{Engine, prelude::BASE64_STANDARD};
use each::test_each_release;
use released::Release;
use serde_json::Value;
use stored::StoredMesh;

const TIMEOUT: Duration = Duration::from_secs(90);
/// The meshes of different releases have the same addresses, and `cargo test` runs their tests in one process.
static MESH_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

fn read_json(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the root, trust domain and federation key of each cluster.
fn identities(state: &Path) -> Vec<(PathBuf, Value, Vec<u8>)> {
    let directories = ["us-east", "us-west", "eu-west"].map(|name| state.join("clusters").join(name));
    let identity = |directory: PathBuf| {
        let authority = read_json(&directory.join("control/ca/authority.json"));
        let key = std::fs::read(directory.join("federation.key")).expect("the cluster has a federation key");
        (directory, authority["body"].clone(), key)
    };
    directories.into_iter().map(identity).collect()
}

/// Returns true if the Raft log of us-east has a token for `cluster`. Log entries are JSON, with signed membership
/// changes in base64.
fn has_token(state: &Path, cluster: &str) -> bool {
    let log = std::fs::read(state.join("clusters/us-east/federation/log.redb")).expect("us-east has a log");
    let text = String::from_utf8_lossy(&log);
    let changes =
        text.split("\"deed\":\"").skip(1).filter_map(|rest| BASE64_STANDARD.decode(rest.split('"').next()?).ok());
    let token = format!("\"cluster\":\"{cluster}\",\"hash\"");
    changes.into_iter().any(|change| String::from_utf8_lossy(&change).contains(&token))
}

/// Returns time and subject of each event in a history.
fn events(rows: &Value) -> BTreeSet<(u64, String)> {
    let event =
        |row: &Value| (row["at_ms"].as_u64().unwrap_or_default(), row["of"].as_str().unwrap_or_default().to_owned());
    rows.as_array().expect("a history is a list").iter().map(event).collect()
}

/// Returns the number of the first cluster of a stored mesh.
fn first_number(state: &Path) -> u64 {
    read_json(&state.join("mesh.json"))["plan"]["clusters"][0]["number"].as_u64().expect("the cluster has a number")
}

/// One test covers all releases, because most of their lines are the same, and each line starts the program.
#[test]
fn the_commands_and_options_of_every_release_are_accepted() {
    let files: Vec<_> = released::recorded().iter().map(|name| Release::new(name).data.join("commands.txt")).collect();
    if let Err(error) = check("commands", &files.iter().map(AsRef::as_ref).collect::<Vec<_>>()) {
        panic!("{error}\nA renamed command or option keeps its old name as a hidden alias");
    }
}

test_each_release!(recorded, a_mesh_continues_from_the_state_of_a_released_build);

async fn a_mesh_continues_from_the_state_of_a_released_build(release: &Release) {
    let _alone = MESH_LOCK.lock().await;
    let state = release.state();
    let identities_before = identities(&state);
    let history_before = stored_history(&state);

    let mesh = StoredMesh::start(&binary(), &state, first_number(&state)).await;
    wait_for_policies(&mesh).await;
    assert_switchover_holds(&mesh, release).await;
    assert_history_has(&mesh, &history_before).await;
    outputs_are_unchanged(&mesh, release).await;
    mesh.stop().await;
    assert!(has_token(&state, "ap-south"), "the unused token of ap-south is gone from the log of us-east");
    assert!(identities(&state) == identities_before, "the root, key or trust domain of a cluster has changed");
}

test_each_release!(
    recorded,
    a_drain_that_a_released_build_started_stays_in_force,
    ignore = "needs the binaries of earlier releases: ISTHMUS_RELEASES"
);

async fn a_drain_that_a_released_build_started_stays_in_force(release: &Release) {
    let _alone = MESH_LOCK.lock().await;
    let state = release.state();
    let number = first_number(&state);
    drain_with_released_build(release, number).await;
    let history_before = stored_history(&state);

    let mesh = StoredMesh::start(&binary(), &state, number).await;
    wait_for_policies(&mesh).await;
    assert_switchover_holds(&mesh, release).await;
    wait_for_drain(&mesh).await;
    assert_history_has(&mesh, &history_before).await;
    mesh.stop().await;
}

/// Returns the events that the control plane of us-east has stored.
fn stored_history(state: &Path) -> BTreeSet<(u64, String)> {
    let stored = read_json(&state.join("clusters/us-east/control/failover.json"));
    let history = events(&stored["body"]["history"]);
    assert!(!history.is_empty(), "us-east has stored no history");
    history
}

async fn assert_history_has(mesh: &StoredMesh, expected: &BTreeSet<(u64, String)>) {
    let history = events(&mesh.json("failover history").await.expect("there is a history")["events"]);
    let lost: Vec<_> = expected.difference(&history).collect();
    assert!(lost.is_empty(), "the history of us-east has lost {lost:?}");
}

/// The drain in the stored state ends at a fixed date. So the released build starts another one, and stores it.
async fn drain_with_released_build(release: &Release, number: u64) {
    let mesh = StoredMesh::start(&release.binary(), &release.state(), number).await;
    mesh.json("cluster drain us-west --over 1s --for 5h --reason upgrade").await.expect("the release starts a drain");
    wait_for_drain(&mesh).await;
    let file = release.state().join("clusters/us-east/control/failover.json");
    eventually("the drain is stored", TIMEOUT, || async {
        anyhow::ensure!(std::fs::read_to_string(&file)?.contains("drain-us-west"));
        Ok(())
    })
    .await;
    mesh.stop().await;
}

/// Waits until the drain of [`drain_with_released_build`] is in force, with its duration and reason.
async fn wait_for_drain(mesh: &StoredMesh) {
    eventually("the drain is in force", TIMEOUT, || async {
        let list = mesh.json("failover verbs").await?;
        let drain = list["verbs"].as_array().into_iter().flatten().find(|row| row["name"] == "drain-us-west");
        let drain = drain.ok_or_else(|| anyhow::anyhow!("there is no such drain: {list}"))?;
        let minutes_left = drain["ends_in_seconds"].as_u64().unwrap_or_default() / 60;
        anyhow::ensure!((280..=300).contains(&minutes_left) && drain["reason"] == "upgrade", "{drain}");
        anyhow::ensure!(drain["leaves"] == 0.0, "{drain}");
        Ok(())
    })
    .await;
}

async fn wait_for_policies(mesh: &StoredMesh) {
    eventually("the stored policies are in force", TIMEOUT, || async {
        let status = mesh.json("failover status").await?;
        let rows = status["rows"].as_array().into_iter().flatten();
        let active: BTreeSet<_> =
            rows.flat_map(|row| row["policies"].as_array()).flatten().filter_map(Value::as_str).collect();
        for policy in ["bookinfo/reviews of us-east", "isthmus-system/all of us-east"] {
            anyhow::ensure!(active.contains(policy), "{policy} is not among {active:?}");
        }
        Ok(())
    })
    .await;
}

/// In the stored state, `ratings` has `singleActive` and was switched to eu-west. A build that lost the switchover would
/// return to us-east, the policy's `initialCluster`.
async fn assert_switchover_holds(mesh: &StoredMesh, release: &Release) {
    // Earlier releases have no `singleActive`.
    if !release.is_at_least("0.4.0") {
        return;
    }
    eventually("eu-west is the active cluster of ratings for all three clusters", TIMEOUT, || async {
        let status = mesh.json("failover status").await?;
        let rows = status["rows"].as_array().into_iter().flatten();
        let rows: Vec<_> = rows.filter(|row| row["service"] == "bookinfo/ratings").collect();
        let is_active = rows.iter().all(|row| row["in_use"] == "eu-west" && row["tier"] == "active");
        anyhow::ensure!(rows.len() == 3 && is_active, "{rows:?}");
        Ok(())
    })
    .await;
    let first = u8::try_from(first_number(&release.state())).expect("the number is a byte of an address");
    for number in first..first + 3 {
        let client_proxy = SocketAddr::from(([127, number, 11, 1], 15080));
        eventually("ratings is served", TIMEOUT, || async {
            let got = get(client_proxy, &url("ratings", "/ratings/0")).await?;
            anyhow::ensure!(got.status == 200, "{got:?}");
            // A single answer of the standby is a failure, so it gets no second attempt.
            assert_eq!(got.cluster, "eu-west", "a standby has served the client at {client_proxy}");
            Ok(())
        })
        .await;
    }
}

/// Compares the keys of `-o json` and the metrics with the list of the release, which was recorded during a drain.
async fn outputs_are_unchanged(mesh: &StoredMesh, release: &Release) {
    mesh.json("cluster drain eu-west --over 1s --for 1h").await.expect("the drain starts");
    let state = release.state();
    let list = release.data.join("outputs.txt");
    eventually("every key and metric of the release exists", TIMEOUT, || {
        std::future::ready(check("outputs", &[&state, &list]))
    })
    .await;
}

/// Runs the script `commands` or `outputs` on the binary of this build.
fn check(script: &str, arguments: &[&Path]) -> anyhow::Result<()> {
    let mut command = Command::new(Path::new(released::DIRECTORY).join(script));
    let output = command.arg("check").arg(binary()).args(arguments).output().expect("python3 is installed");
    let text = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    anyhow::ensure!(output.status.success(), "{script}: {text}");
    Ok(())
}
