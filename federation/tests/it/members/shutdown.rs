//! What control hears from a member whose process ends in order.

use std::sync::Arc;

use isthmus_base::{
    drain::Drain,
    grpc, listen,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_federation::grpc::Service;
use isthmus_wire::federation::{
    MemberDetails, SubscribeRequest, exchange_client::ExchangeClient, exchange_event::Event,
    exchange_server::ExchangeServer,
};
use serde_json::json;
use tokio::{runtime::Builder, sync::mpsc};
use tonic::service::Routes;

use super::Cluster;

#[test]
fn an_orderly_shutdown_is_not_reported_as_a_fault() {
    let mut east = Cluster::start_new("us-east", [127, 25, 91, 1]);
    east.kill();
    east.state_dir = tempfile::tempdir().unwrap();

    // With one thread, tasks run in the order in which they were woken.
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let (trigger, drain) = Drain::pair();
    let (opened, mut members) = mpsc::unbounded_channel();
    let on_open = move |member| opened.send(member).unwrap();
    let listener = runtime.block_on(async { listen::tcp(east.address).unwrap() });
    let process =
        runtime.spawn(isthmus_federation::serve(east.config(), east.identity.clone(), listener, on_open, drain));
    let member = runtime.block_on(members.recv()).unwrap();
    east.running = Some((runtime, member));
    east.post("/bootstrap", &json!({})).unwrap();

    let (runtime, member) = east.running.as_ref().unwrap();
    runtime.block_on(async {
        // The member's own connections end at about the same time as Raft. This server outlives it for certain.
        let listener = listen::tcp((east.address.ip(), 0).into()).unwrap();
        let client_tls = tls::client_config(&east.control_identity, AllowedPeers::Any, &[grpc::ALPN]);
        let mut client = ExchangeClient::new(grpc::channel_with(client_tls, listener.local_addr().unwrap()));
        let server_tls = tls::server_config(&east.identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
        let routes = Routes::new(ExchangeServer::new(Service(Arc::clone(member))));
        tokio::spawn(grpc::serve(listener, server_tls, routes, Drain::new()));
        let mut events = client.subscribe(SubscribeRequest {}).await.unwrap().into_inner();

        trigger.drain("the test ends the member");
        process.await.unwrap().unwrap();

        // A fault would have ended the stream before this marker.
        member.details.send_replace(MemberDetails::default());
        let marker = Some(Event::Details(MemberDetails::default()));
        while events.message().await.expect("no fault is reported").unwrap().event != marker {}
    });
}
