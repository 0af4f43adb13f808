//! The paths of clusters that have no tunnel.

use isthmus_mesh::{model::ClusterHealth, statement::GatewayAddresses};

use super::*;
use crate::path::State;

fn west(gateways: &[&str]) -> RemoteCluster {
    RemoteCluster {
        name: "west".parse().unwrap(),
        region: "west".into(),
        trust_domain: "west.mesh.test".parse().unwrap(),
        gateways: GatewayAddresses::udp_and_tcp(gateways.iter().map(|&gateway| gateway.to_owned()).collect()),
        share: 1.0,
        health: ClusterHealth::Unknown,
        rtt_us: 0,
    }
}

#[test]
fn a_path_is_reported_only_once_the_cluster_has_gateways_and_lost_when_none_answers() {
    let later = Duration::from_secs(60);
    let tunnels = Tunnels::new(later, false);
    let start = Instant::now();
    tunnels.set_clusters([&west(&[])], start);
    tunnels.update_paths(start + later);
    assert!(tunnels.path_details(start + later).is_empty(), "nothing is reported to control");
    let states = |tunnels: &Tunnels| {
        tunnels.connectivity().borrow().values().map(|current| current.path.state).collect::<Vec<_>>()
    };
    assert_eq!(states(&tunnels), [State::Lost], "sidecars use other gateways");
    let dialled = start + later;
    tunnels.set_clusters([&west(&["127.2.3.1:15443"])], dialled);
    assert!(tunnels.path_details(dialled).is_empty() && states(&tunnels).is_empty(), "not determined yet");
    tunnels.update_paths(dialled + Duration::from_secs(3));
    let state = |tunnels: &Tunnels| tunnels.path_details(dialled).values().map(|detail| detail.status.state).next();
    assert_eq!(state(&tunnels), Some(State::Lost));
    let reason = |tunnels: &Tunnels| tunnels.path_details(dialled).values().map(|detail| detail.reason.clone()).next();
    tunnels.set_failure(&west(&[]).name, Transport::Quic, "127.2.3.1:15443", Some(DialFailure::no_answer("no answer")));
    assert_eq!((state(&tunnels), reason(&tunnels)), (Some(State::Lost), Some("no answer".into())));
    tunnels.set_clusters([&west(&[])], dialled);
    assert_eq!(state(&tunnels), Some(State::Lost), "a determined state stays");
    tunnels.set_clusters([], dialled);
    assert_eq!(state(&tunnels), None);
}
