//! Who serves the callers of each cluster while us-east and eu-west give their canaries different weights.

use anyhow::{Result, ensure};

use super::{
    TIMEOUT,
    objects::{BY_SERVICES, BY_SUBSETS, canary, routes},
};
use crate::{
    clusterset::{
        clients::{host, http_server, tunnelled_server},
        manifests::apply,
    },
    support::{
        RunningMesh, eventually,
        load::{Load, RESPONSE_TIMEOUT, Sample, Target},
    },
};

const SERVICES: [&str; 2] = [BY_SERVICES, BY_SUBSETS];
const STABLE: &str = "echo-v1-a";
const CANARY: &str = "echo-v2-b";

/// Sends requests that must all reach eu-west, and returns how many of them its canary has served.
async fn served_by_canary(mesh: &RunningMesh, service: &str, requests: usize) -> Result<usize> {
    let mut count = 0;
    for _ in 0..requests {
        let server = http_server(mesh, "us-west", service).await?;
        ensure!(server.ends_with(".eu-west"), "{server}");
        count += usize::from(server.starts_with(CANARY));
    }
    Ok(count)
}

pub async fn callers_follow_the_split_of_the_cluster_that_serves(mesh: &RunningMesh) {
    apply(mesh, "eu-west", "canary", &[canary("1", "Succeeded", "1")]);
    // By the number of pods, the canary would get half of the requests for one service and none for the other.
    for (weight, requests, expected) in [(0, 30, 0..=0), (100, 30, 30..=30), (20, 200, 20..=60)] {
        apply(mesh, "eu-west", "routes", &routes(weight));
        for service in SERVICES {
            eventually(&format!("the canary of {service} gets {weight} %"), TIMEOUT, || async {
                let count = served_by_canary(mesh, service, requests).await?;
                ensure!(expected.contains(&count), "{count} of {requests}");
                Ok(())
            })
            .await;
        }
    }
    apply(mesh, "eu-west", "routes", &routes(100));
    for service in SERVICES {
        eventually(&format!("connections reach the canary of {service}"), TIMEOUT, || async {
            for _ in 0..10 {
                ensure!(tunnelled_server(mesh, "us-west", service).await?.starts_with(CANARY));
            }
            Ok(())
        })
        .await;
    }
    let metrics = mesh.metrics("eu-west", CANARY).await;
    let labels =
        [r#"reporter="destination""#, r#"source_cluster="us-west""#, r#"destination_service_name="cart-canary""#];
    assert!(metrics.lines().any(|line| labels.iter().all(|label| line.contains(label))), "{metrics}");
    assert!(http_server(mesh, "us-west", "cart-canary").await.is_err(), "a part has no name in other clusters");
    the_canary_serves_while_no_cluster_has_a_primary(mesh).await;
    apply(mesh, "us-east", "canary", &[canary("1", "Succeeded", "1")]);
    apply(mesh, "us-east", "routes", &routes(0));
}

async fn the_canary_serves_while_no_cluster_has_a_primary(mesh: &RunningMesh) {
    let mut objects = routes(100);
    for primary in &mut objects[..2] {
        primary["spec"]["selector"]["version"] = "none".into();
    }
    apply(mesh, "eu-west", "routes", &routes(0));
    eventually("the primary serves", TIMEOUT, || async {
        ensure!(served_by_canary(mesh, BY_SERVICES, 1).await? == 0);
        Ok(())
    })
    .await;
    apply(mesh, "eu-west", "routes", &objects);
    eventually("the canary serves alone", TIMEOUT, || async {
        ensure!(served_by_canary(mesh, BY_SERVICES, 10).await? == 10);
        Ok(())
    })
    .await;
    apply(mesh, "eu-west", "routes", &routes(100));
}

fn is_served_by(sample: &Sample, workload: &str, cluster: &str) -> bool {
    sample.workload == workload && sample.cluster == cluster
}

async fn wait_for_server(loads: &[Load], workload: &str, cluster: &str) {
    for load in loads {
        let since = load.now();
        eventually(&format!("{workload} in {cluster} serves"), TIMEOUT, || async {
            let samples = load.since(since);
            let served = samples.iter().filter(|sample| is_served_by(sample, workload, cluster));
            ensure!(served.count() >= 5, "{:?}", samples.last());
            Ok(())
        })
        .await;
    }
}

/// The canary of eu-west has all of its requests, and that of us-east none.
pub async fn the_death_of_a_cluster_in_mid_rollout_fails_no_request(mesh: &RunningMesh) {
    let start = |client: &str, service: &str| {
        Load::start(Target {
            proxy: mesh.client_proxy(client),
            url: format!("http://{}:9080/", host(service)),
            rate: 10,
        })
    };
    let local = SERVICES.map(|service| start("us-east", service));
    wait_for_server(&local, STABLE, "us-east").await;
    // The route of us-east leads only to its own parts, and the canary there has no weight.
    mesh.kill("us-east", &[STABLE, &format!("{STABLE}.sidecar"), CANARY, &format!("{CANARY}.sidecar")]).await;
    wait_for_server(&local, CANARY, "eu-west").await;
    let remote = SERVICES.map(|service| start("us-west", service));
    wait_for_server(&remote, CANARY, "eu-west").await;
    mesh.start("us-east", &[]);
    wait_for_server(&local, STABLE, "us-east").await;
    mesh.kill("eu-west", &[]).await;
    wait_for_server(&remote, STABLE, "us-east").await;
    for load in local.into_iter().chain(remote) {
        let samples = load.finish().await;
        let failures: Vec<_> = samples.iter().filter(|sample| sample.is_failure()).collect();
        assert!(failures.is_empty(), "{failures:?}");
        // If the only canary is too slow to confirm a request, the retry rightly goes to the stable workload.
        let mut first_attempts = samples.iter().filter(|sample| sample.latency < RESPONSE_TIMEOUT);
        let misrouted = first_attempts.find(|sample| is_served_by(sample, STABLE, "eu-west"));
        assert!(misrouted.is_none(), "the stable workload of eu-west has no weight: {misrouted:?}");
    }
}
