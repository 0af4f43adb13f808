//! An application with a few kinds of response, and a client. Both note what a script can have changed.

use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Method, Request, Response, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::{body::Incoming, client::conn, ext::ReasonPhrase, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use crate::support::TIMEOUT;

/// The beginnings of the headers that proxies write themselves, or that only frame a body.
const OF_PROXIES: [&str; 11] = [
    "connection",
    "content-length",
    "date",
    "host",
    "server",
    "te",
    "trailer",
    "transfer-encoding",
    "x-envoy-",
    "x-forwarded-",
    "x-request-id",
];
const PAGE: &str = "<a href='http://internal/a'>a link</a>";

/// A message as it arrived.
#[derive(Debug, PartialEq, Eq)]
pub struct Message {
    pub first_line: String,
    headers: BTreeMap<String, Vec<String>>,
    /// A long one is cut, and followed by its length.
    body: String,
    trailers: BTreeMap<String, Vec<String>>,
}

impl Message {
    async fn read(first_line: String, headers: &HeaderMap, body: Incoming) -> hyper::Result<Self> {
        let body = body.collect().await?;
        let trailers = body.trailers().map(fields).unwrap_or_default();
        let body = body.to_bytes();
        let body = format!("{:.200} ({})", String::from_utf8_lossy(&body), body.len());
        Ok(Self { first_line, headers: fields(headers), body, trailers })
    }
}

fn fields(headers: &HeaderMap) -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in headers.iter().filter(|(name, _)| !OF_PROXIES.iter().any(|own| name.as_str().starts_with(own)))
    {
        all.entry(name.to_string()).or_default().push(value.to_str().unwrap().to_owned());
    }
    all
}

#[derive(Clone, Default)]
pub struct Site(Arc<Mutex<Vec<Message>>>);

impl Site {
    pub async fn serve(&self, address: SocketAddr) {
        let site = self.clone();
        let listener = TcpListener::bind(address).await.unwrap();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tcp.set_nodelay(true).unwrap();
                let site = site.clone();
                let service = service_fn(move |request| site.clone().answer(request));
                let server = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(tcp), service).into_owned());
            }
        });
    }

    /// Returns the requests since the last call.
    pub fn take(&self) -> Vec<Message> {
        std::mem::take(&mut self.0.lock())
    }

    async fn answer(self, request: Request<Incoming>) -> hyper::Result<Response<BoxBody<Bytes, Infallible>>> {
        let (head, body) = request.into_parts();
        // A call that times out may not even arrive, so it is not noted.
        if head.uri.path() == "/hang" {
            std::future::pending::<()>().await;
        }
        let host = head.uri.authority().map_or_else(|| head.headers["host"].to_str().unwrap(), |own| own.as_str());
        let first_line = format!("{} {host} {}", head.method, head.uri.path_and_query().unwrap());
        let received = Message::read(first_line, &head.headers, body).await?;
        self.0.lock().push(received);
        let whole = |text: &'static str| Full::from(text).boxed();
        let response = Response::builder().header("x-powered-by", "site");
        let response = match head.uri.path() {
            // In HTTP/2, hyper would send the body although the method is HEAD.
            "/page" if head.method == Method::HEAD => response.header("content-length", PAGE.len()).body(whole("")),
            "/page" => response.header("x-frame-options", "SAMEORIGIN").body(whole(PAGE)),
            "/chunks" => response.body(in_parts(None)),
            // In HTTP/1.1, which the ingress speaks to this port, hyper sends only trailers that were announced.
            "/trailers" => response.header("trailer", "x-checksum").body(in_parts(Some(("x-checksum", "123")))),
            "/cookies" => response.header("set-cookie", "a=1").header("set-cookie", "b=2").body(whole("")),
            "/missing" => response.status(404).body(whole("not found")),
            "/empty" => response.status(204).body(whole("")),
            "/check" if head.headers["authorization"] == "good" => response.header("x-user", "ada").body(whole("")),
            "/check" => response.status(403).body(whole("who?")),
            _ => response.body(whole("hello")),
        };
        Ok(response.unwrap())
    }
}

/// Returns the page without a length, and lets other tasks run between its parts.
fn in_parts(trailer: Option<(&'static str, &'static str)>) -> BoxBody<Bytes, Infallible> {
    let (first, second) = PAGE.split_at(12);
    let trailers = trailer.map(|(name, value)| HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]));
    let frames =
        [first, second].map(|part| Frame::data(Bytes::from(part))).into_iter().chain(trailers.map(Frame::trailers));
    BodyExt::boxed(StreamBody::new(stream::iter(frames).then(|frame| async {
        tokio::task::yield_now().await;
        Ok(frame)
    })))
}

/// Sends a request in the notation of `scripts.lua`.
pub async fn send(to: SocketAddr, text: &str, is_http2: bool) -> Result<Message, String> {
    let (head, body) = text.split_once(" || ").unwrap_or((text, ""));
    let body = if body == "LARGE" { "word ".repeat(220_000) } else { body.into() };
    let mut lines = head.split(" | ");
    let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
    let headers: Vec<_> = lines.map(|line| line.split_once(": ").unwrap()).collect();
    let host = headers.iter().find(|(name, _)| *name == "host").map_or("site.test", |(_, host)| host);
    let request = Request::builder().method(method);
    let request = if is_http2 {
        request.version(Version::HTTP_2).uri(format!("http://{host}{target}"))
    } else {
        request.uri(target).header("host", host)
    };
    let others = headers.iter().filter(|(name, _)| *name != "host");
    let request = others.fold(request, |request, (name, value)| request.header(*name, *value));
    let exchange = exchange(to, request.body(body.into()).unwrap());
    tokio::time::timeout(TIMEOUT, exchange).await.unwrap().map_err(|error| format!("{error:?}"))
}

async fn exchange(to: SocketAddr, request: Request<Full<Bytes>>) -> hyper::Result<Message> {
    let tcp = TcpStream::connect(to).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    let response = if request.version() == Version::HTTP_2 {
        let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tcp)).await?;
        tokio::spawn(connection);
        sender.send_request(request).await?
    } else {
        let (mut sender, connection) = conn::http1::handshake(TokioIo::new(tcp)).await?;
        tokio::spawn(connection);
        sender.send_request(request).await?
    };
    let (head, body) = response.into_parts();
    let reason = head.extensions.get::<ReasonPhrase>().map(|reason| reason.as_bytes().escape_ascii().to_string());
    Message::read(format!("{} {reason:?}", head.status.as_u16()), &head.headers, body).await
}
