//! Tests of `isthmus link` with the real link settings and a fake gateway, but without a mesh or packets.
//! `scenarios/tests/it/wan` tests the
//! emulated network itself, which needs root.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::net::{UnixListener, UnixStream},
};

use crate::support::TestMesh;
use isthmus_localmesh::{
    command_socket::MeshCommand,
    state::StateDir,
    wan::{
        links::{LinkEnd, Links},
        settings::LinkSettings,
    },
};
use serde_json::{Value, json};

const LIST: &[&str] = &["link", "list", "-o", "json"];

/// Responds to a request as `isthmus up` does.
fn respond(stream: &UnixStream, links: &Links) {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    // Commands connect without a request to see whether the mesh runs.
    if line.is_empty() {
        return;
    }
    let result = match serde_json::from_str(&line).unwrap() {
        MeshCommand::Links => Ok(serde_json::to_value(links.rows()).unwrap()),
        MeshCommand::Link { scope, change } => {
            links.change(&scope, &change).map(|changed| json!({ "changed": changed }))
        }
        MeshCommand::Heal { scope } => links.heal(&scope).map(|changed| json!({ "changed": changed })),
        other => Err(anyhow::anyhow!("unexpected request {other:?}")),
    };
    let response = result.map_or_else(|error| json!({ "error": error.to_string() }), |result| json!({ "ok": result }));
    writeln!(&*stream, "{response}").unwrap();
}

/// Serves the links of three clusters with a delay of 5 ms.
fn start_network(mesh: &TestMesh) {
    let end = |(name, number): (&str, u8)| LinkEnd { name: name.parse().unwrap(), number };
    let settings = |_: &LinkEnd, _: &LinkEnd| LinkSettings { delay_us: 5_000, ..LinkSettings::default() };
    let links = Links::new(7, [("east", 1), ("west", 2), ("north", 3)].map(end).to_vec(), settings);
    std::fs::create_dir(mesh.state()).unwrap();
    let listener = UnixListener::bind(StateDir::new(&mesh.state()).unwrap().socket()).unwrap();
    std::thread::spawn(move || listener.incoming().for_each(|stream| respond(&stream.unwrap(), &links)));
}

/// Returns the directions whose settings differ from the initial ones.
fn changed_links(mesh: &TestMesh) -> Vec<String> {
    let rows: Value = serde_json::from_str(&mesh.run_ok(LIST)).unwrap();
    let changed = rows.as_array().unwrap().iter().filter(|row| row["changed"] == true);
    changed.map(|row| format!("{}>{}", row["from"].as_str().unwrap(), row["to"].as_str().unwrap())).collect()
}

#[test]
fn links_are_changed_cut_and_healed() {
    let mesh = TestMesh::new(0);
    start_network(&mesh);
    let output = mesh.run_ok(&["link", "set", "east", "west", "--delay", "80ms", "--loss", "2", "--rate", "10mbit"]);
    assert_eq!(output, "changed 2 directions of the network between east and west\n");
    assert_eq!(changed_links(&mesh), ["east>west", "west>east"]);
    let output = mesh.run_ok(&["link", "cut", "north", "--one-way"]);
    assert_eq!(output, "cut 2 directions of the network from north to all others\n");
    assert_eq!(changed_links(&mesh), ["east>west", "west>east", "north>east", "north>west"]);
    let healed: Value = serde_json::from_str(&mesh.run_ok(&["link", "heal", "west", "-o", "json"])).unwrap();
    assert_eq!((&healed["done"], &healed["directions"]), (&json!("healed"), &json!(4)));
    assert_eq!(changed_links(&mesh), ["north>east"]);
    assert_eq!(mesh.run_ok(&["link", "heal"]), "healed 6 directions of the network between all clusters\n");
    assert!(changed_links(&mesh).is_empty());
}

