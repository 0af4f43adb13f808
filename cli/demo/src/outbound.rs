//! Calls to other services: through the sidecar's explicit proxy, or directly if the pod's traffic is captured. Trace
//! headers are passed on.

use std::{
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Request, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use serde_json::Value;
use tokio::net::TcpStream;

use crate::error::CallError;

/// Headers that an application must pass on to keep a trace together (W3C trace context, B3, Envoy's request id), and
/// those that routes by user match.
pub const PROPAGATED_HEADERS: [&str; 13] = [
    "traceparent",
    "tracestate",
    "baggage",
    "x-request-id",
    "b3",
    "x-b3-traceid",
    "x-b3-spanid",
    "x-b3-parentspanid",
    "x-b3-sampled",
    "x-b3-flags",
    "end-user",
    "authorization",
    "cookie",
];

/// Longer than any failover takes. A shorter timeout would hide how the mesh fails over.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit for responses, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// A client for other services.
#[derive(Clone)]
pub struct Outbound {
    client: Client<ServiceConnector, Empty<Bytes>>,
    domain: String,
}

impl Outbound {
    /// Uses the proxy at this address, or connects directly. `domain` is appended to service names unless it is empty.
    #[must_use]
    pub fn new(proxy: Option<SocketAddr>, domain: String) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(Duration::from_secs(30))
            .pool_timer(hyper_util::rt::TokioTimer::new())
            .build(ServiceConnector(proxy));
        let domain = if domain.is_empty() { domain } else { format!(".{domain}") };
        Self { client, domain }
    }

    /// Sends a GET request to a service's Bookinfo port and parses the JSON response.
    ///
    /// # Errors
    /// [`CallError`] names the URL and the reason.
    pub async fn get(&self, service: &str, path: &str, headers: &HeaderMap) -> Result<Value, CallError> {
        let url = format!("http://{service}{}:{}{path}", self.domain, crate::config::HTTP_PORT);
        let request = request(&url, headers)?;
        let no_response = |reason: String| CallError::Unanswered { url: url.clone(), reason };
        let exchange = async {
            let response = self.client.request(request).await.map_err(|error| no_response(error_chain(&error)))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), MAX_RESPONSE).collect().await;
            Ok((status, body.map_err(|error| no_response(error.to_string()))?.to_bytes()))
        };
        let (status, bytes) = tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .map_err(|_| no_response(format!("no response within {REQUEST_TIMEOUT:?}")))??;
        if !status.is_success() {
            let body = String::from_utf8_lossy(&bytes).chars().take(200).collect();
            return Err(CallError::Status { url, status, body });
        }
        serde_json::from_slice(&bytes).map_err(|error| no_response(error.to_string()))
    }
}

fn request(url: &str, headers: &HeaderMap) -> Result<Request<Empty<Bytes>>, CallError> {
    let mut request = Request::get(url)
        .body(Empty::new())
        .map_err(|reason| CallError::Url { url: url.to_owned(), reason: reason.to_string() })?;
    for name in PROPAGATED_HEADERS {
        for value in headers.get_all(name) {
            request.headers_mut().append(name, value.clone());
        }
    }
    Ok(request)
}

fn error_chain(error: &dyn std::error::Error) -> String {
    let mut reason = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        reason.push_str(": ");
        reason.push_str(&source.to_string());
        cause = source.source();
    }
    reason
}

/// Connects to the proxy, to which the client then sends requests in absolute form, or directly to the host of the
/// request.
#[derive(Clone)]
struct ServiceConnector(Option<SocketAddr>);

impl tonic::codegen::Service<Uri> for ServiceConnector {
    type Response = ServiceConnection;
    type Error = std::io::Error;
    type Future = Pin<Box<dyn Future<Output = std::io::Result<ServiceConnection>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let proxy = self.0;
        Box::pin(async move {
            let stream = match proxy {
                Some(address) => TcpStream::connect(address).await?,
                None => TcpStream::connect((to.host().unwrap_or_default(), to.port_u16().unwrap_or(80))).await?,
            };
            stream.set_nodelay(true)?;
            Ok(ServiceConnection { stream: TokioIo::new(stream), is_proxied: proxy.is_some() })
        })
    }
}

/// A connection that knows whether it leads to a proxy.
struct ServiceConnection {
    stream: TokioIo<TcpStream>,
    is_proxied: bool,
}

impl Connection for ServiceConnection {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl hyper::rt::Read for ServiceConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl hyper::rt::Write for ServiceConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
