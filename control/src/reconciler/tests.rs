//! What a reconciler keeps of other clusters.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_config::compile::LocalCluster;
use isthmus_mesh::{
    name::ClusterName,
    statement::{ClusterInfo, Content, Heartbeat},
};
use isthmus_runtime::{drain::Drain, readiness::Readiness};
use isthmus_wire::federation::SignedStatement;
use serde_json::json;

use super::{
    Handle, Input, LocalSettings, ObservationSource as _, StateFiles,
    internal::{Setup, Task},
};
use crate::{
    api::LargeTable,
    health::Via,
    metrics::Metrics,
    objects::SourceSnapshot,
    remote_clusters::{Membership, RemoteClusters},
};

fn setup(state_dir: &std::path::Path) -> Setup {
    let core = LocalCluster {
        mesh: "mesh.test".parse().unwrap(),
        cluster: "east".parse().unwrap(),
        region: "us-east".into(),
        zones: vec![],
        nodes: BTreeMap::new(),
        gateways: vec![],
        advertised_gateways: Default::default(),
        federation_member: None,
        roots: vec![],
        revocation_lists: vec![],
        commit: String::new(),
        mesh_config: Default::default(),
        istio: None,
    };
    Setup {
        settings: LocalSettings { core, dns_for: None },
        public_dns: None,
        is_replicated: false,
        state_files: StateFiles::in_directory(state_dir),
        metrics: Metrics::new(&prometheus::Registry::new()).unwrap(),
    }
}

fn membership_of_west(key: u8) -> Membership {
    let trust_domain = "west.mesh.test".parse().unwrap();
    Membership { trust_domain, roots: vec![], key: vec![key], addresses: vec![], operator: false }
}

/// Returns the statements of west, which exports `shop/cart` with this many ready endpoints.
fn west(ready: u32) -> Input {
    let export =
        json!({"kind": "export", "service": "shop/cart", "ports": [{"name": "http", "port": 80, "protocol": "http"}]});
    let summary = json!({
        "kind": "summary", "service": "shop/cart", "zone": "a", "group": "g", "labels": {"app": "cart"},
        "identities": ["spiffe://west.mesh.test/ns/shop/sa/cart"], "weight": ready,
        "count": {"ready": ready, "draining": 0, "unready": 0, "unknown": 0},
    });
    let contents = [export, summary].map(|json| serde_json::from_value::<Content>(json).unwrap());
    let contents = contents.into_iter().chain([Content::ClusterInfo(ClusterInfo::default())]).map(Arc::new);
    let name: ClusterName = "west".parse().unwrap();
    Input::RemoteClusters(Arc::new(RemoteClusters {
        memberships: [(name.clone(), membership_of_west(1))].into(),
        contents: [(name, Arc::new(contents.collect()))].into(),
        ..RemoteClusters::default()
    }))
}

async fn await_endpoints(reconciler: &Handle, ready: u32) {
    let mut snapshots = reconciler.snapshots();
    let expected = format!(r#""usable":{ready}"#);
    let compiled = snapshots.wait_for(|snapshot| {
        let json = snapshot.as_ref().and_then(|snapshot| snapshot.slot("endpoints/shop/cart")?.json());
        json.is_some_and(|json| String::from_utf8_lossy(&json).contains(&expected))
    });
    let compiled = tokio::time::timeout(Duration::from_secs(60), compiled).await;
    assert!(matches!(compiled, Ok(Ok(_))), "the feed has no packed endpoints with {expected}");
}

/// Returns the keys of the resources of `shop/cart` that take more memory than their JSON.
fn unpacked(reconciler: &Handle) -> Vec<String> {
    let snapshot = reconciler.snapshots().borrow().clone().unwrap();
    let of_service: Vec<_> = snapshot.stored().filter(|one| one.key().ends_with("/shop/cart")).collect();
    assert!(of_service.len() >= 3, "it has at least a service, endpoints and a failover: {of_service:?}");
    of_service.iter().filter(|one| !one.slot().is_only_json()).map(|one| one.key().to_string()).collect()
}

#[tokio::test]
async fn an_import_stays_packed_through_changes_tables_and_the_catalog() {
    let directory = tempfile::tempdir().unwrap();
    let (mut task, reconciler) = Task::open(setup(directory.path()), Readiness::new().require("model")).unwrap();
    let observations = task.open_observations();
    tokio::spawn(task.run(Drain::new()));
    reconciler.send(west(1)).await;
    reconciler.send(Input::Sources(SourceSnapshot { loaded: true, ..SourceSnapshot::default() })).await;
    await_endpoints(&reconciler, 1).await;
    let is_listed = async {
        while !observations.take().await.and_then(|one| one.catalog).is_some_and(|(all, ..)| !all.entries.is_empty()) {
            observations.arrived().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), is_listed).await.expect("the catalog lacks the import");
    reconciler.send(west(2)).await;
    await_endpoints(&reconciler, 2).await;

    let table = async |table| reconciler.tables(Some(table)).await.unwrap();
    assert_eq!(table(LargeTable::Services).await.services[0].remote_usable["west"], 2);
    assert_eq!(table(LargeTable::Endpoints(None)).await.endpoints[0].endpoint, "2 of 2");
    assert_eq!(table(LargeTable::Dns).await.dns[0].name, "cart.shop.svc.clusterset.local");
    assert_eq!(table(LargeTable::Failover).await.failover.len(), 1);
    assert_eq!(unpacked(&reconciler), [] as [&str; 0]);
    let compiled = reconciler.outputs().compiled.borrow().clone().unwrap();
    assert!(compiled.imports.len() == 1 && compiled.imports.slots().all(|(_, import)| import.is_only_json()));

    assert!(reconciler.snapshots().borrow().as_ref().unwrap().get("service/shop/cart").is_some());
    assert_eq!(unpacked(&reconciler), ["service/shop/cart"], "a lookup unpacks only what it asks for");
}

#[tokio::test]
async fn a_cluster_that_is_ejected_and_joins_again_between_two_ticks_is_heard() {
    let directory = tempfile::tempdir().unwrap();
    let (task, _handle) = Task::open(setup(directory.path()), Readiness::new().require("model")).unwrap();
    let mut reconciler = task.reconciler;
    let west_with_key = |key: Option<u8>| {
        let memberships = key.map(|key| ("west".parse().unwrap(), membership_of_west(key))).into_iter().collect();
        Input::RemoteClusters(Arc::new(RemoteClusters { memberships, ..RemoteClusters::default() }))
    };
    let heartbeat = |number| {
        let content = serde_json::to_vec(&Content::Heartbeat(Heartbeat::default())).unwrap();
        Input::Heartbeat(SignedStatement { cluster: "west".into(), epoch: 1, number, content, ..Default::default() })
    };

    // The new installation has the same epoch as the old one, and counts from the start.
    for input in [west_with_key(Some(1)), heartbeat(500), west_with_key(None), west_with_key(Some(2)), heartbeat(1)] {
        reconciler.handle(input.into());
    }
    assert_eq!(reconciler.metrics.heartbeats_received.with_label_values(&[Via::Member.as_str()]).get(), 2);
}
