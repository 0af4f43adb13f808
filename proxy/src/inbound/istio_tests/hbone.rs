//! HBONE in both directions, and calls that pass a waypoint.

use std::net::{IpAddr, SocketAddr};

use isthmus_http::{Exchange, Headers, Method, RequestHead, Transport, Version, http2};
use isthmus_mesh::{
    model::{
        Resource,
        istio::{Proxy, Waypoint},
        security::{
            MtlsMode, Target,
            waypoint::{Account, BoundPorts},
        },
    },
    ports,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::TlsConnector;

use super::{
    authority::Authority,
    envoy::{self, Listener},
    run,
    sidecar::{Sidecar, account, allow, get, http_application, only_cart, pod, security, tcp_application},
};
use crate::{
    protocol::body_tunnel::Tunnel,
    routing::forward::connect_by_address,
    upstream::{dial::Dial, inner_protocol::InnerProtocol, tls_transport::TlsTransport},
};

async fn hbone_port(sidecar: &Sidecar) -> SocketAddr {
    sidecar.capture(([127, 0, 0, 1], ports::HBONE).into()).await
}

/// Asks for a tunnel as a service account of `shop`. Returns the status, and the tunnel.
async fn connect(istio: &Authority, account: &str, to: SocketAddr, authority: &str) -> (u16, Box<dyn Transport>) {
    let server = ["spiffe://cluster.local/ns/shop/sa/db".parse().unwrap()].into();
    let config = istio.identity(&format!("cluster.local/ns/shop/sa/{account}")).client_config(server, &[b"h2"]);
    let stream = TlsConnector::from(config).connect(to.ip().into(), TcpStream::connect(to).await.unwrap()).await;
    let stream = Box::new(TlsTransport::with_istio(stream.unwrap().into(), Default::default()));
    let connection = http2::Connection::new(stream, (), http2::Settings::Generous).await.unwrap();
    let head = RequestHead {
        method: Method::CONNECT,
        target: isthmus_http::Target::new(authority.as_bytes()),
        version: Version::Http2,
        scheme: None,
        headers: Headers::new(),
        is_upgrade: false,
    };
    let (tunnel, body, inlet) = Tunnel::with_ends();
    let response = connection.send(&head, &[], body, &Exchange::default()).await.unwrap();
    inlet.attach(response.body);
    (response.status.as_u16(), Box::new(tunnel))
}

/// Checks that the application greets, and that it sees the end of the client's bytes.
async fn assert_echoes(mut stream: impl Transport) {
    assert_eq!(stream.read_u8().await.unwrap(), b'+');
    let sent = vec![0; 3 << 20];
    let mut echoed = vec![];
    let (mut reader, mut writer) = tokio::io::split(stream);
    let writing = async { writer.write_all(&sent).await.and(writer.shutdown().await) };
    tokio::try_join!(writing, reader.read_to_end(&mut echoed)).unwrap();
    assert_eq!(echoed.len(), sent.len());
}

#[tokio::test]
async fn envoy_reaches_the_application_through_a_tunnel() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let mut cluster = envoy::tls_cluster("db", hbone_port(&sidecar).await, &istio.tls_context("cart", &["h2"]), "");
        cluster["typed_extension_protocol_options"] = json!({"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
            "explicit_http_config": {"http2_protocol_options": {}},
        }});
        let listeners = [(10000, tcp_application().await), (10001, http_application().await)].map(|(port, to)| {
            let chain = envoy::tcp_chain("db", json!({"tunneling_config": {"hostname": to.to_string()}}));
            Listener { address: ([127, 72, 0, 5], port).into(), chains: vec![chain] }
        });
        let _envoy = envoy::start(&listeners, &[cluster]).await;
        assert_echoes(TcpStream::connect(listeners[0].address).await.unwrap()).await;
        let (_, seen) =
            get(Box::new(TcpStream::connect(listeners[1].address).await.unwrap()), Version::Http11, &[]).await;
        assert!(seen.contains("URI=spiffe://cluster.local/ns/shop/sa/cart"), "{seen}");
        assert_eq!(sidecar.count("isthmus_istio_connections_total", &["inbound", "hbone"]), 2);
    })
    .await;
}

