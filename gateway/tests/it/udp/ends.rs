//! The reasons for which a gateway refuses or ends a flow.

use std::time::Duration;

use isthmus_gateway::{context::Limits, transport::Transport};
use isthmus_mesh::{
    model::{EndpointState, Resource},
    statement::Consumers,
};
use isthmus_runtime::slots::Slots;
use tokio::time::timeout;

use super::mesh::{Mesh, expect_end, udp_header, udp_service};
use crate::support::LIMIT;

#[tokio::test]
async fn a_withdrawn_export_ends_open_flows_and_new_ones_reach_no_endpoint() {
    let mesh = Mesh::over(Transport::Quic).await;
    let endpoints = [("reviews-1", mesh.server.address())];
    let mut flow = mesh.open(&[]).await;
    mesh.west_gateway.apply(udp_service(Consumers::Clusters(vec!["north".parse().unwrap()]), &endpoints));
    assert_eq!(flow.receive().await, None);
    expect_end(&mesh.west_gateway, "in", "not_exported").await;
    assert_eq!(mesh.call(&udp_header(), &[b"without consent"]).await.outcome(), "not_exported");

    mesh.west_gateway.apply(udp_service(Consumers::All, &endpoints));
    mesh.open(&[]).await.expect_echo(&mesh.server, b"the first payload to arrive").await;
}

#[tokio::test]
async fn a_flow_ends_with_its_own_endpoint_or_port_and_outlives_other_changes() {
    let mesh = Mesh::over(Transport::Tcp).await;
    let own = ("reviews-1", mesh.server.address());
    let other = ("reviews-2", mesh.server.address());
    let mut unready = udp_service(Consumers::All, &[own]);
    for resource in &mut unready {
        if let Resource::Endpoints(endpoints) = resource {
            endpoints.local[0].state = EndpointState::Unready;
        }
    }
    let changes = [
        (udp_service(Consumers::All, &[other]), vec![]),
        (unready, vec![]),
        (vec![], vec!["udp/bookinfo/reviews".to_owned()]),
    ];
    for (changed, removed) in changes {
        mesh.west_gateway.apply(udp_service(Consumers::All, &[own]));
        let mut flow = mesh.open(&[]).await;
        mesh.west_gateway.apply(udp_service(Consumers::All, &[other, own]));
        flow.expect_echo(&mesh.server, b"still served").await;
        mesh.west_gateway.context.snapshots.apply(changed, &removed);
        assert_eq!(flow.receive().await, None);
    }
    assert_eq!(mesh.west_gateway.context.metrics.udp.ended_flows.with_label_values(&["in", "no_endpoint"]).get(), 3);
}

#[tokio::test]
async fn a_new_flow_evicts_the_oldest_at_either_gateway_and_takes_no_place_of_a_stream() {
    fn without_streams(limits: &mut Limits) {
        limits.local.forget_permits(usize::MAX);
        limits.streams.forget_permits(usize::MAX);
    }
    let few_local = |limits: &mut Limits| limits.local_flows = Slots::new(2);
    let few_remote = |limits: &mut Limits| limits.remote_flows = Slots::new(2);
    let full_east = Mesh::with_limits(Transport::Quic, few_local, without_streams).await;
    let full_west = Mesh::with_limits(Transport::Quic, without_streams, few_remote).await;
    for mesh in [&full_east, &full_west] {
        let mut oldest = mesh.open(&[]).await;
        let mut second = mesh.open(&[]).await;
        let mut newest = mesh.open(&[]).await;
        assert_eq!(oldest.receive().await, None);
        second.expect_echo(&mesh.server, b"second").await;
        newest.expect_echo(&mesh.server, b"newest").await;
    }
    expect_end(&full_east.east_gateway, "out", "evicted").await;
    expect_end(&full_west.west_gateway, "in", "evicted").await;
}

#[tokio::test]
async fn an_idle_flow_expires_and_leaves_nothing_behind() {
    let short = |limits: &mut Limits| limits.flow_idle_timeout = Duration::from_millis(200);
    let mesh = Mesh::with_limits(Transport::Quic, |_| (), short).await;
    let mut flow = mesh.open(&[b"query"]).await;
    assert_eq!(flow.receive().await, None);
    expect_end(&mesh.west_gateway, "in", "idle").await;
    let west = &mesh.west_gateway.context;
    assert_eq!(west.limits.remote_flows.in_use(), 0);
    assert_eq!(west.flow_counts.count(&"reviews-1".parse().unwrap()), 0);
    assert_eq!(west.metrics.udp.open_flows.with_label_values(&["in", "east"]).get(), 0);
}

#[tokio::test]
async fn a_flow_holds_up_the_drain_of_neither_gateway() {
    fn never_idle(limits: &mut Limits) {
        limits.flow_idle_timeout = LIMIT * 10;
    }
    for drains_locally in [true, false] {
        let mut mesh = Mesh::with_limits(Transport::Quic, never_idle, never_idle).await;
        let mut flow = mesh.open(&[]).await;
        flow.expect_echo(&mesh.server, b"query").await;
        let gateway = if drains_locally { &mut mesh.east_gateway } else { &mut mesh.west_gateway };
        gateway.trigger.drain("a test");
        assert_eq!(flow.receive().await, None);
        timeout(LIMIT, &mut gateway.task).await.expect("the drain waits").unwrap();
        assert_eq!(gateway.closed_at_drain("out", "west") + gateway.closed_at_drain("in", "east"), 0);
    }
}
