//! The mutual TLS of Istio's sidecars, in both directions.

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
};

use isthmus_http::{
    Body, Exchange, Request, Version,
    headers::{CLIENT_CERTIFICATE, FORWARDED_PROTO},
};
use isthmus_mesh::{
    model::{CapturedPorts, istio::Proxy, security::MtlsMode},
    statement::Protocol,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use super::{
    authority::Authority,
    envoy::{self, Listener},
    run,
    sidecar::{
        Sidecar, get, http_application, listen, only_cart, pod, request_head, security, tcp_application, text_of,
    },
};
use crate::{
    inbound::istio::version_for_application,
    protocol::detect::read_client_hello,
    routing::forward::{connect_by_address, send_plain},
    upstream::{dial::Dial, inner_protocol::InnerProtocol},
    worker::istio::metadata,
};

const SERVER_NAME: &str = "outbound_.9080_.v1_.db.shop.svc.cluster.local";
const TCP: &[&str] = &["istio-peer-exchange", "istio"];
const HTTP1: &[&str] = &["istio-http/1.1", "istio", "http/1.1"];

/// A client in Istio's mesh: its service account, its ALPN list, and the address that it calls.
struct Client(&'static str, &'static [&'static str], SocketAddr);

/// Starts Envoy, and returns it with an address for each client at which plaintext enters.
async fn clients(istio: &Authority, at: [u8; 4], clients: &[Client]) -> (tokio::process::Child, Vec<SocketAddr>) {
    let mut listeners = vec![];
    let mut clusters = vec![];
    for (Client(account, alpn, to), port) in clients.iter().zip(10000..) {
        let name = port.to_string();
        clusters.push(envoy::tls_cluster(&name, *to, &istio.tls_context(account, alpn), SERVER_NAME));
        listeners.push(Listener { address: (at, port).into(), chains: vec![envoy::tcp_chain(&name, json!({}))] });
    }
    (envoy::start(&listeners, &clusters).await, listeners.iter().map(|listener| listener.address).collect())
}

#[tokio::test]
async fn requests_with_each_of_istios_alpn_lists_are_judged_by_their_principal() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = sidecar.capture(http_application().await).await;
        let cases = [
            (Client("cart", HTTP1, to), Version::Http11, 200),
            (Client("cart", &["istio-h2", "istio", "h2"], to), Version::Http2, 200),
            (Client("cart", &["istio"], to), Version::Http11, 200),
            (Client("cart", &["istio", "h2"], to), Version::Http2, 200),
            (Client("thief", HTTP1, to), Version::Http11, 403),
        ];
        let expected = cases.each_ref().map(|(_, version, status)| (*version, *status));
        let (_envoy, entrances) = clients(&istio, [127, 72, 0, 1], &cases.map(|(client, ..)| client)).await;
        let own = sidecar.worker.shared.istio.metadata().unwrap();
        for (entrance, (version, status)) in entrances.into_iter().zip(expected) {
            let stream = Box::new(TcpStream::connect(entrance).await.unwrap());
            let (mut response, seen) = get(stream, version, &own.headers()).await;
            assert_eq!(response.status.as_u16(), status, "{entrance}");
            assert!(metadata::decode(&metadata::take(&mut response.headers).unwrap()).is_some());
            let client = "By=spiffe://cluster.local/ns/shop/sa/db;URI=spiffe://cluster.local/ns/shop/sa/cart\n";
            assert_eq!(seen.contains(client), status == 200, "{seen}");
            assert!(!seen.contains("x-envoy-peer-metadata"), "{seen}");
        }
        assert_eq!(sidecar.count("isthmus_istio_connections_total", &["inbound", "mtls"]), 5);
    })
    .await;
}

#[tokio::test]
async fn a_sidecar_of_istios_is_served_with_and_without_tls_at_a_port_that_disables_it() {
    run(async {
        let istio = Authority::start();
        let cart = pod("cart", [127, 0, 0, 1].into(), Proxy::Sidecar(CapturedPorts::AllExcept([].into())));
        let sidecar = Sidecar::start(&istio, vec![cart, security(MtlsMode::Disable, vec![])]).await;
        let to = sidecar.capture(http_application().await).await;
        let (_envoy, entrances) = clients(&istio, [127, 72, 0, 40], &[Client("cart", HTTP1, to)]).await;
        for entrance in [entrances[0], to] {
            let stream = Box::new(TcpStream::connect(entrance).await.unwrap());
            let (response, seen) = get(stream, Version::Http11, &[]).await;
            assert_eq!(response.status.as_u16(), 200, "{entrance}");
            assert!(!seen.contains("sa/cart"), "the certificate must not count: {seen}");
        }
    })
    .await;
}