#[test]
fn list_shows_link_settings_and_invalid_changes_are_rejected() {
    let mesh = TestMesh::new(0);
    start_network(&mesh);
    mesh.run_ok(&["link", "set", "east", "west", "--one-way", "--loss", "0.5", "--udp", "blocked"]);
    mesh.run_ok(&["link", "set", "east", "west", "--one-way", "--tcp", "blocked", "--icmp", "open"]);
    let list = mesh.run_ok(&["link", "list"]);
    let row = |from: &str, to: &str| {
        let words = |line: &str| line.split_whitespace().map(ToOwned::to_owned).collect::<Vec<_>>();
        let mut rows = list.lines().map(words).filter(|row| row.len() > 2 && row[0] == from && row[1] == to);
        rows.next().unwrap_or_else(|| panic!("no row from {from} to {to}:\n{list}")).join(" ")
    };
    assert!(row("east", "west").starts_with("east west 5 ms, 0.5 % lost, UDP blocked, TCP blocked 0"), "{list}");
    assert!(row("west", "east").starts_with("west east 5 ms 0"), "{list}");
    assert!(list.ends_with("to repeat the random losses and delays: isthmus up --emulate-wan --seed 7\n"), "{list}");
    let error = mesh.run_err(&["link", "cut", "east", "mars"]);
    assert!(error.contains("no cluster mars in this network; its clusters are east, west, north"), "{error}");
    let error = mesh.run_err(&["link", "set", "east", "east", "--loss", "1"]);
    assert!(error.contains("a link connects two clusters; name one other than east"), "{error}");
    assert_eq!(changed_links(&mesh), ["east>west"], "a rejected change has no effect");
}

/// Serves the admin port of a gateway of east. `answer` returns the status and the body for the query of a link test.
fn start_gateway(answer: fn(&str) -> (&'static str, String)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request = lines.next().unwrap();
            let (status, body) = match request.strip_prefix("POST /link-test?") {
                Some(rest) => answer(rest.split(' ').next().unwrap()),
                None => ("200 OK", json!({ "role": "gateway", "cluster": "east" }).to_string()),
            };
            write!(&stream, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
            // Closing with an unread request would reset the connection.
            lines.for_each(drop);
        }
    });
    address
}

/// Returns a measurement whose tunnel is named after the query.
fn measurement(query: &str) -> (&'static str, String) {
    let phase = query.split('&').find_map(|pair| pair.strip_prefix("phase=")).unwrap();
    let latency = json!({ "samples": 40, "min_us": 80_000, "p50_us": 83_000, "p99_us": 120_000, "max_us": 130_000 });
    let answer = json!({
        "cluster": "west", "phase": phase, "transport": "transit", "via": "north", "tunnel": query, "gateway": "gw-2",
        "seconds": 7.0, "bytes": 80_500_000, "bits_per_second": 92_000_000, "loss_ppm": 1500, "latency": latency,
    });
    ("200 OK", answer.to_string())
}

#[test]
fn a_link_is_measured_idle_and_in_both_directions() {
    let mesh = TestMesh::new(0);
    let gateway = start_gateway(measurement);
    let test = ["link", "test", "east", "west", "--admin", &gateway, "--seconds", "7", "--transport", "transit"];
    let table = mesh.run_ok(&test);
    let last = table.lines().last().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(last, "west → east 92.0 Mbit/s 83.0 ms 120.0 ms 130.0 ms 40 0.15 % transit through north gw-2");
    let result: Value = serde_json::from_str(&mesh.run_ok(&[&test[..], &["-o", "json"]].concat())).unwrap();
    let queries: Vec<_> = result["phases"].as_array().unwrap().iter().map(|phase| phase["tunnel"].clone()).collect();
    let expected = ["idle&seconds=2", "upload&seconds=7", "download&seconds=7"];
    assert_eq!(queries, expected.map(|phase| json!(format!("cluster=west&phase={phase}&transport=transit"))));
}

#[test]
fn a_link_test_that_fails_says_why_and_keeps_its_first_phases() {
    let mesh = TestMesh::new(0);
    let error = |from, gateway: &str| mesh.run_err(&["link", "test", from, "west", "--admin", gateway, "-o", "json"]);
    let without_route = start_gateway(|_| ("404 Not Found", String::new()));
    assert!(error("east", &without_route).contains("runs an earlier release"));
    assert!(error("north", &without_route).contains("a gateway of east, and not of a gateway of north"));
    assert!(error("west", &without_route).contains("a link has two ends"));
    let breaking = start_gateway(|query| match query.contains("idle") {
        true => measurement(query),
        false => ("503 Service Unavailable", "no tunnel to west is usable".into()),
    });
    assert!(error("east", &breaking).contains("cannot measure from east to west: no tunnel to west is usable"));
    let output = mesh.run(&["link", "test", "east", "west", "--admin", &breaking]);
    assert!(String::from_utf8_lossy(&output.stdout).lines().last().unwrap().starts_with("idle"));
}
