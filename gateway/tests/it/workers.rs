//! A link uses all workers of the gateway that accepts its tunnels.

use crate::support::{Cluster, NO_MEMBER};

#[tokio::test]
async fn two_tunnels_reach_both_workers_of_their_peer() {
    let east = Cluster::new("east");
    let mut west = Cluster::new("west");
    west.own_threads = true;
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply([east.remote_cluster_at(&[])]);
    // By chance alone, half of the gateways would reach both.
    for _ in 0..6 {
        let mut gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
        gateway.wait_for_tunnels(2).await;
        let tunnels = gateway.context.tunnels.all();
        assert_ne!(tunnels[0].peer.worker, tunnels[1].peer.worker);
    }
}
