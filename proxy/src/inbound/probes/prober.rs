//! Probes the application as the kubelet would, at the pod's own address, without being redirected.

mod redirect;

use std::{io, net::SocketAddr, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use isthmus_runtime::network::Network;
use isthmus_runtime::tls::origination::{Origination, Trust};
use prost::Message;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::JoinSet,
    time::Instant,
};
use tokio_rustls::TlsConnector;

use self::redirect::ProbeTarget;
use super::Application;
use crate::{
    config::probe::{GrpcAction, GrpcMode, Header, Hook, HttpGetAction, HttpProtocol, Port, ProbeSpec, Scheme},
    upstream::{dial::Dial, pool::PoolKey},
};

/// Size limit for a response of the health service, in bytes.
const MAX_RESPONSE: usize = 4096;
/// The part of a hook's response that is awaited, in bytes, as by the kubelet.
const MAX_HOOK_RESPONSE: usize = 10 * 1024;
/// How long a `postStart` hook waits for the application to listen.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between its attempts to connect.
const START_INTERVAL: Duration = Duration::from_millis(50);
/// `grpc.health.v1.HealthCheckResponse.ServingStatus.SERVING`.
const SERVING: i32 = 1;

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, Message)]
struct CheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Clone, PartialEq, Message)]
struct CheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Runs a probe once. Returns the reason if it fails or exceeds its timeout.
pub(super) async fn probe_application(
    probe: &ProbeSpec,
    application: Application,
    user_agent: Option<&HeaderValue>,
) -> Result<(), String> {
    let timeout = probe.timeout();
    let probing = async {
        if let Some(get) = &probe.http_get {
            probe_http(get, application, user_agent).await
        } else if let Some(grpc) = &probe.grpc {
            probe_grpc(grpc, application).await
        } else {
            let port = probe.tcp_socket.as_ref().map(|socket| socket.port.clone()).unwrap_or_default();
            connect(application, &port).await.map(drop)
        }
    };
    let result = tokio::time::timeout(timeout, probing).await;
    result.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
}

async fn connect(application: Application, port: &Port) -> Result<(TcpStream, SocketAddr), String> {
    let to = SocketAddr::new(application.address, port.number().ok_or("the probe has no port")?);
    let dial = Dial::application(to, application.capture, None);
    let began = Instant::now();
    // The kubelet restarts a container whose `postStart` hook finds the port closed, and so tries again. Here it gets a
    // response in any case, and the hook would be lost.
    let may_wait = || application.hook == Some(Hook::PostStart) && began.elapsed() < START_TIMEOUT;
    loop {
        match dial.connect(&Network::default()).await {
            Ok(stream) => return Ok((stream, to)),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && may_wait() => {
                tokio::time::sleep(START_INTERVAL).await;
            }
            Err(error) => return Err(format!("no connection to {to}: {error}")),
        }
    }
}

async fn probe_http(
    get: &HttpGetAction,
    application: Application,
    user_agent: Option<&HeaderValue>,
) -> Result<(), String> {
    let mut target = ProbeTarget::from_probe(get).ok_or("the probe has no port")?;
    for _ in 0..redirect::MAX_REQUESTS {
        let (status, location) = send_get(get, &target, application, user_agent).await?;
        match target.follow(application.address, status, location.as_deref()) {
            Some(next) => target = next,
            None => return status_result(status),
        }
    }
    Err(format!("the application redirected {} times", redirect::MAX_REQUESTS))
}

/// Accepts the statuses that the kubelet accepts.
fn status_result(status: StatusCode) -> Result<(), String> {
    if (200..400).contains(&status.as_u16()) { Ok(()) } else { Err(format!("the response has status {status}")) }
}

/// Sends one request. Returns the status of the response and its `Location` header.
async fn send_get(
    get: &HttpGetAction,
    target: &ProbeTarget,
    application: Application,
    user_agent: Option<&HeaderValue>,
) -> Result<(StatusCode, Option<String>), String> {
    let (stream, to) = connect(application, &Port::Number(target.port)).await?;
    // An idle connection of the sidecar may hold the only worker of the application, and the kubelet would restart it.
    let accept_queue = PoolKey::plain(Dial::external(to)).accept_queue();
    let _asking = accept_queue.as_ref().map(|queue| queue.ask());
    // The kubelet sends hooks with HTTP/1.1, whatever their `protocol` says.
    let protocol = if application.hook.is_some() { HttpProtocol::Http1 } else { get.protocol };
    let mut request = Request::get(&target.path).body(Full::default()).map_err(|error| error.to_string())?;
    *request.headers_mut() = headers(get, target, to, user_agent);
    if protocol == HttpProtocol::Http2 {
        move_host_into_uri(&mut request, target.scheme)?;
    }
    let stream = with_tls(stream, to, target.scheme, protocol).await?;
    let (response, _connection) = send(stream, request, protocol).await?;
    let (head, body) = response.into_parts();
    if application.hook.is_some() {
        // The application may do its work after it has sent the head. The kubelet ignores errors of the body too.
        let _ = Limited::new(body, MAX_HOOK_RESPONSE).collect().await;
    }
    let location = head.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
    Ok((head.status, location.map(str::to_owned)))
}

