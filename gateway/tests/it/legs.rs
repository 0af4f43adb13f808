//! What gateways do for movable streams: they check each further leg, and tell the end of a proxy from the loss of a way.

use std::io::ErrorKind;

use isthmus_gateway::transport::Transport;
use isthmus_mesh::{
    model::{EndpointState, Resource, TransitExclusion},
    statement::Consumers,
};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, Resume},
};
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpSocket, TcpStream},
    time::Instant,
};

use crate::{
    links::link::Link,
    support::{LIMIT, call, call_once, echo, header, reviews, service},
};

pub fn further_leg(endpoint: &str) -> Header {
    let resume = Resume { stream: vec![7; 16], leg: 1, ..Resume::default() };
    Header { movable: true, endpoint_id: endpoint.into(), resume: Some(resume), ..header("west") }
}

#[tokio::test]
async fn a_further_leg_reaches_a_draining_endpoint_and_passes_all_checks() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let open = async |header: &Header| call(&link.east, link.east_gateway.local, header, b"").await;
    let endpoints = [("leaving", echo().await)];
    let mut resources = reviews(Consumers::All, &endpoints);
    let Resource::Endpoints(all) = &mut resources[1] else { panic!("the endpoints come second") };
    all.local[0].state = EndpointState::Draining;
    link.west_gateway.apply(resources);
    let leg = further_leg("leaving");
    let request = frame::encode(Kind::Resume, leg.resume.as_ref().unwrap()).unwrap();
    assert_eq!(open(&leg).await.finish().await, request.to_vec());
    assert_eq!(open(&Header { resume: None, ..leg.clone() }).await.outcome(), "no_endpoint");
    assert_eq!(open(&Header { resume: Some(Resume::default()), ..leg.clone() }).await.outcome(), "forbidden");
    assert_eq!(open(&further_leg("gone")).await.outcome(), "no_endpoint");

    link.west_gateway.apply(reviews(Consumers::Clusters(vec!["north".parse().unwrap()]), &endpoints));
    assert_eq!(open(&leg).await.outcome(), "not_exported");
    let exclusion = TransitExclusion { service: service(), clusters: [link.west.name.clone()].into() };
    link.east_gateway.apply([Resource::TransitExclusion(exclusion)]);
    assert_eq!(open(&leg).await.outcome(), "forbidden");
}

#[tokio::test]
async fn the_client_of_a_further_leg_hears_that_the_servers_proxy_does_not_answer() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    // This connection fills the backlog, so the kernel ignores all others.
    let _waiting = TcpStream::connect(address).await.unwrap();
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    link.west_gateway.apply(reviews(Consumers::All, &[("silent", address)]));
    let until = Instant::now() + LIMIT;
    loop {
        let call = call_once(&link.east, link.east_gateway.local, &further_leg("silent"), b"").await;
        if call.outcome() == "timeout" {
            return assert!(call.detail().starts_with("endpoint silent of"), "{:?}", call.answer);
        }
        // If this machine stalls, the local gateway gives up first.
        assert!(Instant::now() < until, "{:?}", call.answer);
    }
}

#[tokio::test]
async fn only_a_movable_stream_passes_the_reset_of_its_client_on_as_an_end() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    for (movable, expected) in [(true, Ok(0)), (false, Err(ErrorKind::ConnectionReset))] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        link.west_gateway.apply(reviews(Consumers::All, &[("one", listener.local_addr().unwrap())]));
        let header = Header { movable, last_resort: true, deadline_ms: 60_000, ..header("west") };
        let client = call(&link.east, link.east_gateway.local, &header, b"").await;
        let (mut server, _) = listener.accept().await.unwrap();
        client.tcp.set_zero_linger().unwrap();
        drop(client);
        assert_eq!(server.read(&mut [0; 8]).await.map_err(|error| error.kind()), expected);
    }
}
