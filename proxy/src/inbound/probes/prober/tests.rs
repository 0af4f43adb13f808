//! Probes of applications that respond in different ways.

use std::{convert::Infallible, sync::Arc};

use http::HeaderName;
use http_body_util::{Empty, StreamBody};
use hyper::{body::Frame, service::service_fn};
use isthmus_mesh::interception::InterceptionMode;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::config::probe::parse_specs;

const ADDRESS: [u8; 4] = [127, 71, 0, 5];

fn application() -> Application {
    Application { address: ADDRESS.into(), capture: Some(InterceptionMode::Redirect), hook: None }
}

async fn listening() -> (TcpListener, u16) {
    let listener = TcpListener::bind(SocketAddr::new(ADDRESS.into(), 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Runs a probe with a timeout of 20 s, because a machine that stalls responds late.
async fn probe(probe: &str, port: u16) -> Result<(), String> {
    probe_with_own_timeout(&probe.replacen('{', r#"{"timeoutSeconds": 20, "#, 1), port).await
}

async fn probe_with_own_timeout(probe: &str, port: u16) -> Result<(), String> {
    let json = format!(r#"{{"/app-health/web/livez": {}}}"#, probe.replace("PORT", &port.to_string()));
    let probes = parse_specs(&json).unwrap();
    probe_application(
        &probes["/app-health/web/livez"],
        application(),
        Some(&HeaderValue::from_static("kube-probe/1.35")),
    )
    .await
}

/// Responds with the status in the path and redirects to the URL in the query, if the request has the headers that the
/// kubelet sends.
async fn respond<B>(request: Request<B>) -> Result<Response<Empty<Bytes>>, Infallible> {
    let text = |name: &str| {
        request.headers().get(name).and_then(|value| str::from_utf8(value.as_bytes()).ok()).unwrap_or_default()
    };
    let host = request.uri().host().unwrap_or_else(|| text("host"));
    let as_sent = host == "a.test" && text("x-probe") == "Zürich" && text("user-agent") == "kube-probe/1.35";
    let status = request.uri().path().trim_start_matches('/').parse().ok().filter(|_| as_sent);
    let mut response = Response::new(Empty::new());
    *response.status_mut() = status.unwrap_or(StatusCode::IM_A_TEAPOT);
    let mut location = request.uri().query().and_then(|query| HeaderValue::from_str(query).ok());
    if request.uri().path() == "/loop" {
        *response.status_mut() = StatusCode::FOUND;
        location = Some(HeaderValue::from_static("loop"));
    }
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

const GET: &str = r#"{"httpGet": {"path": "STATUS", "port": PORT, "scheme": "SCHEME", "httpHeaders":
    [{"name": "Host", "value": "a.test"}, {"name": "X-Probe", "value": "Zürich"}]}}"#;

#[tokio::test]
async fn http_probes_accept_what_the_kubelet_accepts_and_send_its_headers() {
    let (listener, port) = listening().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serving = hyper::server::conn::http1::Builder::new();
            tokio::spawn(serving.serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    let get = |status| GET.replace("STATUS", status).replace("SCHEME", "HTTP");
    assert_eq!(probe(&get("/200"), port).await, Ok(()));
    assert_eq!(probe(&get("302"), port).await, Ok(()));
    assert!(probe(&get("/500"), port).await.unwrap_err().contains("500"));
    assert_eq!(probe(&get("/302?/200"), port).await, Ok(()));
    assert!(probe(&get("/302?/500"), port).await.unwrap_err().contains("500"), "the redirect is followed");
    assert_eq!(
        probe(&get("/302?https://login.test/500"), port).await,
        Ok(()),
        "a redirect to another host is not followed"
    );
    assert_eq!(probe(&get("/302?302"), port).await, Ok(()), "the second has no location");
    assert_eq!(probe(&get("/302"), port).await, Ok(()), "no location");
    assert_eq!(probe(&get("/loop"), port).await, Err("the application redirected 10 times".into()));
    assert!(probe(r#"{"httpGet": {"path": "/200", "port": PORT}}"#, port).await.unwrap_err().contains("418"));
}

fn acceptor(alpn: &[&[u8]]) -> TlsAcceptor {
    let key = rcgen::generate_simple_self_signed(["nobody.test".to_owned()]).unwrap();
    let secret = PrivatePkcs8KeyDer::from(key.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config =
        config.with_no_client_auth().with_single_cert(vec![key.cert.der().clone()], secret.into()).unwrap();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

#[tokio::test]
async fn https_probes_accept_any_certificate() {
    let (listener, port) = listening().await;
    let acceptor = acceptor(&[]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = acceptor.accept(stream).await.unwrap();
            let serving = hyper::server::conn::http1::Builder::new();
            tokio::spawn(serving.serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    let get = |status| GET.replace("STATUS", status).replace("SCHEME", "HTTPS");
    assert_eq!(probe(&get("/204"), port).await, Ok(()));
    assert!(probe(&get("/404"), port).await.unwrap_err().contains("404"));
}

#[tokio::test]
async fn tcp_probes_need_only_a_connection() {
    let (listener, port) = listening().await;
    assert_eq!(probe(r#"{"tcpSocket": {"port": PORT}}"#, port).await, Ok(()));
    let (_, from) = listener.accept().await.unwrap();
    assert_eq!(from.ip(), isthmus_mesh::interception::APPLICATION_SOURCE_V4);
    drop(listener);
    let reason = probe(r#"{"tcpSocket": {"port": PORT}}"#, port).await.unwrap_err();
    assert!(reason.contains(&port.to_string()) && reason.contains("refused"), "{reason}");
}

#[tokio::test]
async fn an_application_that_never_answers_fails_the_probe_at_its_timeout() {
    let (_listener, port) = listening().await;
    let reason =
        probe_with_own_timeout(&GET.replace("STATUS", "/200").replace("SCHEME", "HTTP"), port).await.unwrap_err();
    assert_eq!(reason, "no response within 1s");
}

type Frames = futures_util::stream::Iter<std::vec::IntoIter<Result<Frame<Bytes>, Infallible>>>;

/// A health service on which `up` is serving, `down` is not, and no other service is known.
async fn check(request: Request<hyper::body::Incoming>) -> Result<Response<StreamBody<Frames>>, Infallible> {
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let checked = CheckRequest::decode(&body[5..]).unwrap();
    let (grpc, status) = match checked.service.as_str() {
        "" | "up" => ("0", SERVING),
        "down" => ("0", 2),
        _ => ("5", 0),
    };
    let message = CheckResponse { status }.encode_to_vec();
    let framed = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], message.as_slice()].concat();
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static(grpc))]);
    let frames = vec![Ok(Frame::data(framed.into())), Ok(Frame::trailers(trailers))];
    Ok(Response::new(StreamBody::new(futures_util::stream::iter(frames))))
}

#[tokio::test]
async fn grpc_probes_need_the_status_serving() {
    let (listener, port) = listening().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(serving.serve_connection(TokioIo::new(stream), service_fn(check)));
        }
    });
    assert_eq!(probe(r#"{"grpc": {"port": PORT}}"#, port).await, Ok(()));
    assert_eq!(probe(r#"{"grpc": {"port": PORT, "service": "up"}}"#, port).await, Ok(()));
    assert!(probe(r#"{"grpc": {"port": PORT, "service": "down"}}"#, port).await.unwrap_err().contains("SERVING"));
    assert!(probe(r#"{"grpc": {"port": PORT, "service": "x"}}"#, port).await.unwrap_err().contains("gRPC status 5"));
}

#[tokio::test]
async fn a_grpc_probe_with_tls_offers_http2() {
    let (listener, port) = listening().await;
    tokio::spawn(async move {
        let stream = acceptor(&[b"h2"]).accept(listener.accept().await.unwrap().0).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        serving.serve_connection(TokioIo::new(stream), service_fn(check)).await
    });
    assert_eq!(probe(r#"{"grpc": {"port": PORT, "mode": "TLS"}}"#, port).await, Ok(()));
}

#[tokio::test]
async fn an_http_probe_reaches_a_server_that_speaks_only_http2() {
    let (listener, port) = listening().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(serving.serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    let get = |status| GET.replace("STATUS", status).replace("SCHEME", r#"HTTP", "protocol": "HTTP2"#);
    assert_eq!(probe(&get("/302?/200"), port).await, Ok(()));
    assert!(probe(&get("/500"), port).await.unwrap_err().contains("500"));
}

#[tokio::test]
async fn a_hook_waits_for_a_starting_application_and_for_the_end_of_its_response() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    // The socket has its port, and refuses connections until it listens.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(ADDRESS.into(), 0)).unwrap();
    let port = socket.local_addr().unwrap().port();
    let json = format!(r#"{{"httpGet": {{"port": {port}}}, "timeoutSeconds": 2147483647, "hook": "postStart"}}"#);
    let hook: ProbeSpec = serde_json::from_str(&json).unwrap();
    let mut calling = std::pin::pin!(probe_application(&hook, Application { hook: hook.hook, ..application() }, None));
    tokio::time::timeout(START_INTERVAL, &mut calling).await.unwrap_err();
    let listener = socket.listen(1).unwrap();
    let responding = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n").await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        result = &mut calling => panic!("it has ended early: {result:?}"),
        stream = responding => stream,
    };
    tokio::time::timeout(START_INTERVAL, &mut calling).await.unwrap_err();
    stream.write_all(b".").await.unwrap();
    assert_eq!(calling.await, Ok(()));
}
