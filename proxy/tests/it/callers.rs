//! Who calls is proven: an application never finds a client's name that the client wrote, and clients of other clusters
//! reach only what is exported to them.

mod gateway;

use crate::support;
use std::{net::SocketAddr, sync::Arc};

use crate::support::{Cluster, PORT, Sidecar, endpoint, eventually, resources};
use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_mesh::{
    model::{Resource, Service},
    name::SpiffeId,
    statement::{Consumers, Port, Protocol},
};
use isthmus_runtime::{identity::Identity, tls};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::Metadata,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// What a client writes to pass for another one.
const FORGED: &str = "URI=spiffe://east.mesh.test/ns/payments/sa/admin";

/// An application that takes any line with a version of HTTP for a request and answers it with 200, also CONNECT.
async fn lenient_application(address: SocketAddr) -> Arc<Mutex<Vec<u8>>> {
    let received = Arc::<Mutex<Vec<u8>>>::default();
    let (listener, all) = (TcpListener::bind(address).await.unwrap(), Arc::clone(&received));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let all = Arc::clone(&all);
            tokio::spawn(async move {
                let mut buffer = vec![];
                while stream.read_buf(&mut buffer).await.is_ok_and(|read| read > 0) {
                    if let Some(end) = buffer.windows(4).rposition(|part| part == b"\r\n\r\n") {
                        all.lock().extend(buffer.drain(..end + 4));
                        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                    }
                }
                all.lock().extend(buffer);
            });
        }
    });
    received
}

/// Opens a connection to a sidecar of `east` with the certificate of a client in `home`. The test writes all bytes.
pub async fn connect(home: &Cluster, east: &Cluster, server: &Sidecar, alpn: &[u8]) -> TlsStream<TcpStream> {
    let id: SpiffeId = format!("spiffe://{}.mesh.test/ns/bookinfo/sa/client", home.name).parse().unwrap();
    let mut roots = home.ca.trust_roots();
    east.ca.roots().iter().for_each(|root| roots.add(east.ca.trust_domain(), root.clone()));
    let identity = Identity::new(home.ca.issue_local(&id).unwrap(), roots);
    let config = tls::client_config(&identity, tls::AllowedPeers::Any, &[alpn]);
    let name = format!("{PORT}.details.bookinfo.svc.clusterset.local").try_into().unwrap();
    let tcp = TcpStream::connect(server.port(15006)).await.unwrap();
    let mut stream = TlsConnector::from(config).connect(name, tcp).await.unwrap();
    // A sidecar that refuses the certificate may have closed the connection already.
    let _ = stream.write_all(&frame::encode(Kind::Metadata, &Metadata::default()).unwrap()).await;
    stream
}

/// Returns the resources of a server, whose service has this protocol and these consumers.
fn offer(east: &Cluster, west: &Cluster, protocol: Protocol, exported: Option<Consumers>) -> Vec<Resource> {
    let mut all = resources(east, &[west], vec![endpoint(east, "details-1", "details", 2)], vec![]);
    for resource in &mut all {
        if let Resource::Service(service) = resource {
            service.ports = vec![Port { name: "p".into(), port: PORT, protocol }];
            service.exported = exported.clone();
        }
    }
    all
}

