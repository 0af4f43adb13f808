//! Open streams outlive an outage, and break visibly when there is no hope for them.

use std::sync::Arc;

use isthmus_gateway::transport::Transport;
use isthmus_mesh::statement::Consumers;
use isthmus_wire::tunnel::{Header, path_update::State};
use tokio::{io::AsyncWriteExt, net::TcpListener};

use crate::{
    links::link::{Link, connect, expect_reset, wait_for_transport, wait_until},
    support::{Cluster, KillableGateway, NO_MEMBER, call_once, header, reviews, subscribe, wait_for_update},
};

#[tokio::test]
async fn open_streams_outlive_an_outage_in_which_the_path_is_lost() {
    for transport in [Transport::Quic, Transport::Tcp] {
        let mut link = Link::new(&[transport], |_| ()).await;
        let mut idle = link.connect_back().await;
        let mut busy = link.connect().await;
        busy.expect_to_carry().await;
        link.pull(true);
        // The transfer fills the congestion window, so that only the probes can find the end of the outage.
        let outage = async {
            link.east_gateway.wait_for_report("lost", |path| path.state == "lost" && path.idle_ms > 4_000).await;
            link.pull(false);
        };
        tokio::join!(busy.expect_to_carry(), outage);
        idle.expect_to_carry().await;
        busy.expect_orderly_end().await;
        idle.expect_orderly_end().await;
    }
}

#[tokio::test]
async fn after_the_outage_timeout_both_ends_are_reset() {
    let link = Link::new(&[Transport::Quic], |config| config.outage_timeout_seconds = 3).await;
    let ends = link.connect().await;
    link.pull(true);
    tokio::join!(expect_reset(ends.client), expect_reset(ends.server));
}

#[tokio::test]
async fn sidecars_learn_of_an_overdue_answer_and_of_the_recovery() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let mut ends = link.connect().await;
    let mut updates = subscribe(&link.east, link.east_gateway.local).await;
    wait_for_update(&mut updates, "the gateway states its version", |update| update.wire_max >= 2).await;
    // If this machine stalls, the tunnel is suspect without having been seen overdue. Then the cable is pulled again.
    for pulls in 1.. {
        link.pull(true);
        ends.client.write_all(b"x").await.unwrap();
        let was_overdue = std::cell::Cell::new(false);
        let is_suspect = |update: &isthmus_wire::tunnel::PathUpdate| {
            was_overdue.set(was_overdue.get() || (update.overdue && update.state() == State::Up));
            update.tunnel.is_empty() && update.state() == State::Suspect
        };
        wait_for_update(&mut updates, "the path is suspect", is_suspect).await;
        link.pull(false);
        let is_back = |update: &isthmus_wire::tunnel::PathUpdate| {
            !update.tunnel.is_empty() && update.state() == State::Up && !update.overdue
        };
        wait_for_update(&mut updates, "the tunnel is up", is_back).await;
        if was_overdue.get() {
            break;
        }
        assert!(pulls < 5, "no update was overdue");
    }
}

#[tokio::test]
async fn a_stream_without_another_cluster_waits_on_a_suspect_path_but_not_on_a_lost_one() {
    let mut link = Link::new(&[Transport::Quic], |_| ()).await;
    let last_resort = Header { last_resort: true, deadline_ms: 50_000, ..header("west") };
    let local = link.east_gateway.local;
    link.pull(true);
    let outage = async {
        link.east_gateway.wait_for_path("suspect", 0).await;
        link.udp.pull(false);
    };
    let (call, ()) = tokio::join!(call_once(&link.east, local, &last_resort, b""), outage);
    assert_eq!(call.outcome(), "accepted", "{:?}", call.answer);
    link.pull(true);
    assert_ne!(call_once(&link.east, local, &last_resort, b"").await.outcome(), "accepted");
    link.east_gateway.wait_for_path("lost", 0).await;
    assert_eq!(call_once(&link.east, local, &last_resort, b"").await.outcome(), "no_tunnel");
}

#[tokio::test]
async fn the_streams_of_a_killed_gateway_do_not_wait_for_the_outage_timeout() {
    let mut east = Cluster::new("east");
    let west = Cluster::new("west");
    east.configure = |config| config.outage_timeout_seconds = 3_600;
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = KillableGateway::start(&west, &Arc::new(tempfile::tempdir().unwrap()), 0, &[&east]).await;
    let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // What the dying runtime still says over UDP is lost, as a killed process says nothing.
    let cable = crate::support::cable::Cable::new(west_gateway.running.tunnel).await;
    west_gateway.running.apply(reviews(Consumers::All, &[("reviews-1", app.local_addr().unwrap())]));
    west_gateway.running.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply([west.remote_cluster_with(&[cable.address], &[west_gateway.running.edge])]);
    wait_until("all tunnels are up", || east_gateway.context.tunnels.all().len() == 4).await;
    wait_for_transport(&mut east_gateway, "west", Transport::Quic).await;
    let ends = connect(&east, &east_gateway, "west", &app).await;
    cable.pull(true);
    west_gateway.kill();
    expect_reset(ends.client).await;
}