#[tokio::test]
async fn a_tunnel_leads_only_to_this_pods_application() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = hbone_port(&sidecar).await;
        let port = tcp_application().await.port();
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        for (authority, expected) in [
            (format!("127.0.0.1:{port}"), 200),
            (format!("127.72.0.6:{port}"), 400),
            (format!("localhost:{port}"), 400),
            (format!("other.shop.svc.cluster.local:{port}"), 400),
            (format!("127.0.0.1:{}", ports::ADMIN), 400),
            (format!("127.0.0.1:{}", ports::HBONE), 400),
            (closed.local_addr().unwrap().to_string(), 503),
        ] {
            assert_eq!(connect(&istio, "cart", to, &authority).await.0, expected, "{authority}");
        }
        // At a port without a declared protocol, a client that may not use TCP could still send requests.
        let (_, tunnel) = connect(&istio, "thief", to, &http_application().await.to_string()).await;
        assert_eq!(get(tunnel, Version::Http11, &[]).await.0.status.as_u16(), 403);
    })
    .await;
}

#[tokio::test]
async fn a_call_from_istios_waypoint_is_not_judged_by_the_waypoints_policies_again() {
    run(async {
        let istio = Authority::start();
        let everywhere = || vec![Target::default()];
        let of_workload = vec![allow("waypoint", everywhere())];
        let Resource::Security(mut policies) = security(MtlsMode::Strict, of_workload) else { panic!("another kind") };
        let account = Account { namespace: "shop", name: "waypoint" }.into();
        policies.waypoints.bindings.push(BoundPorts { target: Target::default(), account, serves_ingress: false });
        policies.waypoints.authorization.push(allow("cart", everywhere()));
        let sidecar = Sidecar::start(&istio, vec![Resource::Security(policies)]).await;
        let to = hbone_port(&sidecar).await;
        let application = http_application().await.to_string();
        for (account, expected) in [("waypoint", 200), ("cart", 200), ("thief", 403)] {
            let (_, tunnel) = connect(&istio, account, to, &application).await;
            assert_eq!(get(tunnel, Version::Http11, &[]).await.0.status.as_u16(), expected, "{account}");
        }
    })
    .await;
}

#[tokio::test]
async fn an_ambient_pod_and_a_service_behind_a_waypoint_are_reached_through_tunnels() {
    run(async {
        let istio = Authority::start();
        let [cart, waypoint, gone]: [IpAddr; 3] = [7, 8, 9].map(|last| [127, 72, 0, last].into());
        let cluster_ip: IpAddr = [127, 72, 0, 10].into();
        let service = Waypoint {
            service: "shop/cart".parse().unwrap(),
            addresses: vec![cluster_ip],
            account: account("waypoint"),
            pods: vec![gone, waypoint],
            serves_ingress: false,
            bound_pods: vec![],
        };
        let bound: IpAddr = [127, 72, 0, 11].into();
        let name = "shop/waypoint".parse().unwrap();
        let of_pods = Waypoint { service: name, addresses: vec![], bound_pods: vec![bound], ..service.clone() };
        let resources = vec![pod("cart", cart, Proxy::Ztunnel), Resource::IstioWaypoint(Box::new(service)), pod("bound", bound, Proxy::Ztunnel), Resource::IstioWaypoint(Box::new(of_pods))];
        let sidecar = Sidecar::start(&istio, resources).await;
        let served = [("cart", cart, cart.to_string()), ("waypoint", waypoint, format!("{cluster_ip}|{bound}"))];
        let listeners = served.map(|(account, own, served)| {
            let authority = json!({"name": ":authority", "string_match": {"safe_regex": {"regex": format!("({served}):80")}}});
            let baggage = json!({"name": "baggage", "string_match": {"contains": "k8s.namespace.name=shop"}});
            let route = json!({
                "match": {"connect_matcher": {}, "headers": [authority, baggage]},
                "route": {"cluster": "application", "upgrade_configs": [{"upgrade_type": "CONNECT", "connect_config": {}}]},
            });
            let chain = envoy::with_tls(envoy::http_chain(&route), &istio.tls_context(account, &["h2"]), &["h2"]);
            Listener { address: (own, ports::HBONE).into(), chains: vec![chain] }
        });
        let _envoy = envoy::start(&listeners, &[envoy::cluster("application", tcp_application().await)]).await;
        let connect = |to: SocketAddr| connect_by_address(&sidecar.worker, Dial::external(to), InnerProtocol::Tcp);

        for (address, account) in [(cart, "sa/cart"), (cart, "sa/cart"), (cluster_ip, "sa/waypoint"), (bound, "sa/waypoint")] {
            let (stream, peer) = connect((address, 80).into()).await.unwrap();
            assert!(peer.labels().principal().ends_with(account));
            assert_echoes(stream).await;
        }
        let error = connect((cart, 81).into()).await.err().unwrap().to_string();
        assert!(error.contains("refuses the tunnel with 404"), "{error}");
    })
    .await;
}
