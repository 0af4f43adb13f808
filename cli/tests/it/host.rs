//! Machines as clusters. Each has a state directory and loopback addresses of its own, and runs without systemd.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::process::CommandExt,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use serde_json::Value;

use crate::support::{self, TestMesh};

const NOBODY: u32 = 65534;

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn ok(machine: &TestMesh, line: &str) -> String {
    machine.run_ok(&words(line))
}

fn rows(machine: &TestMesh, line: &str) -> Vec<Value> {
    serde_json::from_str(&ok(machine, &format!("{line} -o json"))).unwrap()
}

fn assert_refused(machine: &TestMesh, line: &str, reason: &str) {
    let output = machine.run(&words(line));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(reason), "not {reason:?}: {error}");
}

fn eventually(what: &str, holds: impl Fn() -> bool) {
    support::eventually(what, || holds().then_some(()).ok_or_else(String::new));
}

fn start_mesh(number: u8) -> TestMesh {
    let hub = TestMesh::new(number);
    ok(&hub, &format!("host start --cluster hub --mesh corp.test --number {number} --advertise 127.{number}.9.1:4443"));
    hub
}

fn join(hub: &TestMesh, name: &str, number: u8, options: &str) -> TestMesh {
    let machine = TestMesh::new(number);
    let token = ok(hub, &format!("token create --cluster {name}"));
    ok(&machine, &format!("host start --number {number} --join {token} {options}"));
    machine
}

/// Starts a server that answers with the given status, and returns its port.
fn serve(status: Arc<AtomicU16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let status = Arc::clone(&status);
            std::thread::spawn(move || {
                let _ = BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let status = status.load(Ordering::Relaxed);
                let _ = write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 4\r\n\r\nshop");
            });
        }
    });
    port
}

fn reaches_shop(port: u16, user: u32) -> bool {
    let url = format!("http://127.0.0.1:{port}/");
    Command::new("curl").args(["-s", "-m5", "--noproxy", "*", &url]).uid(user).output().unwrap().stdout == b"shop"
}

#[test]
fn a_server_of_one_machine_is_called_from_another() {
    let hub = start_mesh(26);
    let office = join(&hub, "office", 27, "");
    let status = Arc::new(AtomicU16::new(200));
    let expose = format!("expose shop --port 80:{} --health-path /healthz --export", serve(Arc::clone(&status)));
    ok(&office, &expose);
    assert_eq!(rows(&office, &expose).len(), 1);
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let forward = format!("forward billing {port}:shop.default:80");
    ok(&hub, &forward);
    let user = rustix::process::geteuid().as_raw();
    eventually("the first call", || reaches_shop(port, user));
    assert_refused(&hub, &format!("forward other {port}:shop.default:80"), "choose another port");
    if user == 0 {
        assert!(!reaches_shop(port, NOBODY));
        ok(&hub, &format!("{forward} --allow-user {NOBODY}"));
        eventually("the call of an allowed user", || reaches_shop(port, NOBODY));
    }

    ok(&office, "host stop");
    assert_refused(&office, "status", "isthmus host start");
    ok(&office, "host start");
    eventually("a call after the restart", || reaches_shop(port, user));
    eventually("no findings", || office.run(&["check"]).status.success());

    status.store(503, Ordering::Relaxed);
    eventually("the failed health check", || rows(&office, "expose")[0]["healthy"] == false);
    assert_refused(&office, "check", "error");
    assert!(rows(&office, "expose shop --remove").is_empty());
}

#[test]
fn a_refused_token_leaves_nothing_and_an_accepted_one_may_be_repeated() {
    let hub = start_mesh(28);
    let token = ok(&hub, "token create --cluster office");
    let office = TestMesh::new(29);
    let start = format!("host start --number 29 --join {token}");
    ok(&office, &start);
    let pid = office.status()["pid"].clone();
    ok(&office, &start);
    assert_eq!(office.status()["pid"], pid);
    assert_refused(&office, "host start --cluster lab", "its name is office, not lab");

    let revoked = ok(&hub, "token create --cluster lab");
    ok(&hub, &format!("token revoke {revoked}"));
    let other = TestMesh::new(30);
    for (options, reason) in [
        (token.clone(), "was used already"),
        (revoked, "was revoked"),
        (format!("{token} --cluster lab"), "is for cluster office"),
        (token[..40].to_owned(), "truncated"),
    ] {
        assert_refused(&other, &format!("host start --number 30 --join {options}"), reason);
        assert!(!other.state().exists() && other.processes().is_empty(), "{reason}");
    }
    std::fs::create_dir_all(other.state().join("logs")).unwrap();
    std::fs::write(other.state().join("lock"), "of another program").unwrap();
    assert_refused(&other, &format!("host start --number 30 --join {token}"), "is not empty");
    assert!(other.state().join("logs").exists());

    ok(&hub, "host stop");
    assert_refused(&office, "host leave", "add --force");
    assert!(ok(&office, "host leave --force").contains("isthmus cluster eject office"));
    assert!(!office.state().exists());
}

#[test]
fn a_machine_votes_only_on_request_and_leaves_by_itself() {
    let hub = start_mesh(31);
    let _lab = join(&hub, "lab", 32, "--vote --advertise 127.32.3.1");
    let office = join(&hub, "office", 33, "");
    let has_roles = |roles: &[&str]| rows(&hub, "federation status").iter().map(|row| &row["role"]).eq(roles);
    eventually("office has the log", || rows(&hub, "federation status")[2]["lag"] == 0);
    assert_refused(&hub, "cluster vote office", "office declines a vote");
    assert!(has_roles(&["leader", "learner", "learner"]));
    ok(&office, "host start --vote");
    eventually("three voters", || has_roles(&["leader", "voter", "voter"]));

    assert!(ok(&office, "host leave").contains("office has left"));
    assert!(!office.state().exists());
    eventually("office is ejected", || has_roles(&["leader", "learner"]));
}

#[test]
fn a_start_names_a_damaged_or_lost_state_and_a_new_token_mends_it() {
    let hub = start_mesh(34);
    let office = join(&hub, "office", 35, "");
    let member = office.state().join("clusters/office/federation");
    ok(&office, "host stop");
    std::fs::write(member.join("log.redb"), "").unwrap();
    assert_refused(&office, "host start", "log.redb is damaged");
    let join_again = format!("host start --join {}", ok(&hub, "token create --cluster office"));
    assert_refused(&office, &join_again, "log.redb is damaged");

    ok(&office, "host stop");
    std::fs::remove_dir_all(member).unwrap();
    assert_refused(&office, "host start", "has lost its state");
    ok(&office, &join_again);
}
