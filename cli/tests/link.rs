//! Tests of `isthmus link` with the real link settings, but without a mesh or packets. `scenarios/tests/wan` tests the
//! emulated network itself, which needs root.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that fails says so by a panic"
)]

mod support;

use std::{
    io::{BufRead, BufReader, Write},
    os::unix::net::{UnixListener, UnixStream},
};

use isthmus_localmesh::{
    command_socket::MeshCommand,
    state::StateDir,
    wan::{
        links::{LinkEnd, Links},
        settings::LinkSettings,
    },
};
use serde_json::{Value, json};
use support::TestMesh;

const LIST: &[&str] = &["link", "list", "-o", "json"];

/// Responds to a request as `isthmus up` does.
fn respond(stream: &UnixStream, links: &Links) {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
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
