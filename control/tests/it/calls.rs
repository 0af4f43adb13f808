//! Control remembers the calls that proxies report.

use isthmus_runtime::{grpc, tls::AllowedPeers};
use isthmus_wire::{
    feed::{CallReport, Report, ReportedCall, Role},
    replicas::{FollowRequest, replica_event::Event, replicas_client::ReplicasClient},
};

use crate::support::{TestCluster, registration, until, within};

const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop}, \
                       spec: {selector: {app: cart}, ports: [{port: 80}]}}";

#[tokio::test(flavor = "multi_thread")]
async fn a_call_outlasts_its_pod_and_a_restart_and_is_handed_to_a_new_replica() {
    let cluster = TestCluster::new(72);
    cluster.write("cart.yaml", SERVICE);
    let control = cluster.start();
    let client = cluster.subscribe(&cluster.identity("shop", "default", "cart-1").await, Role::Proxy, "cart-1");
    within(client.reporter.connected().wait_for(|is_connected| *is_connected)).await.unwrap();
    let calls = vec![ReportedCall { host: "pay.test".into(), port: 443, ..ReportedCall::default() }];
    client.reporter.report(Report { calls: Some(CallReport { calls, ..CallReport::default() }), ..Report::default() });
    let has_call_of = async |caller: &str| {
        cluster.rows("/api/calls").await.iter().any(|row| row["caller"] == caller && row["call"]["host"] == "pay.test")
    };
    until("the call of a pod that is no endpoint yet", || has_call_of("shop/default")).await;
    client.reporter.register(registration("cart-1", "shop", "cart", "127.72.11.1:15006"));
    until("the call of its service", || has_call_of("shop/cart")).await;
    client.disconnect();
    control.stop().await;

    let control = cluster.start();
    until("the call after a restart", || has_call_of("shop/cart")).await;
    let replica = cluster.identity("isthmus-system", "control", "control-2").await;
    let channel = grpc::channel(&replica, cluster.control(), AllowedPeers::only(replica.spiffe()));
    let mut events = ReplicasClient::new(channel).follow(FollowRequest::default()).await.unwrap().into_inner();
    let handed = loop {
        if let Some(Event::Calls(file)) = within(events.message()).await.unwrap().unwrap().event {
            break String::from_utf8(file).unwrap();
        }
    };
    assert!(handed.contains("pay.test"), "{handed}");
    control.stop().await;
}
