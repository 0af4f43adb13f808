//! `isthmus failover drill`: how a drill ends, and what it reports.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use rustix::process::Signal;

use super::{
    assert_cancelled, assert_contains, check_cluster_in_use, dashboard, json, last_event, start_mesh,
    wait_for_no_operations,
};
use crate::support::{self, TestMesh, eventually};

#[test]
fn a_drill_ends_after_its_time_or_on_request() {
    let (mesh, _) = start_mesh(227);
    while_calling(&mesh, "details", || drill_ends_on_request_and_leaves_no_operation(&mesh));
    // `isthmus up` has called it too.
    eventually("details has no traffic any more", || {
        if is_called(&mesh, "details") { Err("it has".into()) } else { Ok(()) }
    });
    eventually("us-west uses its local reviews again", || check_cluster_in_use(&mesh, "us-west", "us-west", 3));
    drill_passes_only_with_traffic(&mesh);
}

#[test]
fn a_drill_that_does_harm_is_aborted() {
    let (mesh, _) = start_mesh(230);
    drill_is_aborted_when_an_objective_is_missed(&mesh);
    let output = aborted_drill(&mesh, "3h", || send("/status/404", 404, 5));
    assert_contains(&output, &["of requests are denied or rejected"]);
    drill_is_aborted_when_requests_fail(&mesh);
}

fn is_called(mesh: &TestMesh, service: &str) -> bool {
    let status = json(mesh, &["failover", "status", &format!("{service}.bookinfo")]);
    let mut places = status["rows"].as_array().unwrap().iter().flat_map(|row| row["places"].as_array().unwrap());
    places.any(|place| place["requests_per_second"].as_f64() > Some(0.0))
}

/// Runs `action` while a client in us-west of the mesh 227 keeps calling a service.
fn while_calling<T>(mesh: &TestMesh, service: &str, action: impl FnOnce() -> T) -> T {
    std::thread::scope(|scope| {
        // It is dropped also if the action panics.
        let (_running, stop) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stop.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                get("127.228.11.1:15080", service, &format!("/{service}/0"));
            }
        });
        eventually("control counts the requests", || is_called(mesh, service).then_some(()).ok_or("none".into()));
        action()
    })
}

fn drill_passes_only_with_traffic(mesh: &TestMesh) {
    assert_contains(&mesh.run_err(&["failover", "drill", "eu-west", "--for", "1s"]), &["the drill has proved nothing"]);
    let drill = ["failover", "drill", "us-west", "--for", "10s", "--reason", "practice"];
    let report = while_calling(mesh, "reviews", || json(mesh, &drill));
    assert_eq!((&report["end"]["how"], &report["cluster"]), (&"over".into(), &"us-west".into()), "{report}");
    let us_west = report["importers"].as_array().unwrap().iter().find(|row| row["importer"] == "us-west").unwrap();
    assert!(us_west["move_took_seconds"].is_number(), "{report}");
    let proof =
        |name| &us_west["services"].as_array().unwrap().iter().find(|row| row["service"] == name).unwrap()["proof"];
    assert_eq!([proof("bookinfo/reviews"), proof("bookinfo/details")], ["served", "noTraffic"], "{report}");
}

/// Only us-west has `details`, which is being called.
fn drill_ends_on_request_and_leaves_no_operation(mesh: &TestMesh) {
    let mut drill = mesh.start(&["failover", "drill", "us-west", "--for", "1h"]);
    drill.wait_for_line("services moved");
    drill.signal(Signal::INT);
    let (has_succeeded, output) = drill.wait();
    assert!(!has_succeeded, "{output}");
    assert_contains(
        &output,
        &["drill of us-west, started in us-east by ", "press Ctrl-C", "stopped by Ctrl-C", "SLOWEST P90"],
    );
    assert_contains(&output, &["did not move", "could not leave us-west: bookinfo/details", "no traffic to prove"]);
    wait_for_no_operations(mesh);
    let mut drill = mesh.start(&["failover", "drill", "us-west", "--for", "1h"]);
    drill.wait_for_line("services moved");
    let output = mesh.run_ok(&["cluster", "undrain", "us-west", "--reason", "enough"]);
    assert_cancelled(&output, "drill of us-west", "us-east");
    assert_contains(&drill.wait().1, &["cancelled by another command"]);
    wait_for_no_operations(mesh);
}

/// Returns the response to a request through this proxy.
fn get(proxy: &str, service: &str, path: &str) -> String {
    let mut proxy = TcpStream::connect(proxy).unwrap();
    let host = format!("{service}.bookinfo.svc.clusterset.local:9080");
    write!(proxy, "GET http://{host}{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    proxy.read_to_string(&mut response).unwrap();
    response
}

/// Sends requests from a client in us-west of the mesh 230 to the service echo, which responds with this status.
fn send(path: &str, status: u16, count: usize) {
    for _ in 0..count {
        let response = get("127.231.11.1:15080", "echo", path);
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    }
}

fn drill_is_aborted_when_an_objective_is_missed(mesh: &TestMesh) {
    let file = support::config(&mesh.state(), "us-east").join("echo.yaml");
    let objective = "metadata:\n  annotations: {isthmus.dev/slo-latency: 99% within 1s}\n";
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replacen("metadata:\n", objective, 1)).unwrap();
    dashboard::wait_for_objective_of_echo("http://127.231.1.1:15070/");
    // One request at a time uses the connection that is open. Several would each open one, and on a busy machine those
    // miss the gateways' time for an answer. The drill counts such attempts as errors, and would stop for them.
    let slow_request = || send("/delay/1050", 200, 1);
    assert_contains(&aborted_drill(mesh, "2h", slow_request), &["bookinfo/echo: the burn rate of the SLO"]);
}

fn drill_is_aborted_when_requests_fail(mesh: &TestMesh) {
    let output = aborted_drill(mesh, "1h", || send("/status/500", 500, 5));
    let before = output.split_once("of requests fail, ").and_then(|(_, rest)| rest.split_once(" % before the drill"));
    let (percent, _) = before.unwrap_or_else(|| panic!("the drill was stopped for another reason:\n{output}"));
    // All earlier requests have succeeded, but on a busy machine some needed a second attempt, and the first one counts.
    assert!(percent.parse::<f64>().unwrap() < 20.0, "{output}");
}

/// Repeats `harm` until us-west stops a drill. Returns the output of the command.
fn aborted_drill(mesh: &TestMesh, duration: &str, harm: fn()) -> String {
    send("/status/200", 200, 40);
    let last_stop = || last_event(mesh, "us-west", "stopped", "drill of eu-west").ok();
    let earlier_stop = last_stop();
    let drill = mesh.start(&["failover", "drill", "eu-west", "--for", duration]);
    // Only requests after the start of the drill in us-west count.
    eventually("the drill has started in us-west", || {
        last_event(mesh, "us-west", &format!("started for {duration}"), "drill of eu-west").map(drop)
    });
    eventually("us-west has stopped the drill", || {
        harm();
        if last_stop() == earlier_stop { Err("it goes on".into()) } else { Ok(()) }
    });
    let (has_succeeded, output) = drill.wait();
    assert!(!has_succeeded, "{output}");
    assert_contains(&output, &["STOPPED because of us-west: ", "the drill of eu-west was stopped"]);
    wait_for_no_operations(mesh);
    output
}
