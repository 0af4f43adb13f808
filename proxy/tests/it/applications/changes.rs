//! A change of the configuration counts for the next request, also on connections that are open.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use isthmus_mesh::statement::Protocol;
use tokio::{net::TcpListener, task::JoinSet};

use super::http1::Client;
use crate::support::{
    PORT, eventually,
    http::Gate,
    ways::{Targets, Way, Ways, application_address},
    yaml::claim_numbers,
};

/// Requests after a change, none of which may see the state before it.
const REQUESTS: usize = 20;

fn to(port: u16) -> Targets {
    BTreeMap::from([(PORT, port)])
}

/// Starts an application behind an endpoint, and returns its port.
async fn application(gate: &Gate, number: u8, endpoint: usize, name: &'static str) -> u16 {
    gate.application(SocketAddr::new(application_address(number, endpoint), 0), name).await.port()
}

/// Waits for the first answer of an application, after which every request has to reach it.
async fn reaches(client: &mut Client, name: &str) {
    let client = tokio::sync::Mutex::new(client);
    eventually(&format!("an answer of {name}"), || async {
        let answer = client.lock().await.get().await?;
        if answer == name { Ok(()) } else { Err(answer) }
    })
    .await;
    for _ in 0..REQUESTS {
        assert_eq!(client.lock().await.get().await.expect("no request fails"), name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrected_target_port_is_used_on_open_connections() {
    const NUMBER: u8 = 180;
    let port = application(&Gate::open(), NUMBER, 0, "details").await;
    let unused = TcpListener::bind((application_address(NUMBER, 0), 0)).await.unwrap();
    let wrong = unused.local_addr().unwrap().port();
    drop(unused);
    let ways = Ways::start(NUMBER, &[(PORT, Protocol::Http)], &[(0, to(port))]).await;
    for (way, address) in ways.addresses(PORT) {
        println!("{way:?}");
        let mut client = Client::connect(address).await;
        reaches(&mut client, "details").await;
        ways.change(&[(0, to(wrong))]).await;
        let open = tokio::sync::Mutex::new(&mut client);
        eventually("requests fail", || async {
            match open.lock().await.request("GET", "/").await {
                Ok((status, _)) if status == "503" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        ways.change(&[(0, to(port))]).await;
        reaches(&mut client, "details").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_that_leaves_its_service_gets_no_more_requests() {
    const NUMBER: u8 = 182;
    let (blue_gate, green_gate) = (Gate::open(), Gate::open());
    let blue = application(&blue_gate, NUMBER, 0, "blue").await;
    let green = application(&green_gate, NUMBER, 1, "green").await;
    let ways = Ways::start(NUMBER, &[(PORT, Protocol::Http)], &[(0, to(blue))]).await;
    for (way, address) in ways.addresses(PORT) {
        println!("{way:?}");
        let mut client = Client::connect(address).await;
        ways.change(&[(0, to(blue))]).await;
        reaches(&mut client, "blue").await;
        ways.change(&[(1, to(green))]).await;
        reaches(&mut client, "green").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_reaches_an_endpoint_that_became_ready_during_the_request() {
    let number = claim_numbers();
    let old = TcpListener::bind((application_address(number, 0), 0)).await.unwrap();
    let new = application(&Gate::open(), number, 1, "new").await;
    let ways = Ways::start(number, &[(PORT, Protocol::Http)], &[(0, to(old.local_addr().unwrap().port()))]).await;
    let [(_, address), _] = ways.addresses(PORT);
    let request = tokio::spawn(async move { Client::connect(address).await.get().await });
    let connection = old.accept().await.unwrap();
    ways.change(&[(1, to(new))]).await;
    drop((old, connection));
    assert_eq!(request.await.unwrap().as_deref(), Ok("new"));
}

/// The connections that a sidecar may open to a service of another cluster.
const MAX_REMOTE_CONNECTIONS: usize = 32;
/// As many callers as keep all of them busy.
const CALLERS: usize = 2 * MAX_REMOTE_CONNECTIONS;

/// Sends a request of each caller, which all wait for the application at once.
async fn call_at_once(to: SocketAddr, gate: &Gate) {
    gate.set(false);
    let (before, mut callers) = (gate.count(), JoinSet::new());
    for _ in 0..CALLERS {
        callers.spawn(async move { Client::connect(to).await.get().await });
    }
    gate.wait_for(before + CALLERS).await;
    gate.set(true);
    for answer in callers.join_all().await {
        answer.expect("no request fails");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_endpoint_gets_its_share_while_all_connections_are_busy() {
    const NUMBER: u8 = 184;
    let (first_gate, second_gate) = (Gate::open(), Gate::open());
    let first = application(&first_gate, NUMBER, 0, "first").await;
    let second = application(&second_gate, NUMBER, 1, "second").await;
    let ways = Ways::start(NUMBER, &[(PORT, Protocol::Http)], &[(0, to(first))]).await;
    for (way, address) in ways.addresses(PORT) {
        println!("{way:?}");
        ways.change(&[(0, to(first))]).await;
        reaches(&mut Client::connect(address).await, "first").await;
        eventually("there is no room for another connection", || async {
            call_at_once(address, &first_gate).await;
            let open = ways.remote_connections();
            if way == Way::SameCluster || open >= MAX_REMOTE_CONNECTIONS { Ok(()) } else { Err(format!("{open}")) }
        })
        .await;
        let (stopped, mut callers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for _ in 0..CALLERS {
            let stopped = Arc::clone(&stopped);
            callers.spawn(async move {
                let mut client = Client::connect(address).await;
                while !stopped.load(Ordering::Relaxed) {
                    client.get().await.expect("no request fails");
                }
            });
        }
        ways.change(&[(0, to(first)), (1, to(second))]).await;
        eventually("the second gets a third of the requests at least", || async {
            let before = (first_gate.count(), second_gate.count());
            first_gate.wait_for(before.0 + 100).await;
            let (first, second) = (first_gate.count() - before.0, second_gate.count() - before.1);
            if 2 * second >= first { Ok(()) } else { Err(format!("{first} to the first, {second} to the second")) }
        })
        .await;
        stopped.store(true, Ordering::Relaxed);
        callers.join_all().await;
    }
}
