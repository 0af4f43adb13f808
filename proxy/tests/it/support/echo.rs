//! An application that tells what it received, and a client for it, over HTTP/1.1, HTTP/2 and gRPC.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{
    body::{Body, Incoming},
    client::conn,
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

use super::TIMEOUT;

/// A request as an application received it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Received {
    pub workload: String,
    /// The other end of its connection.
    pub peer: SocketAddr,
    pub is_http2: bool,
    pub authority: String,
    pub target: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Received {
    /// Returns the values of a header, joined by commas.
    pub fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(own, _)| own == name);
        values.map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Returns the header `x-NAME-WORKLOAD`, or else `x-NAME`.
    fn option(&self, name: &str) -> Option<String> {
        let names = [format!("x-{name}-{}", self.workload), format!("x-{name}")];
        names.iter().map(|name| self.header(name)).find(|value| !value.is_empty())
    }
}

/// Applications that answer with the [`Received`] request as JSON. The request headers `x-status`, `x-grpc-status` and
/// `x-hang` change the response of all; with `-WORKLOAD` behind the name, that of one. With `x-early`, they answer
/// without waiting for the body.
#[derive(Clone, Default)]
pub struct Echo(Arc<Mutex<Vec<Received>>>);

impl Echo {
    /// Returns the requests since the last call.
    pub fn take(&self) -> Vec<Received> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Starts an application, and returns its address.
    pub async fn serve(&self, address: SocketAddr, workload: &'static str) -> SocketAddr {
        let (echo, listener) = (self.clone(), TcpListener::bind(address).await.unwrap());
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((tcp, peer)) = listener.accept().await {
                let (echo, _) = (echo.clone(), tcp.set_nodelay(true));
                let service = service_fn(move |request| echo.clone().answer(workload, peer, request));
                let server = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(tcp), service).into_owned());
            }
        });
        address
    }

    async fn answer(
        self,
        workload: &'static str,
        peer: SocketAddr,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Full<Bytes>>> {
        let (head, mut body) = request.into_parts();
        let is_early = head.headers.contains_key("x-early");
        let body = if is_early { String::new() } else { text(&(&mut body).collect().await?.to_bytes()) };
        let received = Received {
            workload: workload.into(),
            peer,
            is_http2: head.version == hyper::Version::HTTP_2,
            authority: head.uri.authority().map_or_else(|| text(head.headers["host"].as_bytes()), ToString::to_string),
            target: head.uri.path_and_query().unwrap().to_string(),
            headers: head.headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect(),
            body,
        };
        self.0.lock().unwrap().push(received.clone());
        if received.option("hang").is_some() {
            std::future::pending::<()>().await;
        }
        let status = received.option("status").unwrap_or("200".into());
        let mut response = Response::builder().status(status.as_str()).header("x-served-by", workload);
        if received.header("content-type") == "application/grpc" {
            let status = received.option("grpc-status").unwrap_or("0".into());
            response = response.header("content-type", "application/grpc").header("grpc-status", status);
        }
        Ok(response.body(serde_json::to_vec(&received).unwrap().into()).unwrap())
    }
}

/// Starts a TCP application that sends its name in a line, and then returns what it reads.
pub async fn serve_tcp(address: SocketAddr, workload: &'static str) {
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = tcp.into_split();
                writer.write_all(format!("{workload}\n").as_bytes()).await?;
                tokio::io::copy(&mut reader, &mut writer).await
            });
        }
    });
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speaks {
    Http1,
    Http2,
    Grpc,
}

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: String,
}

impl Reply {
    /// Returns the values of a header, joined by commas.
    pub fn header(&self, name: &str) -> String {
        self.headers.get_all(name).iter().map(|value| text(value.as_bytes())).collect::<Vec<_>>().join(",")
    }

    /// Returns the request as the application received it.
    #[track_caller]
    pub fn received(&self) -> Received {
        let Ok(received) = serde_json::from_str(&self.body) else { panic!("no application answered: {self:?}") };
        received
    }
}

/// A client that opens a connection for each request.
#[derive(Clone, Debug)]
pub struct Client {
    pub to: SocketAddr,
    pub authority: String,
    pub speaks: Speaks,
}

impl Client {
    pub async fn get(&self, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.send("GET", target, headers, "").await
    }

    pub async fn send(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        self.send_body(method, target, headers, Full::from(body.to_owned())).await
    }

    pub async fn send_body<B>(&self, method: &str, target: &str, headers: &[(&str, &str)], body: B) -> Reply
    where
        B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
    {
        let (request, url) = (Request::builder().method(method), format!("http://{}{target}", self.authority));
        let request = match self.speaks {
            Speaks::Http1 => request.uri(target).header("host", &self.authority),
            Speaks::Http2 => request.uri(url),
            Speaks::Grpc => request.uri(url).header("content-type", "application/grpc"),
        };
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let exchange = self.exchange(request.body(body.boxed_unsync()).unwrap());
        tokio::time::timeout(TIMEOUT, exchange).await.unwrap().unwrap()
    }

    async fn exchange(&self, request: Request<UnsyncBoxBody<Bytes, Infallible>>) -> hyper::Result<Reply> {
        let tcp = TcpStream::connect(self.to).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let response = if self.speaks == Speaks::Http1 {
            let (mut sender, connection) = conn::http1::handshake(TokioIo::new(tcp)).await?;
            tokio::spawn(connection);
            sender.send_request(request).await?
        } else {
            let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tcp)).await?;
            tokio::spawn(connection);
            sender.send_request(request).await?
        };
        let (head, body) = response.into_parts();
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body: text(&body.collect().await?.to_bytes()) })
    }
}