#[tokio::test]
async fn only_a_gateway_of_istios_may_name_the_certificate_of_its_own_client() {
    run(async {
        let istio = Authority::start();
        let gateway = pod("ingress", [127, 0, 0, 1].into(), Proxy::Gateway);
        let sidecar = Sidecar::start(&istio, vec![gateway, security(MtlsMode::Strict, vec![])]).await;
        let to = sidecar.capture(http_application().await).await;
        let (_envoy, entrances) =
            clients(&istio, [127, 72, 0, 20], &[Client("ingress", HTTP1, to), Client("cart", HTTP1, to)]).await;
        for (entrance, begin) in entrances.into_iter().zip(["Subject=\"CN=visitor\",By=", "By="]) {
            let stream = Box::new(TcpStream::connect(entrance).await.unwrap());
            let (_, seen) = get(stream, Version::Http11, &[(CLIENT_CERTIFICATE, b"Subject=\"CN=visitor\"")]).await;
            assert!(seen.contains(&format!("{CLIENT_CERTIFICATE}: {begin}")), "{seen}");
        }
    })
    .await;
}

#[tokio::test]
async fn an_application_behind_istios_sidecar_sees_the_scheme_and_no_forged_certificate() {
    run(async {
        let istio = Authority::start();
        let cart = SocketAddr::from(([127, 72, 0, 21], 9080));
        let proxy = Proxy::Sidecar(CapturedPorts::AllExcept([].into()));
        let sidecar = Sidecar::start(&istio, vec![pod("cart", cart.ip(), proxy)]).await;
        let mut http = envoy::http_chain(&json!({"match": {"prefix": "/"}, "route": {"cluster": "application"}}));
        http["filters"][0]["typed_config"]["forward_client_cert_details"] = "APPEND_FORWARD".into();
        let chains = vec![envoy::with_tls(http, &istio.tls_context("cart", &["http/1.1"]), &[])];
        let application = envoy::cluster("application", http_application().await);
        let _envoy = envoy::start(&[Listener { address: cart, chains }], &[application]).await;

        for (said, scheme) in [("x-other", "http"), (FORWARDED_PROTO, "https")] {
            let mut head = request_head(Version::Http11);
            head.headers.append(said, b"https");
            head.headers.append(CLIENT_CERTIFICATE, b"URI=forged");
            let request = Request { head: Rc::new(head), body: Body::empty(), exchange: Exchange::default() }.into();
            let sent = send_plain(&sidecar.worker, Dial::external(cart), &request, Version::Http11).await;
            let seen = text_of(&mut sent.ok().unwrap().0).await;
            assert!(seen.contains(&format!("{FORWARDED_PROTO}: {scheme}\n")), "{seen}");
            assert!(seen.contains(CLIENT_CERTIFICATE) && !seen.contains("forged"), "{seen}");
        }
    })
    .await;
}

#[test]
fn the_declared_protocol_decides_in_which_version_the_application_gets_a_request_from_istio() {
    use Protocol::{Detect, Grpc, Http, Http2};
    for (sent, content_type, declared, expected) in [
        (Version::Http2, "text/plain", &[Http][..], Version::Http11),
        (Version::Http2, "application/grpc", &[Http], Version::Http2),
        (Version::Http2, "text/plain", &[Http, Detect], Version::Http2),
        (Version::Http2, "text/plain", &[], Version::Http2),
        (Version::Http11, "text/plain", &[Http2, Grpc], Version::Http2),
        (Version::Http11, "text/plain", &[Http, Http2], Version::Http11),
    ] {
        let mut head = request_head(sent);
        head.headers.append("content-type", content_type.as_bytes());
        assert_eq!(version_for_application(&head, declared.iter().copied()), expected, "{sent:?} at {declared:?}");
    }
}

#[tokio::test]
async fn a_pod_that_leaves_ends_the_connections_of_istio_also_those_that_come_later() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = sidecar.capture(http_application().await).await;
        let (_envoy, entrances) = clients(&istio, [127, 72, 0, 22], &[Client("cart", HTTP1, to)]).await;
        let request = b"HEAD / HTTP/1.1\r\nhost: db\r\n\r\n";
        let ask = async |stream: &mut TcpStream| {
            stream.write_all(request).await.unwrap();
            let mut head = vec![];
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            String::from_utf8(head).unwrap().to_ascii_lowercase()
        };
        let mut idle = TcpStream::connect(entrances[0]).await.unwrap();
        assert!(!ask(&mut idle).await.contains("connection: close"));

        sidecar.worker.shared.readiness.update(false, true);
        let mut busy = TcpStream::connect(entrances[0]).await.unwrap();
        while !ask(&mut busy).await.contains("connection: close") {}
        assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
    })
    .await;
}

