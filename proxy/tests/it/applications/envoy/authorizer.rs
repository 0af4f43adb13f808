//! An authorizer for both protocols that records its checks, and answers as the test says.

use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::protobuf::flatten;

pub type Fields = BTreeMap<String, String>;

#[derive(Clone, Debug, Default)]
pub enum Answer {
    /// A `CheckResponse`.
    Grpc(Vec<u8>),
    /// A status and headers.
    Http(u16, &'static [(&'static str, &'static str)]),
    #[default]
    Never,
}

#[derive(Clone, Default)]
pub struct Authorizer {
    pub answer: Arc<Mutex<Answer>>,
    pub last_check: Arc<Mutex<Option<Fields>>>,
}

impl Authorizer {
    pub async fn start(address: SocketAddr) -> Self {
        let (authorizer, listener) = (Self::default(), TcpListener::bind(address).await.unwrap());
        let serving = authorizer.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let (serving, _) = (serving.clone(), tcp.set_nodelay(true));
                let service = service_fn(move |request| serving.clone().check(request));
                let server = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(tcp), service).into_owned());
            }
        });
        authorizer
    }

    async fn check(self, request: Request<Incoming>) -> hyper::Result<Response<BoxBody<Bytes, Infallible>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        *self.last_check.lock() = Some(if head.uri.path() == "/envoy.service.auth.v3.Authorization/Check" {
            flatten("", &body[5..])
        } else {
            let request = format!("{} {} {}", head.method, head.uri, body.escape_ascii());
            fields(&head.headers).chain([("request".into(), request)]).collect()
        });
        let answer = self.answer.lock().clone();
        let response = match answer {
            Answer::Grpc(message) => {
                let body = Full::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
                let trailers = HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);
                let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
                Response::builder().header("content-type", "application/grpc").body(body.boxed())
            }
            Answer::Http(status, headers) => {
                let response = headers.iter().fold(Response::builder(), |all, (name, value)| all.header(*name, *value));
                response.status(status).body(Full::from("from the authorizer").boxed())
            }
            Answer::Never => std::future::pending().await,
        };
        Ok(response.unwrap())
    }
}

/// Returns each name with its values.
pub fn fields(headers: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    headers.keys().map(|name| {
        let values = headers.get_all(name).iter().map(|value| value.as_bytes().escape_ascii().to_string());
        (name.to_string(), values.collect::<Vec<_>>().join(" and "))
    })
}
