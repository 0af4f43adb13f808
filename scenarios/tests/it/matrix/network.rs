//! Failures of the network between healthy clusters.

use std::time::Duration;

use isthmus_localmesh::{collector::StatusCollector, wan::settings::LinkChange};

use crate::{
    matrix::{
        measurement::Measurement,
        scenario::Results,
        test_mesh::{CLIENT_CLUSTER, TIMEOUT, TestMesh},
    },
    support::timing,
};

/// The nearest cluster: 30 ms from us-west; the other one is 140 ms away.
pub const NEAREST: &str = "us-east";
pub const FALLBACK: &str = "eu-west";

/// All packets to and from the cluster are lost for 35 s, so no connection is closed.
pub async fn all_packets_lost(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.change_links_of(NEAREST, LinkChange::cut());
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "dead", TIMEOUT).await;
    let seconds = if cfg!(debug_assertions) { 3 } else { 35 };
    measurement.run_for(seconds).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    let results = result.assert_ejected(NEAREST, event_at, Some(healed_at));
    result.assert_recovered_without_probes(NEAREST, event_at, healed_at);
    timing::report("disturbed time", results.disturbed_time, result.stall);
    results
}

/// Two clusters cannot reach each other, but the third reaches both: each ejects the other, and the third keeps both.
pub async fn cut_between_two(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.cut(CLIENT_CLUSTER, NEAREST);
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "cutOff", TIMEOUT).await;
    test.mesh.wait_for_health(NEAREST, CLIENT_CLUSTER, "cutOff", TIMEOUT).await;
    // Long enough to lose heartbeats that are not relayed.
    measurement.run_for(7).await;
    let reason = assert_path_reported(test).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    Results {
        note: format!("both clusters report {reason:?}"),
        ..result.assert_ejected(NEAREST, event_at, Some(healed_at))
    }
}

/// Checks the status: both clusters report a lost path, and that heartbeats still arrive through the third one. Returns
/// the reason.
async fn assert_path_reported(test: &TestMesh) -> String {
    let mesh = &test.mesh;
    let status = StatusCollector::default().collect(&mesh.plan, mesh.supervisor.processes()).await;
    let link = |from: &str, to: &str| {
        let status = status.iter().find(|one| one.name.as_str() == from).expect("the cluster is in the status");
        status
            .remote_clusters
            .iter()
            .find(|link| link.cluster == to)
            .expect("the remote cluster is in the status")
            .clone()
    };
    let reason = "no path, but heartbeats arrive through the federation";
    for (from, to) in [(CLIENT_CLUSTER, NEAREST), (NEAREST, CLIENT_CLUSTER)] {
        let result = link(from, to);
        assert_eq!(result.health, "cutOff", "{to} from {from}: {result:?}");
        // The failures of the dialled addresses follow, once the silent tunnels are being replaced.
        assert!(result.reason.starts_with(reason), "{to} from {from}: {result:?}");
        let status = test.mesh.cluster_status(from, to).await.expect("control responds");
        assert_eq!(status["paths"][0]["state"], "lost", "the path to {to} from {from}: {status}");
    }
    for pair in [(FALLBACK, CLIENT_CLUSTER), (FALLBACK, NEAREST), (CLIENT_CLUSTER, FALLBACK), (NEAREST, FALLBACK)] {
        let result = link(pair.0, pair.1);
        assert_eq!(result.health, "alive", "other clusters are not affected: {pair:?}: {result:?}");
    }
    let row = test.service_cluster("bookinfo/ratings", NEAREST).await.expect("the cluster serves ratings");
    assert!(row["why"].as_str().is_some_and(|why| why.starts_with(reason)), "{row}");
    reason.to_owned()
}

/// Packets pass in one direction only: both clusters treat the link as cut.
pub async fn cut_one_way(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.change_link(NEAREST, CLIENT_CLUSTER, LinkChange::cut());
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "cutOff", TIMEOUT).await;
    test.mesh.wait_for_health(NEAREST, CLIENT_CLUSTER, "cutOff", TIMEOUT).await;
    measurement.run_for(2).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    test.wait_until_served_by(NEAREST, 1.0).await;
    measurement.finish().await.assert_unharmed().assert_ejected(NEAREST, event_at, Some(healed_at))
}

/// The link fails for 3 s and works for 3 s, five times: traffic moves away and back at most once.
pub async fn link_flaps(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    let mut healed_times = vec![];
    for _ in 0..5 {
        test.mesh.cut(CLIENT_CLUSTER, NEAREST);
        measurement.run_for(3).await;
        test.mesh.heal();
        healed_times.push(measurement.now());
        measurement.run_for(3).await;
    }
    let healed_at = measurement.now();
    test.wait_until_served_by(NEAREST, 1.0).await;
    let full_share_at = measurement.now();
    let result = measurement.finish().await.assert_unharmed();
    // Each interval with traffic is a return; with every flap the next return takes longer.
    let returns: Vec<_> = healed_times
        .iter()
        .map(|healed| result.traffic_share(NEAREST, *healed, *healed + Duration::from_secs(3)))
        .filter(|part| *part > 0.01)
        .collect();
    assert!(returns.len() <= 1, "traffic returned several times while the link flapped: {returns:?}");
    Results {
        note: format!(
            "traffic returned {} times while the link flapped; full share {:.0} s later",
            returns.len(),
            (full_share_at - healed_at).as_secs_f64()
        ),
        ..result.results_for(NEAREST, event_at, Some(healed_at))
    }
}
