//! `isthmus switchover`, with a server behind each sidecar of reviews that greets with the name of its cluster.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
};

use serde_json::Value;

use crate::support::{self, TIMEOUT, TestMesh, eventually};

const FIRST_NUMBER: u8 = 176;
const OBJECTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: db, namespace: bookinfo}
spec: {selector: {app: reviews}, ports: [{name: tcp, port: 7432}]}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: db, namespace: bookinfo}
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {name: db, namespace: bookinfo}
spec: {services: {names: [db]}, singleActive: {initialCluster: us-east}}
";

#[test]
fn a_switchover_is_held_taken_back_resumed_and_forced() {
    let mesh = TestMesh::new(174);
    mesh.run_ok(&["up", "--clusters", "2", "--no-ingress", "--detach"]);
    let switchover = |options: &[&str]| mesh.run_ok(&[&["switchover", "db.bookinfo"], options].concat());
    start_servers(&mesh);
    eventually("us-east serves", || expect_greeting(&connect(), "us-east"));
    let mut old = connect();
    expect_greeting(&old, "us-east").unwrap();

    let failed = mesh.run(&["switchover", "db.bookinfo", "--to", "us-west", "--promote", "false"]);
    assert!(String::from_utf8_lossy(&failed.stderr).contains("--promote has failed"), "{failed:?}");
    assert_ended(&mut old);
    let mut held = connect();
    eventually("the status names the unfinished switchover", || {
        let status = mesh.run_ok(&["status"]);
        if status.contains("switchover db.bookinfo --abort") { Ok(()) } else { Err(status) }
    });
    switchover(&["--abort"]);
    expect_greeting(&held, "us-east").unwrap();

    // A pool reconnects as soon as its connection ends, which is before its proxy knows of the switchover.
    let holding = mesh.start(&["switchover", "db.bookinfo", "--to", "us-west", "--hold"]);
    assert_ended(&mut held);
    let mut held = connect();
    assert!(holding.wait().0);
    switchover(&["--to", "us-west"]);
    expect_greeting(&held, "us-west").unwrap();

    mesh.run_ok(&["cluster", "kill", "us-east", "--only", "federation"]);
    assert!(switchover(&["--to", "us-east", "--force"]).contains("us-east is active"));
    // Only the command can have told us-west.
    assert_ended(&mut held);
    expect_greeting(&connect(), "us-east").unwrap();
}

#[test]
fn the_mode_outlives_its_policy_until_a_command_ends_it() {
    let mesh = TestMesh::new(FIRST_NUMBER);
    mesh.run_ok(&["up", "--clusters", "2", "--no-ingress", "--detach"]);
    let connect = || connect_in(FIRST_NUMBER + 1);
    start_servers(&mesh);
    eventually("us-east serves", || expect_greeting(&connect(), "us-east"));
    let end = ["switchover", "db.bookinfo", "--end"];
    assert!(String::from_utf8_lossy(&mesh.run(&end).stderr).contains("still applies"));

    let (without_policy, _) = OBJECTS.rsplit_once("---").unwrap();
    for cluster in ["us-east", "us-west"] {
        std::fs::write(support::config(&mesh.state(), cluster).join("db.yaml"), without_policy).unwrap();
    }
    eventually("no policy is left", || {
        let shown = mesh.run_ok(&["switchover", "db.bookinfo"]);
        if shown.contains("--end") { Ok(()) } else { Err(shown) }
    });
    expect_greeting(&connect(), "us-east").unwrap();
    eventually("the mode ends", || {
        let ended = mesh.run(&end);
        if ended.status.success() { Ok(()) } else { Err(format!("{ended:?}")) }
    });
    eventually("us-west serves its own clients", || expect_greeting(&connect(), "us-west"));
}

fn start_servers(mesh: &TestMesh) {
    let state: Value = serde_json::from_slice(&std::fs::read(mesh.state().join("mesh.json")).unwrap()).unwrap();
    for cluster in state["plan"]["clusters"].as_array().unwrap() {
        let name = cluster["name"].as_str().unwrap();
        for workload in cluster["workloads"].as_array().unwrap().iter().filter(|one| one["labels"]["app"] == "reviews")
        {
            let address = format!("127.{}.{}.1:7432", cluster["number"], 10 + workload["index"].as_u64().unwrap());
            let listener = TcpListener::bind(address).unwrap();
            let greeting = format!("hello from {name}\n");
            std::thread::spawn(move || {
                let mut open = vec![];
                for mut client in listener.incoming().map_while(Result::ok) {
                    let _ = client.write_all(greeting.as_bytes());
                    open.push(client);
                }
            });
        }
        std::fs::write(support::config(&mesh.state(), name).join("db.yaml"), OBJECTS).unwrap();
    }
}

/// Opens a connection of a client in us-west.
fn connect() -> TcpStream {
    connect_in(175)
}

/// Opens a connection of a client in the cluster with this number.
fn connect_in(number: u8) -> TcpStream {
    let mut proxy = TcpStream::connect(format!("127.{number}.11.1:15080")).unwrap();
    proxy.set_read_timeout(Some(TIMEOUT)).unwrap();
    let host = "db.bookinfo.svc.clusterset.local:7432";
    write!(proxy, "CONNECT {host} HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
    proxy
}

fn expect_greeting(stream: &TcpStream, cluster: &str) -> Result<(), String> {
    let is_refusal = |line: &str| line.starts_with("HTTP/") && !line.contains(" 200 ");
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let line = lines.find(|line| line.starts_with("hello") || is_refusal(line)).unwrap_or_default();
    if line == format!("hello from {cluster}") { Ok(()) } else { Err(line) }
}

fn assert_ended(stream: &mut TcpStream) {
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{read:?}");
}
