//! When HTTP/2 requests to another cluster share an inner connection, and when each gets one of its own.

use std::{collections::BTreeSet, net::SocketAddr};

use bytes::Bytes;
use h2::{RecvStream, client::SendRequest, server::SendResponse};
use hyper::{Request, Response};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

use crate::{
    gateways::URL,
    support::{Cluster, PORT, Sidecar, TIMEOUT, endpoint, eventually, gateway::Gateway, group, resources},
};

const AT_ONCE: usize = 8;

struct TestMesh {
    gateway: Gateway,
    client: SendRequest<Bytes>,
    /// The requests that have reached the application.
    arrived: mpsc::UnboundedReceiver<(Request<RecvStream>, SendResponse<Bytes>)>,
    _sidecars: [Sidecar; 2],
    _clusters: [Cluster; 2],
}

impl TestMesh {
    /// Starts a mesh whose path is free of loss, and sends small requests until they share their connections.
    async fn new(index: u8) -> Self {
        let east = Cluster::new("east", 156).with_gateway_at(index);
        let west = Cluster::new("west", 157);
        let server = endpoint(&west, "details-1", "details", index);
        let gateway = Gateway::start(east.gateway(), vec![("west", vec![("details-1", server.address)])]).await;
        let server = west.sidecar("details-1", "details", index, resources(&west, &[&east], vec![server], vec![]));
        let arrived = application(server.port(PORT)).await;
        let groups = vec![(&west, group(&west, "details", 1))];
        let sidecar = east.sidecar("curl", "curl", index, resources(&east, &[&west], vec![], groups));
        eventually("a subscription", || async { gateway.has_subscriber().then_some(()).ok_or("none".into()) }).await;
        gateway.send_loss_free("west", true);
        let connect = || async { TcpStream::connect(sidecar.port(15080)).await.map_err(|error| error.to_string()) };
        let (client, connection) = h2::client::handshake(eventually("the proxy", connect).await).await.unwrap();
        tokio::spawn(connection);
        let mut mesh = Self { gateway, client, arrived, _sidecars: [sidecar, server], _clusters: [east, west] };
        mesh.exchange(1, 10).await;
        mesh
    }

    /// Has this many requests in flight at once, and answers each with `size` bytes.
    async fn exchange(&mut self, count: usize, size: usize) {
        let mut responses = Vec::new();
        let mut held = Vec::new();
        for _ in 0..count {
            let mut client = self.client.clone().ready().await.unwrap();
            responses.push(client.send_request(Request::get(URL).body(()).unwrap(), true).unwrap().0);
            held.push(tokio::time::timeout(TIMEOUT, self.arrived.recv()).await.unwrap().unwrap());
        }
        for (_, mut respond) in held {
            respond.send_response(Response::new(()), false).unwrap().send_data(vec![0; size].into(), true).unwrap();
        }
        let mut statuses = BTreeSet::new();
        for response in responses {
            let mut response = response.await.unwrap();
            statuses.insert(response.status().as_u16());
            while let Some(data) = response.body_mut().data().await {
                response.body_mut().flow_control().release_capacity(data.unwrap().len()).unwrap();
            }
        }
        assert_eq!(statuses, [200].into());
    }

    async fn expect_sharing(&mut self) {
        let before = self.gateway.requested_streams();
        for _ in 0..20 {
            self.exchange(AT_ONCE, 10).await;
        }
        // A second connection is always kept warm, and one more may precede the news of the path.
        assert!(self.gateway.requested_streams() <= before + 2, "{}", self.gateway.requested_streams());
    }

    async fn expect_spreading(&mut self) {
        let spreading = async {
            while self.gateway.streams("first") < AT_ONCE {
                self.exchange(AT_ONCE, 10).await;
            }
        };
        tokio::time::timeout(TIMEOUT, spreading).await.expect("each request gets a connection");
    }
}

async fn application(address: SocketAddr) -> mpsc::UnboundedReceiver<(Request<RecvStream>, SendResponse<Bytes>)> {
    let listener = TcpListener::bind(address).await.unwrap();
    let (sender, arrived) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let sender = sender.clone();
            tokio::spawn(async move {
                let Ok(mut connection) = h2::server::handshake(tcp).await else { return };
                while let Some(Ok(request)) = connection.accept().await {
                    let _ = sender.send(request);
                }
            });
        }
    });
    arrived
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_requests_share_a_connection_until_the_path_loses_packets() {
    let mut mesh = TestMesh::new(41).await;
    mesh.expect_sharing().await;
    mesh.gateway.send_loss_free("west", false);
    mesh.expect_spreading().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_requests_share_no_connection_after_a_large_body() {
    let mut mesh = TestMesh::new(42).await;
    mesh.expect_sharing().await;
    mesh.exchange(1, 50_000).await;
    mesh.expect_spreading().await;
}
