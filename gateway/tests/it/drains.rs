//! One of the two gateways of a remote cluster drains, stops answering, or is removed from the configuration.

use crate::support;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use crate::support::{
    Call, Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call, call_once, call_until, echo, header, reviews,
    route_of, subscribe, wait_for_update,
};
use isthmus_gateway::drain_gate::QUIET_PERIOD;
use isthmus_mesh::statement::Consumers;
use isthmus_wire::tunnel::{PathUpdate, path_update::State};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
    time::Instant,
};

/// The third tunnel that is tried has a quarter of the 250 ms for an answer. This delay uses up half of that.
const LATE: Duration = Duration::from_millis(30);

/// Returns the result of a future, and the longest delay of a timer in this runtime meanwhile.
async fn with_timer_delay<T>(future: impl Future<Output = T>) -> (T, Duration) {
    const TICK: Duration = Duration::from_millis(5);
    let due = Cell::new(Instant::now() + TICK);
    let longest = Cell::new(Duration::ZERO);
    let measure = async {
        loop {
            tokio::time::sleep_until(due.get()).await;
            longest.set(longest.get().max(due.get().elapsed()));
            due.set(Instant::now() + TICK);
        }
    };
    tokio::select! {
        result = future => (result, longest.get().max(Instant::now().saturating_duration_since(due.get()))),
        () = measure => unreachable!("it runs for ever"),
    }
}

/// A mesh of east with one gateway and west with two. The first of west is behind a cable.
struct Mesh {
    east: Cluster,
    west: Cluster,
    east_gateway: Running,
    first: Running,
    second: Running,
    cable: Cable,
    updates: mpsc::UnboundedReceiver<PathUpdate>,
}

async fn mesh() -> Mesh {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let first = west.gateway("gateway", NO_MEMBER, &[&east]);
    let second = west.second_gateway(NO_MEMBER, &[&east]);
    let cable = Cable::new(first.tunnel).await;
    let echo = echo().await;
    for gateway in [&first, &second] {
        gateway.apply(reviews(Consumers::All, &[("reviews-1", echo)]));
        gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    }
    east_gateway.apply([west.remote_cluster_at(&[cable.address, second.tunnel])]);
    east_gateway.wait_for_tunnels(4).await;
    support::wait_until_complete(&first).await;
    let updates = subscribe(&east, east_gateway.local).await;
    Mesh { east, west, east_gateway, first, second, cable, updates }
}

impl Mesh {
    /// Opens streams until one leads through the first gateway of west.
    async fn stream_through_first(&self) -> Call {
        let mut open = Vec::new();
        loop {
            let call = call(&self.east, self.east_gateway.local, &header("west"), b"").await;
            if route_of(&call).0 == "gateway-west" {
                return call;
            }
            open.push(call);
            assert!(open.len() < 16, "streams go to the tunnel with the fewest streams");
        }
    }

    /// Checks that the next streams lead through the second gateway, at the first attempt.
    async fn expect_second_gateway(&self) {
        let mut streams = 0;
        while streams < 8 {
            let header = header("west");
            let (call, delay) = with_timer_delay(call_once(&self.east, self.east_gateway.local, &header, b"")).await;
            // The timeout may be due to a stall of this machine.
            if call.outcome() == "timeout" && delay > LATE {
                continue;
            }
            assert_eq!(route_of(&call).0, "gateway-2-west");
            streams += 1;
        }
    }
}

#[tokio::test]
async fn a_draining_gateway_announces_it_on_its_tunnels_and_finishes_open_streams() {
    let mut mesh = mesh().await;
    let open = mesh.stream_through_first().await;
    let (_, tunnel) = route_of(&open);
    mesh.first.trigger.drain("a test");
    assert!(!mesh.first.context.refuses_streams(), "it announces the drain first");
    let is_draining = |update: &PathUpdate| update.tunnel == tunnel && update.state() == State::Draining;
    wait_for_update(&mut mesh.updates, "the tunnel drains", is_draining).await;
    mesh.expect_second_gateway().await;
    let path = mesh.east_gateway.context.tunnels.connectivity().borrow().values().next().unwrap().path;
    assert_eq!(path.state.as_str(), "up", "the path to the cluster stays up");
    let mut open = open;
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
    tokio::time::timeout(LIMIT, mesh.first.task).await.expect("the gateway ends when no stream is open").unwrap();
    assert_eq!(mesh.east_gateway.closed_at_drain("out", "west"), 0);
}

