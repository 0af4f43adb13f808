//! Probes the application as the kubelet would, at the pod's own address, without being redirected.

mod redirect;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Version, header};
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use isthmus_runtime::network::Network;
use isthmus_runtime::tls::origination::{Origination, Trust};
use prost::Message;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::Instant,
};
use tokio_rustls::TlsConnector;

use self::redirect::ProbeTarget;
use super::Application;
use crate::{
    config::probe::{Grpc, Header, Hook, HttpGet, Port, Probe, Scheme},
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
    probe: &Probe,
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

async fn probe_http(get: &HttpGet, application: Application, user_agent: Option<&HeaderValue>) -> Result<(), String> {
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
    get: &HttpGet,
    target: &ProbeTarget,
    application: Application,
    user_agent: Option<&HeaderValue>,
) -> Result<(StatusCode, Option<String>), String> {
    let (stream, to) = connect(application, &Port::Number(target.port)).await?;
    // An idle connection of the sidecar may hold the only worker of the application, and the kubelet would restart it.
    let accept_queue = PoolKey::plain(Dial::external(to)).accept_queue();
    let _asking = accept_queue.as_ref().map(|queue| queue.ask());
    let mut request = Request::get(&target.path).body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
    *request.headers_mut() = headers(get, target, to, user_agent);
    match target.scheme {
        Scheme::Http => send_request(stream, request, application.hook).await,
        Scheme::Https => {
            let name = ServerName::IpAddress(to.ip().into());
            let connector = TlsConnector::from(unverified_tls_config()?);
            let stream = connector.connect(name, stream).await.map_err(|error| format!("no TLS with {to}: {error}"))?;
            send_request(stream, request, application.hook).await
        }
    }
}

fn headers(get: &HttpGet, target: &ProbeTarget, to: SocketAddr, user_agent: Option<&HeaderValue>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Ok(host) = HeaderValue::from_str(&to.to_string()) {
        headers.insert(header::HOST, host);
    }
    headers.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    headers.extend(user_agent.map(|user_agent| (header::USER_AGENT, user_agent.clone())));
    for Header { name, value } in &get.http_headers {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse::<HeaderValue>())
            && (target.sends_host_header || name != header::HOST)
        {
            headers.insert(name, value);
        }
    }
    headers
}

async fn send_request<S>(
    stream: S,
    request: Request<Empty<Bytes>>,
    hook: Option<Hook>,
) -> Result<(StatusCode, Option<String>), String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    let connection = tokio::spawn(connection);
    let result = async {
        let (head, body) = sender.send_request(request).await.map_err(|error| error.to_string())?.into_parts();
        if hook.is_some() {
            // The application may do its work after it has sent the head. The kubelet ignores errors of the body too.
            let _ = Limited::new(body, MAX_HOOK_RESPONSE).collect().await;
        }
        let location = head.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        Ok((head.status, location.map(str::to_owned)))
    };
    let result = result.await;
    connection.abort();
    result
}

async fn probe_grpc(grpc: &Grpc, application: Application) -> Result<(), String> {
    let (stream, to) = connect(application, &grpc.port).await?;
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .map_err(|error| error.to_string())?;
    let connection = tokio::spawn(connection);
    let body = CheckRequest { service: grpc.service.clone().unwrap_or_default() }.encode_to_vec();
    let mut framed = BytesMut::with_capacity(body.len() + 5);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(body.len()).unwrap_or_default());
    framed.put_slice(&body);
    let request = Request::post(format!("http://{to}/grpc.health.v1.Health/Check"))
        .version(Version::HTTP_2)
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .body(Full::new(framed.freeze()))
        .map_err(|error| error.to_string())?;
    let result = async {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        let headers = response.headers().clone();
        let body =
            Limited::new(response.into_body(), MAX_RESPONSE).collect().await.map_err(|error| error.to_string())?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        check_serving(&headers, &trailers, &body.to_bytes())
    };
    let result = result.await;
    connection.abort();
    result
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

/// Returns a TLS configuration that accepts any server, as the kubelet does for probes.
fn unverified_tls_config() -> Result<Arc<ClientConfig>, String> {
    let origination = Origination { pem: Default::default(), trust: Trust::Any, names: vec![], alpn: &[] };
    origination.client_config().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