/// HTTP/2 has the host in `:authority`.
fn move_host_into_uri(request: &mut Request<Full<Bytes>>, scheme: Scheme) -> Result<(), String> {
    let host = request.headers_mut().remove(header::HOST);
    let host = host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default();
    let uri = format!("{}://{host}{}", scheme_name(scheme), request.uri());
    *request.uri_mut() = uri.parse().map_err(|error| format!("{uri} is no URL: {error}"))?;
    request.headers_mut().remove(header::CONNECTION);
    Ok(())
}

fn scheme_name(scheme: Scheme) -> &'static str {
    if scheme == Scheme::Https { "https" } else { "http" }
}

fn headers(get: &HttpGetAction, target: &ProbeTarget, to: SocketAddr, user_agent: Option<&HeaderValue>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Ok(host) = HeaderValue::from_str(&to.to_string()) {
        headers.insert(header::HOST, host);
    }
    headers.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    headers.extend(user_agent.map(|user_agent| (header::USER_AGENT, user_agent.clone())));
    for (name, value) in get.http_headers.iter().filter_map(Header::parse) {
        if target.sends_host_header || name != header::HOST {
            headers.insert(name, value);
        }
    }
    headers
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Begins TLS if the scheme has it. Any server is accepted, as by the kubelet.
async fn with_tls(
    stream: TcpStream,
    to: SocketAddr,
    scheme: Scheme,
    protocol: HttpProtocol,
) -> Result<Box<dyn Stream>, String> {
    if scheme == Scheme::Http {
        return Ok(Box::new(stream));
    }
    // Servers of gRPC refuse a client that does not offer HTTP/2.
    let alpn: &[&[u8]] = if protocol == HttpProtocol::Http2 { &[b"h2"] } else { &[] };
    let origination = Origination { pem: Default::default(), trust: Trust::Any, names: vec![], alpn };
    let connector = TlsConnector::from(origination.client_config().map_err(|error| error.to_string())?);
    let stream = connector.connect(ServerName::IpAddress(to.ip().into()), stream).await;
    Ok(Box::new(stream.map_err(|error| format!("no TLS with {to}: {error}"))?))
}

/// Sends the only request of a connection. The connection ends when the returned task is dropped.
async fn send(
    stream: Box<dyn Stream>,
    request: Request<Full<Bytes>>,
    protocol: HttpProtocol,
) -> Result<(Response<Incoming>, JoinSet<hyper::Result<()>>), String> {
    let stream = TokioIo::new(stream);
    let mut task = JoinSet::new();
    let response = async {
        if protocol == HttpProtocol::Http2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            task.spawn(connection);
            sender.send_request(request).await
        } else {
            let (mut sender, connection) = http1::handshake(stream).await?;
            task.spawn(connection);
            sender.send_request(request).await
        }
    };
    let response = response.await.map_err(|error| error.to_string())?;
    Ok((response, task))
}

async fn probe_grpc(grpc: &GrpcAction, application: Application) -> Result<(), String> {
    let (stream, to) = connect(application, &grpc.port).await?;
    let scheme = if grpc.mode == GrpcMode::Tls { Scheme::Https } else { Scheme::Http };
    let stream = with_tls(stream, to, scheme, HttpProtocol::Http2).await?;
    let body = CheckRequest { service: grpc.service.clone().unwrap_or_default() }.encode_to_vec();
    let mut framed = BytesMut::with_capacity(body.len() + 5);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(body.len()).unwrap_or_default());
    framed.put_slice(&body);
    let request = Request::post(format!("{}://{to}/grpc.health.v1.Health/Check", scheme_name(scheme)))
        .version(Version::HTTP_2)
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .body(Full::new(framed.freeze()))
        .map_err(|error| error.to_string())?;
    let (response, _connection) = send(stream, request, HttpProtocol::Http2).await?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, MAX_RESPONSE).collect().await.map_err(|error| error.to_string())?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    check_serving(&head.headers, &trailers, &body.to_bytes())
}

/// Checks that the health service returned SERVING.
fn check_serving(headers: &HeaderMap, trailers: &HeaderMap, body: &[u8]) -> Result<(), String> {
    let value = |name: &str| trailers.get(name).or_else(|| headers.get(name)).and_then(|value| value.to_str().ok());
    let status = value("grpc-status").unwrap_or("none");
    if status != "0" {
        return Err(format!("gRPC status {status}: {}", value("grpc-message").unwrap_or_default()));
    }
    let response = body.get(5..).and_then(|message| CheckResponse::decode(message).ok());
    match response.map(|response| response.status) {
        Some(SERVING) => Ok(()),
        other => Err(format!("the health status is {other:?}, not SERVING")),
    }
}

#[cfg(test)]
mod tests;