#[tokio::test]
async fn streams_that_are_open_at_the_drain_deadline_are_closed_and_counted_on_both_sides() {
    let mesh = mesh().await;
    let mut open = mesh.stream_through_first().await;
    mesh.first.trigger.drain("a test");
    open.tcp.write_all(b"x").await.unwrap();
    assert_eq!(open.tcp.read_u8().await.unwrap(), b'x', "the stream works while the remote gateway drains");
    mesh.first.trigger.close("the deadline");
    let metrics = mesh.first.context.metrics.clone();
    tokio::time::timeout(LIMIT, mesh.first.task).await.unwrap().unwrap();
    assert_eq!(metrics.closed_at_drain.with_label_values(&["in", "east"]).get(), 1);
    let closed = tokio::time::timeout(LIMIT, open.tcp.read_u8()).await.unwrap();
    assert!(closed.is_err(), "{closed:?}");
    let counted = async {
        while mesh.east_gateway.closed_at_drain("out", "west") == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, counted).await.expect("the peer counts the stream");
    assert_eq!(mesh.east_gateway.closed_at_drain("out", "west"), 1);
}

#[tokio::test]
async fn a_silent_gateway_fails_no_stream_and_its_tunnel_becomes_suspect_while_the_path_stays_up() {
    let mut mesh = mesh().await;
    let open = mesh.stream_through_first().await;
    let (_, tunnel) = route_of(&open);
    mesh.cable.pull(true);
    // The silence is not detected yet. The other gateway answers each stream within its deadline.
    mesh.expect_second_gateway().await;
    let is_suspect = |update: &PathUpdate| update.tunnel == tunnel && update.state() == State::Suspect;
    wait_for_update(&mut mesh.updates, "the tunnel is suspect", is_suspect).await;
    // Without a stream, nothing waits for the tunnel to recover.
    socket2::SockRef::from(&open.tcp).set_linger(Some(Duration::ZERO)).unwrap();
    drop(open);
    wait_for_update(&mut mesh.updates, "the tunnel is lost", |update| {
        update.tunnel == tunnel && update.state() == State::Lost
    })
    .await;
    mesh.cable.pull(false);
    wait_for_update(&mut mesh.updates, "the tunnel is up again", |update| {
        update.tunnel == tunnel && update.state() == State::Up
    })
    .await;
}

#[tokio::test]
async fn a_tunnel_drains_when_its_address_is_removed_and_is_dialled_again_when_the_address_returns() {
    let mut mesh = mesh().await;
    let mut open = mesh.stream_through_first().await;
    let (_, tunnel) = route_of(&open);
    mesh.east_gateway.apply([mesh.west.remote_cluster_at(&[mesh.second.tunnel])]);
    let drained = RefCell::new(BTreeSet::new());
    let both_drain = |update: &PathUpdate| {
        let is_first = update.tunnel.contains(&mesh.cable.address.to_string());
        // The idle tunnel may close before its drain is published.
        if is_first && matches!(update.state(), State::Draining | State::Lost) {
            drained.borrow_mut().insert(update.tunnel.clone());
        }
        drained.borrow().len() == 2
    };
    wait_for_update(&mut mesh.updates, "both tunnels to the address drain", both_drain).await;
    mesh.expect_second_gateway().await;
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
    let is_lost = |update: &PathUpdate| update.tunnel == tunnel && update.state() == State::Lost;
    wait_for_update(&mut mesh.updates, "the tunnel closed after its last stream", is_lost).await;
    mesh.east_gateway.apply([mesh.west.remote_cluster_at(&[mesh.cable.address, mesh.second.tunnel])]);
    let is_back = |update: &PathUpdate| update.tunnel == tunnel && update.state() == State::Up;
    wait_for_update(&mut mesh.updates, "the tunnel is up again", is_back).await;
}

#[tokio::test]
async fn the_only_gateway_of_a_cluster_refuses_new_streams_only_after_it_announced_its_drain() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;
    let mut updates = subscribe(&east, east_gateway.local).await;
    let open = call_until(&east, east_gateway.local, &header("west"), "accepted").await;
    let drained = Instant::now();
    east_gateway.trigger.drain("a test");
    let is_draining = |update: &PathUpdate| update.cluster.is_empty() && update.state() == State::Draining;
    wait_for_update(&mut updates, "the gateway itself drains", is_draining).await;
    // Streams are accepted until all sidecars can know of the drain, and refused with that reason afterwards.
    let outcome = call(&east, east_gateway.local, &header("west"), b"").await.outcome();
    assert!(outcome == "accepted" || drained.elapsed() > QUIET_PERIOD, "{outcome} after {:?}", drained.elapsed());
    call_until(&east, east_gateway.local, &header("west"), "draining").await;
    drop(open);
    tokio::time::timeout(LIMIT, east_gateway.task).await.expect("the gateway ends when no stream is open").unwrap();
}
