//! The echo over gRPC. Every application serves it.

use std::{collections::HashMap, pin::Pin};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response as HttpResponse, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio_stream::{Stream, StreamExt};
use tonic::{Response, Status, Streaming, codegen::Service};

use crate::{
    config::ServerInfo,
    proto::{
        EchoRequest, EchoResponse, RepeatRequest,
        echo_server::{Echo, EchoServer},
    },
    reply::Reply,
};

/// Limit for the responses to one `Repeat`.
const MAX_REPEATS: u32 = 100_000;

/// The path of a gRPC probe.
const HEALTH_PATH: &str = "/grpc.health.v1.Health/Check";
/// A `HealthCheckResponse` of two bytes: field 1 is `SERVING`.
const SERVING_RESPONSE: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

/// Returns the `grpc.health.v1` response of a healthy server.
fn health_response() -> Reply {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from_static(SERVING_RESPONSE)), Frame::trailers(trailers)].map(Ok);
    let mut reply = HttpResponse::new(StreamBody::new(tokio_stream::iter(frames)).boxed_unsync());
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    reply
}

pub(crate) async fn answer(server_info: &ServerInfo, request: Request<Incoming>) -> Reply {
    if request.uri().path() == HEALTH_PATH {
        return health_response();
    }
    let mut server = EchoServer::new(EchoService { server: server_info.clone() });
    match server.call(request).await {
        Ok(reply) => reply.map(|body| body.map_err(Into::into).boxed_unsync()),
        Err(never) => match never {},
    }
}

struct EchoService {
    server: ServerInfo,
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<EchoResponse, Status>> + Send>>;

impl EchoService {
    fn response(&self, metadata: &tonic::metadata::MetadataMap, text: String) -> EchoResponse {
        let headers: HeaderMap = metadata.clone().into_headers();
        EchoResponse {
            text,
            peer_identity: super::peer_identity(&headers).unwrap_or_default(),
            headers: super::joined_headers(&headers).into_iter().collect::<HashMap<_, _>>(),
            workload: self.server.workload.to_string(),
            version: self.server.version.to_string(),
            cluster: self.server.cluster.to_string(),
            zone: self.server.zone.to_string(),
        }
    }
}

#[tonic::async_trait]
impl Echo for EchoService {
    async fn say(&self, request: tonic::Request<EchoRequest>) -> Result<Response<EchoResponse>, Status> {
        let (metadata, _, message) = request.into_parts();
        Ok(Response::new(self.response(&metadata, message.text)))
    }

    type RepeatStream = ResponseStream;

    async fn repeat(&self, request: tonic::Request<RepeatRequest>) -> Result<Response<ResponseStream>, Status> {
        let (metadata, _, request) = request.into_parts();
        if request.times > MAX_REPEATS {
            return Err(Status::invalid_argument(format!("at most {MAX_REPEATS} times")));
        }
        let response = self.response(&metadata, request.text);
        let responses = (0..request.times).map(move |_| Ok(response.clone()));
        Ok(Response::new(Box::pin(tokio_stream::iter(responses))))
    }

    type ChatStream = ResponseStream;

    async fn chat(&self, request: tonic::Request<Streaming<EchoRequest>>) -> Result<Response<ResponseStream>, Status> {
        let (metadata, _, message) = request.into_parts();
        let template = self.response(&metadata, String::new());
        let responses =
            message.map(move |message| message.map(|message| EchoResponse { text: message.text, ..template.clone() }));
        Ok(Response::new(Box::pin(responses)))
    }
}
