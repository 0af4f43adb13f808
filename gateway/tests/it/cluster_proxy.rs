//! TCP streams to endpoints without a sidecar, which a gateway reaches through the replicas of the cluster proxy.

use std::{collections::BTreeSet, net::SocketAddr};

use bytes::BytesMut;
use isthmus_gateway::{frame_reader, transport::Transport};
use isthmus_mesh::{
    model::{
        Reach, Resource,
        cluster_proxy::{Replicas, ServedEndpoints},
    },
    statement::Consumers,
};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, open_response::Outcome},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
};

use crate::{
    legs::further_leg,
    links::link::Link,
    support::{Call, call, echo, header, reviews, service},
};

/// Moves these endpoints of `reviews` into the resource of the cluster proxy.
pub fn without_sidecars(mut resources: Vec<Resource>, ids: &[&str]) -> Vec<Resource> {
    let mut endpoints = vec![];
    for resource in &mut resources {
        if let Resource::Endpoints(all) = resource {
            endpoints.extend(all.local.iter().filter(|endpoint| ids.contains(&endpoint.id.as_str())).cloned());
            all.local.retain(|endpoint| !ids.contains(&endpoint.id.as_str()));
        }
    }
    endpoints.iter_mut().for_each(|endpoint| endpoint.reach = Reach::Address);
    resources.push(Resource::ClusterProxyEndpoints(ServedEndpoints { service: service(), endpoints }));
    resources
}

/// Starts a replica that answers with its name, the endpoint in the header, and the bytes behind the header.
async fn replica(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = BytesMut::new();
                let frame = frame_reader::next(&mut tcp, &mut buffer).await.ok()?;
                let header: Header = frame::decode(Kind::Header, frame).unwrap();
                let mut answer = format!("{name} {} ", header.endpoint_id).into_bytes();
                answer.extend_from_slice(&buffer);
                tcp.read_to_end(&mut answer).await.ok()?;
                tcp.write_all(&answer).await.ok()
            });
        }
    });
    address
}

/// Returns a socket that holds a port and refuses all connections to it.
fn refusing() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

fn replicas(addresses: &[SocketAddr]) -> [Resource; 1] {
    [Resource::ClusterProxyReplicas(Replicas { addresses: addresses.to_vec() })]
}

async fn call_west(link: &Link) -> Call {
    call(&link.east, link.east_gateway.local, &header("west"), b"hello").await
}

#[tokio::test]
async fn streams_spread_over_the_replicas_that_answer_and_need_at_least_one() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let west = &link.west_gateway;
    west.apply(without_sidecars(reviews(Consumers::All, &[("plain", echo().await)]), &["plain"]));
    assert_eq!(call_west(&link).await.outcome(), "no_endpoint", "the gateway never connects to the pod itself");

    let dead = refusing();
    west.apply(replicas(&[dead.local_addr().unwrap(), replica("a").await, replica("b").await]));
    let mut answers = BTreeSet::new();
    for _ in 0..40 {
        let call = call_west(&link).await;
        assert_eq!(call.outcome(), "accepted", "{:?}", call.answer);
        answers.insert(String::from_utf8(call.finish().await).unwrap());
    }
    assert_eq!(Vec::from_iter(answers), ["a plain hello", "b plain hello"]);

    west.context.snapshots.apply([], &[Replicas::KEY.into()]);
    assert_eq!(call_west(&link).await.outcome(), "no_endpoint");
    west.apply(replicas(&[replica("a").await]));
    west.context.snapshots.apply([], &[ServedEndpoints::key(&service())]);
    assert_eq!(call_west(&link).await.outcome(), "no_endpoint");
}

#[tokio::test]
async fn an_endpoint_with_a_sidecar_takes_over_if_no_replica_answers() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let dead = refusing();
    let endpoints = [("plain", dead.local_addr().unwrap()), ("meshed", echo().await)];
    link.west_gateway.apply(without_sidecars(reviews(Consumers::All, &endpoints), &["plain"]));
    link.west_gateway.apply(replicas(&[dead.local_addr().unwrap()]));
    let plain_first = Header { avoid: vec!["meshed".into()], ..header("west") };
    let call = call(&link.east, link.east_gateway.local, &plain_first, b"hello").await;
    assert_eq!(call.finish().await, b"hello");
}

#[tokio::test]
async fn the_endpoints_of_a_service_without_tcp_ports_accept_no_stream() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let mut resources = reviews(Consumers::All, &[("plain", echo().await), ("meshed", echo().await)]);
    for resource in &mut resources {
        if let Resource::Endpoints(all) = resource {
            all.local.iter_mut().for_each(|endpoint| endpoint.targets.clear());
        }
    }
    link.west_gateway.apply(without_sidecars(resources, &["plain"]));
    link.west_gateway.apply(replicas(&[replica("a").await]));
    assert_eq!(call_west(&link).await.outcome(), "no_endpoint");
}

#[tokio::test]
async fn a_further_leg_reaches_the_replica_of_the_first_leg() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    link.west_gateway.apply(without_sidecars(reviews(Consumers::All, &[("plain", echo().await)]), &["plain"]));
    link.west_gateway.apply(replicas(&[replica("a").await, replica("b").await]));
    for _ in 0..16 {
        let first = call_west(&link).await;
        let Outcome::Accept(accept) = &first.answer else { panic!("{:?}", first.answer) };
        let leg = Header { replica: accept.replica, ..further_leg("plain") };
        let second = call(&link.east, link.east_gateway.local, &leg, b"").await;
        assert_eq!(first.finish().await[0], second.finish().await[0]);
    }
}
