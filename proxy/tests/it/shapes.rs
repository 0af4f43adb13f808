//! Every request and response looks the same at both ends, with and without the mesh.
//!
//! The tables have one row for each way in which clients and applications talk HTTP. Each row is played three times: by
//! the client to the application, through the sidecars of one cluster, and through the gateways of two. What both ends
//! saw is compared line by line; `compare` lists what may differ.
//!
//! `ISTHMUS_SHAPES=WORDS` plays only the rows whose names contain these words.

mod application;
mod client;
mod compare;
mod http2;
mod mesh;
mod shape;
mod tables;

use std::{collections::VecDeque, net::SocketAddr, sync::Arc};

use isthmus_mesh::statement::Protocol;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::{
    application::{Application, Seen},
    client::{Connection, Transcript},
    compare::{difference, ignored_headers, show_application, show_client},
    http2::Answer,
    mesh::Lane,
    shape::{Shape, Talk},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http1_messages_pass_unchanged() {
    play_all(170, Protocol::Http, tables::http1()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http1_messages_pass_unchanged_on_undeclared_ports() {
    play_all(174, Protocol::Detect, tables::http1()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http2_messages_pass_unchanged() {
    play_all(172, Protocol::Http2, tables::http2()).await;
}

/// Plays all rows, and lists those that differ.
async fn play_all(number: u8, protocol: Protocol, mut shapes: Vec<Shape>) {
    let selected = std::env::var("ISTHMUS_SHAPES").unwrap_or_default();
    shapes.retain(|shape| shape.name.contains(&selected));
    let (_mesh, lanes) = mesh::start(number, protocol).await;
    let (count, queue) = (shapes.len(), Arc::new(Mutex::new(VecDeque::from(shapes))));
    let mut playing = JoinSet::new();
    for lane in lanes {
        let queue = Arc::clone(&queue);
        playing.spawn(async move {
            let mut failures = vec![];
            loop {
                let Some(shape) = queue.lock().pop_front() else { return failures };
                failures.extend(play(&lane, &shape).await);
            }
        });
    }
    let mut failures = playing.join_all().await.concat();
    failures.sort();
    let (ways, list) = (2 * count, failures.join("\n"));
    assert!(failures.is_empty(), "{} of {ways} differ (- without the mesh, + with it):\n{list}", failures.len());
}

/// Plays a row without the mesh and on all ways through it. Returns a text for each way that differs.
async fn play(lane: &Lane, shape: &Shape) -> Vec<String> {
    let (transcript, seen) = talk(&lane.application, lane.application.address, &shape.talk).await;
    let ignored = ignored_headers(&transcript, &seen);
    let direct = [show_client(&transcript, &ignored), show_application(&seen, &ignored)];
    let mut failures = vec![];
    if !is_sound(&transcript, &seen, &shape.talk) {
        failures.push(format!("{} [without the mesh]\n    the row is wrong: {direct:#?}", shape.name));
    }
    for (way, to) in lane.ways {
        let (transcript, seen) = talk(&lane.application, to, &shape.talk).await;
        let meshed = [show_client(&transcript, &ignored), show_application(&seen, &ignored)];
        let ends = ["client", "application"].into_iter().zip(direct.iter().zip(&meshed));
        let lines = ends.flat_map(|(end, (direct, meshed))| {
            difference(direct, meshed).into_iter().map(move |line| format!("\n    {end:11} {line}"))
        });
        let lines: String = lines.collect();
        if !lines.is_empty() {
            failures.push(format!("{} [{way:?}]{lines}", shape.name));
        }
    }
    failures
}

/// Returns true if client and application understand each other.
fn is_sound(transcript: &Transcript, seen: &[Seen], talk: &Talk) -> bool {
    match talk {
        Talk::Http1(_, script) => {
            let is_in_step = transcript.connection != Connection::OutOfStep;
            transcript.failed.is_none() && is_in_step && seen.len() == script.len()
        }
        Talk::Http2(_, answer) => {
            let expected = if answer.reset.is_some() { "no response" } else { "response" };
            transcript.http2.iter().any(|line| line.starts_with(expected)) && seen.len() == 1
        }
    }
}

/// Plays a row over one way, and returns what the client and the application saw.
async fn talk(application: &Application, to: SocketAddr, talk: &Talk) -> (Transcript, Vec<Seen>) {
    match talk {
        Talk::Http1(steps, script) => {
            application.expect(script, Answer::default());
            let transcript = client::run(to, steps, application.arrived()).await;
            (transcript, application.seen(script.len()).await)
        }
        Talk::Http2(call, answer) => {
            application.expect(&[], answer.clone());
            let transcript = Transcript::of_http2(http2::call(to, call).await);
            (transcript, application.seen(1).await)
        }
    }
}