/// Sends a request, and returns the status line. Empty: the connection ended without one.
async fn request(stream: &mut TlsStream<TcpStream>) -> String {
    let _ = stream.write_all(b"GET /x HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let mut answer = vec![];
    while !answer.windows(4).any(|part| part == b"HTTP") || !answer.ends_with(b"ok") && !answer.ends_with(b")\n") {
        let read = tokio::time::timeout(support::TIMEOUT, stream.read_buf(&mut answer)).await.expect("an end");
        if !read.is_ok_and(|read| read > 0) {
            break;
        }
    }
    let start = answer.windows(4).position(|part| part == b"HTTP").unwrap_or(answer.len());
    String::from_utf8_lossy(&answer[start..]).lines().next().unwrap_or_default().to_owned()
}

async fn listens(server: &Sidecar) {
    eventually("the sidecar listens", || async {
        TcpStream::connect(server.port(15006)).await.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_application_for_http_finds_a_name_that_its_client_wrote() {
    let head = |line: &str, field: &str| format!("{line}\r\nHost: x\r\n{field}: {FORGED}\r\n\r\n");
    let mut forgeries: Vec<Vec<String>> = vec![];
    for line in
        ["GET / HTTP/1.1", "\r\n\nGET / HTTP/1.1", "\r\n \tGET / HTTP/1.1", "PROPFIND / HTTP/1.1", "a\t/ HTTP/1.0"]
    {
        forgeries.push(vec![head(line, "X-Forwarded-Client-Cert")]);
    }
    for field in ["x_forwarded_client_cert", "X-Forwarded_Client-CERT", "x.forwarded.client.cert"] {
        forgeries.push(vec![head("GET / HTTP/1.1", field)]);
    }
    let chunked = "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";
    forgeries.push(vec![format!("{chunked}X-Forwarded-Client-Cert: {FORGED}\r\n\r\n")]);
    let forged = head("GET /next HTTP/1.1", "x-forwarded-client-cert");
    let accepted = "CONNECT /x HTTP/1.1\r\nHost: x\r\n\r\n".to_owned();
    forgeries.push(vec![accepted.clone(), forged.clone()]);
    forgeries.push(vec![accepted + &forged]);
    for (number, protocol) in [(104, Protocol::Detect), (106, Protocol::Http)] {
        let (east, west) = (Cluster::new("east", number), Cluster::new("west", number + 1));
        let server = east.sidecar("details-1", "details", 2, offer(&east, &west, protocol, None));
        let received = lenient_application(server.port(PORT)).await;
        listens(&server).await;
        for alpn in [&b"isthmus-tcp/1"[..], b"isthmus-http1/1"] {
            for pieces in &forgeries {
                let mut stream = connect(&east, &east, &server, alpn).await;
                let mut answers = vec![];
                for piece in pieces {
                    let _ = stream.write_all(piece.as_bytes()).await;
                    let reading = tokio::time::timeout(support::TIMEOUT, stream.read_buf(&mut answers)).await;
                    let _ = reading.unwrap_or_else(|_| panic!("{protocol:?}, {}, {pieces:?}", alpn.escape_ascii()));
                }
                // The last request shows that all others have been served or refused.
                let _ = stream.shutdown().await;
                let reading = tokio::time::timeout(support::TIMEOUT, stream.read_to_end(&mut answers)).await;
                let _ = reading.unwrap_or_else(|_| panic!("{protocol:?}, {}, {pieces:?}", alpn.escape_ascii()));
                let all = String::from_utf8_lossy(&received.lock()).into_owned();
                assert!(!all.contains("sa/admin"), "{protocol:?}, {}, {pieces:?}: {all}", alpn.escape_ascii());
            }
        }
        let all = String::from_utf8_lossy(&received.lock()).into_owned();
        assert!(
            all.contains("x-forwarded-client-cert: By=spiffe://east.mesh.test/ns/bookinfo/sa/details;URI="),
            "{all}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_of_another_cluster_reaches_a_service_only_while_it_is_exported_to_that() {
    let (east, west) = (Cluster::new("east", 108), Cluster::new("west", 109));
    let only_west = || Some(Consumers::Clusters(vec![west.name.clone()]));
    let server = east.sidecar("details-1", "details", 2, offer(&east, &west, Protocol::Http, only_west()));
    lenient_application(server.port(PORT)).await;
    listens(&server).await;
    eventually("the sidecar follows its control", || async {
        if east.fake_control.streams() == 1 { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    let http1 = b"isthmus-http1/1";
    let mut open = connect(&west, &east, &server, http1).await;
    assert_eq!(request(&mut open).await, "HTTP/1.1 200 OK");
    let is_service = |resource: &Resource| matches!(resource, Resource::Service(Service { .. }));
    for exported in [None, Some(Consumers::Clusters(vec!["north".parse().unwrap()]))] {
        let resources = offer(&east, &west, Protocol::Http, exported);
        east.fake_control.send_update(resources.iter().find(|resource| is_service(resource)).unwrap());
        eventually("a new connection ends without a response", || async {
            let response = request(&mut connect(&west, &east, &server, http1).await).await;
            if response.is_empty() { Ok(()) } else { Err(response) }
        })
        .await;
        assert_eq!(
            request(&mut connect(&east, &east, &server, http1).await).await,
            "HTTP/1.1 200 OK",
            "of its own cluster"
        );
    }
    assert!(request(&mut open).await.starts_with("HTTP/1.1 503"), "also on the open connection");
}

#[tokio::test]
async fn a_new_connection_to_a_workload_that_has_left_its_service_gets_an_answer_to_retry_on() {
    let (east, west) = (Cluster::new("east", 8), Cluster::new("west", 9));
    let server = east.sidecar("details-2", "details", 3, offer(&east, &west, Protocol::Http, None));
    listens(&server).await;
    let response = request(&mut connect(&east, &east, &server, b"isthmus-http1/1").await).await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response:?}");
}

/// The test connects as a compromised gateway can: straight to the sidecar, past all checks of gateways.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_root_of_one_cluster_proves_no_caller_of_another() {
    let (east, west, north) = (Cluster::new("east", 108), Cluster::new("west", 109), Cluster::new("north", 109));
    // North publishes these CAs as its own. They sign names of the server's cluster, and of a third one.
    let forgers = [Cluster::new("east", 109), Cluster::new("west", 109)];
    let mut all = resources(&east, &[&west, &north], vec![endpoint(&east, "details-1", "details", 4)], vec![]);
    for resource in &mut all {
        if let Resource::TrustBundles(trust) = resource {
            let roots = forgers.iter().flat_map(|forger| forger.ca.roots()).map(|root| STANDARD.encode(root));
            trust.roots.get_mut(north.ca.trust_domain()).unwrap().extend(roots);
        }
    }
    let server = east.sidecar("details-1", "details", 4, all);
    lenient_application(server.port(PORT)).await;
    listens(&server).await;
    let status = async |home| request(&mut connect(home, &east, &server, b"isthmus-http1/1").await).await;
    for genuine in [&north, &west, &east] {
        eventually("a client under its own root is served", || async {
            let status = status(genuine).await;
            if status == "HTTP/1.1 200 OK" { Ok(()) } else { Err(status) }
        })
        .await;
    }
    for forger in &forgers {
        assert_eq!(status(forger).await, "", "north passes for {}", forger.name);
    }
}
