//! How fast a broken path is detected, and which peers a gateway accepts.

use crate::{legs::further_leg, support};
use std::{sync::Arc, time::Duration};

use crate::support::{
    Cluster, KillableGateway, LIMIT, NO_MEMBER, cable::Cable, call, call_once, call_until, echo, header, reviews,
    subscribe,
};
use isthmus_mesh::{model::Resource, statement::Consumers};
use isthmus_wire::tunnel::{Header, PathUpdate, path_update::State};
use tokio::sync::mpsc;

/// Waits until the path to west has this state.
async fn wait_for_state(updates: &mut mpsc::UnboundedReceiver<PathUpdate>, state: State) {
    let matches = |update: &PathUpdate| update.cluster == "west" && update.tunnel.is_empty() && update.state() == state;
    support::wait_for_update(updates, state.as_str_name(), matches).await;
}

#[tokio::test]
async fn a_broken_path_is_suspect_and_then_lost_until_it_works_again() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    let cable = Cable::new(west_gateway.tunnel).await;
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply([west.remote_cluster_at(&[cable.address])]);
    east_gateway.wait_for_tunnels(2).await;
    let mut updates = subscribe(&east, east_gateway.local).await;
    wait_for_state(&mut updates, State::Up).await;

    cable.pull(true);
    // A link without traffic is probed rarely. This call is what finds it broken.
    call_once(&east, east_gateway.local, &header("west"), b"").await;
    wait_for_state(&mut updates, State::Suspect).await;
    assert_eq!(call(&east, east_gateway.local, &header("west"), b"").await.outcome(), "no_tunnel");
    east_gateway.wait_for_path("suspect", 0).await;
    wait_for_state(&mut updates, State::Lost).await;
    let lost = east_gateway.wait_for_path("lost", 0).await;
    assert!(lost.idle_ms >= 3_000, "a path is suspect for 3 s first: {lost:?}");

    east_gateway.wait_for_lost("does not answer").await;

    cable.pull(false);
    wait_for_state(&mut updates, State::Up).await;
    assert_eq!(east_gateway.wait_for_path("up", 1).await.reason, "", "a path that is up has no failure");
    call_until(&east, east_gateway.local, &header("west"), "accepted").await;
}

#[tokio::test]
async fn a_stream_without_an_answer_is_refused_with_a_timeout() {
    assert_eq!(outcome_on_a_silent_link(&header("west")).await, "timeout");
}

#[tokio::test]
async fn a_silent_link_is_not_reported_as_a_silent_server_to_a_stream_that_moves() {
    assert_eq!(outcome_on_a_silent_link(&further_leg("one")).await, "no_tunnel");
}

async fn outcome_on_a_silent_link(header: &Header) -> &'static str {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    let cable = Cable::new(west_gateway.tunnel).await;
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[cable.address])]);
    east_gateway.wait_for_tunnels(2).await;
    cable.pull(true);
    let call = call_once(&east, east_gateway.local, header, b"").await;
    assert!(call.detail().starts_with("west did not answer within"), "{:?}", call.answer);
    call.outcome()
}

#[tokio::test]
async fn only_a_gateway_of_the_expected_cluster_is_accepted() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let north = Cluster::new("north");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west, &north]);
    // At the address of west there is a gateway of north, and then another component of west. Both sides report why the
    // tunnel is refused.
    for (cluster, account, reason, peer_reason) in [
        (
            &north,
            "gateway",
            "north.mesh.test/ns/isthmus-system/sa/gateway; expected",
            "closed the tunnel: no cluster of the",
        ),
        (&west, "control", "west.mesh.test/ns/isthmus-system/sa/control; expected", "refused this cluster's gateway"),
    ] {
        let mut imposter = cluster.gateway(account, NO_MEMBER, &[&east]);
        imposter.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
        east_gateway.apply([west.remote_cluster_at(&[imposter.tunnel])]);
        let failed = east_gateway.context.metrics.dials.with_label_values(&["west", "failed"]);
        let before = failed.get();
        let refused = async {
            while failed.get() < before + 2 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(LIMIT, refused).await.unwrap();
        east_gateway.wait_for_lost(reason).await;
        imposter.wait_for_lost(peer_reason).await;
        assert!(east_gateway.context.tunnels.all().iter().all(|tunnel| !tunnel.info.dialled));
        assert_eq!(call(&east, east_gateway.local, &header("west"), b"").await.outcome(), "no_tunnel");
    }
    // East does not accept a tunnel from a cluster that is not in its configuration either.
    assert!(east_gateway.context.tunnels.all().is_empty());
}

#[tokio::test]
async fn a_heartbeat_reaches_remote_control_and_an_ejected_cluster_loses_its_tunnels() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let mut west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;
    east_gateway.apply([Resource::Heartbeat { statement: "aGVhcnRiZWF0".into() }]);
    let received = async {
        while let Some(report) = west_gateway.reports.recv().await {
            if report.heartbeats.iter().any(|heartbeat| heartbeat == b"heartbeat") {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, received).await.unwrap();
    east_gateway.context.snapshots.apply([], &["cluster/west".into()]);
    let closed = async {
        while !east_gateway.context.tunnels.all().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, closed).await.unwrap();
    west_gateway.wait_for_path("lost", 0).await;
}

#[tokio::test]
async fn peers_detect_a_restarted_gateway_at_once_by_its_stateless_resets() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let first = KillableGateway::start(&west, &dir, 0, &[&east]).await;
    let port = first.running.tunnel.port();
    first.running.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[first.running.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;
    let old = east_gateway.context.tunnels.all();
    first.kill();
    let second = KillableGateway::start(&west, &dir, port, &[&east]).await;
    second.running.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    for tunnel in old.iter().take(2) {
        // An idle tunnel sends nothing that could be reset.
        tunnel.outbox.send_probe(0);
        tokio::time::timeout(LIMIT, tunnel.connection.closed()).await.unwrap();
        assert_eq!(tunnel.connection.quic_error(), Some(quinn::ConnectionError::Reset));
    }
    east_gateway.wait_for_tunnels(2).await;
    second.kill();
}