#[tokio::test]
async fn a_server_may_speak_first_and_a_client_may_close_its_half() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = sidecar.capture(tcp_application().await).await;
        let (_envoy, entrances) =
            clients(&istio, [127, 72, 0, 2], &[Client("cart", TCP, to), Client("thief", TCP, to)]).await;

        let mut stream = TcpStream::connect(entrances[0]).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'+');
        stream.write_all(b"\0bytes").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut echoed = vec![];
        stream.read_to_end(&mut echoed).await.unwrap();
        assert_eq!(echoed, b"\0bytes", "no record of metadata comes before the bytes");

        for denied in [entrances[1], to] {
            let mut stream = TcpStream::connect(denied).await.unwrap();
            stream.write_all(b"\0bytes").await.unwrap();
            stream.read_u8().await.unwrap_err();
        }
        assert_eq!(sidecar.count("isthmus_proxy_refused_total", &["plaintext"]), 1);
    })
    .await;
}

#[tokio::test]
async fn plaintext_and_the_applications_own_tls_pass_a_permissive_port() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![security(MtlsMode::Permissive, vec![])]).await;
        let mut silent = TcpStream::connect(sidecar.capture(tcp_application().await).await).await.unwrap();
        assert_eq!(silent.read_u8().await.unwrap(), b'+');

        let (sender, mut hellos) = tokio::sync::mpsc::unbounded_channel();
        let application = listen(move |stream| {
            let sender = sender.clone();
            async move { sender.send(read_client_hello(&mut isthmus_http::Rewind::new(stream)).await).unwrap() }
        });
        let stream = TcpStream::connect(sidecar.capture(application.await).await).await.unwrap();
        let config = istio.identity("cluster.local/ns/shop/sa/cart").client_config([].into(), &[b"istiod", b"h2"]);
        TlsConnector::from(config).connect("db".try_into().unwrap(), stream).await.unwrap_err();
        assert_eq!(hellos.recv().await.unwrap().unwrap().protocols, [&b"istiod"[..], b"h2"]);
    })
    .await;
}

#[tokio::test]
async fn a_sidecar_of_istios_learns_the_protocol_and_must_have_the_identity_of_its_pod() {
    run(async {
        let istio = Authority::start();
        let [cart, reused]: [IpAddr; 2] = [[127, 72, 0, 3].into(), [127, 72, 0, 4].into()];
        let proxy = || Proxy::Sidecar(CapturedPorts::AllExcept([].into()));
        let sidecar = Sidecar::start(&istio, vec![pod("cart", cart, proxy()), pod("bank", reused, proxy())]).await;
        let context = istio.tls_context("cart", &["istio-peer-exchange", "h2", "http/1.1"]);
        let http = envoy::http_chain(&json!({"match": {"prefix": "/"}, "direct_response": {"status": 218}}));
        let chains = vec![
            envoy::with_tls(http, &context, &["istio-http/1.0", "istio-http/1.1", "istio-h2"]),
            envoy::with_tls(envoy::tcp_chain("application", json!({})), &context, &[]),
        ];
        let listeners = [cart, reused].map(|ip| Listener { address: (ip, 9080).into(), chains: chains.clone() });
        let _envoy = envoy::start(&listeners, &[envoy::cluster("application", tcp_application().await)]).await;
        let connect =
            |ip, content| connect_by_address(&sidecar.worker, Dial::external(SocketAddr::new(ip, 9080)), content);

        for (content, version) in [(InnerProtocol::Http1, Version::Http11), (InnerProtocol::Http2, Version::Http2)] {
            let (stream, peer) = connect(cart, content).await.unwrap();
            assert_eq!(peer.labels().principal(), "spiffe://cluster.local/ns/shop/sa/cart");
            assert_eq!(get(stream, version, &[]).await.0.status.as_u16(), 218);
        }
        let (mut stream, _) = connect(cart, InnerProtocol::Tcp).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'+');

        let error = connect(reused, InnerProtocol::Tcp).await.err().unwrap().to_string();
        assert!(error.contains("sa/cart") && error.contains("sa/bank"), "{error}");
        assert_eq!(sidecar.count("isthmus_istio_connections_total", &["outbound", "mtls"]), 3);
        assert_eq!(sidecar.count("isthmus_istio_handshake_failures_total", &["outbound"]), 1);
    })
    .await;
}
