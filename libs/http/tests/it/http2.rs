//! What an application and its client see of each other through a proxy, over HTTP/2.

mod field_limits;
mod stalls;

use std::future::poll_fn;

use crate::support::with_proxy;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use tokio::net::{TcpListener, TcpStream};

/// Accepts one request as the application.
async fn accept(
    listener: &TcpListener,
) -> (Request<h2::RecvStream>, h2::server::SendResponse<Bytes>, tokio::task::JoinHandle<()>) {
    let stream = listener.accept().await.unwrap().0;
    let mut connection = h2::server::handshake(stream).await.unwrap();
    let (request, respond) = connection.accept().await.unwrap().unwrap();
    let running = isthmus_http::task::spawn(async move { while connection.accept().await.is_some() {} });
    (request, respond, running)
}

async fn client(proxy: std::net::SocketAddr) -> h2::client::SendRequest<Bytes> {
    let stream = TcpStream::connect(proxy).await.unwrap();
    let (sender, connection) =
        h2::client::Builder::new().max_header_list_size(1 << 20).handshake(stream).await.unwrap();
    isthmus_http::task::spawn(connection);
    sender.ready().await.unwrap()
}

#[tokio::test]
async fn bodies_trailers_and_interim_responses_pass() {
    with_proxy(async |listener, proxy| {
        let mut sender = client(proxy).await;
        let request = Request::post("http://shop:80/buy?a={1}").header("cookie", "a").header("cookie", "b").body(());
        let (mut response, mut upload) = sender.send_request(request.unwrap(), false).unwrap();
        upload.send_data("question".into(), false).unwrap();
        let (request, mut respond, _running) = accept(&listener).await;
        assert_eq!(request.uri().to_string(), "http://shop:80/buy?a={1}");
        assert_eq!(request.headers()["cookie"], "a; b");
        let mut body = request.into_body();
        assert_eq!(body.data().await.unwrap().unwrap(), "question");
        respond.send_informational(Response::builder().status(103).header("link", "a").body(()).unwrap()).unwrap();
        let hints = poll_fn(|context| response.poll_informational(context)).await.unwrap().unwrap();
        assert_eq!((hints.status().as_u16(), &hints.headers()["link"]), (103, &"a".parse().unwrap()));
        let large = "x".repeat(50_000);
        let mut download =
            respond.send_response(Response::builder().header("details", &large).body(()).unwrap(), false).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.headers()["details"], large);
        // The client goes on sending after the head of the response.
        upload.send_data("more".into(), false).unwrap();
        upload.send_trailers(HeaderMap::from_iter([("digest".parse().unwrap(), "1".parse().unwrap())])).unwrap();
        assert_eq!(body.data().await.unwrap().unwrap(), "more");
        assert!(body.data().await.is_none());
        assert_eq!(body.trailers().await.unwrap().unwrap()["digest"], "1");
        download.send_data("answer".into(), false).unwrap();
        download.send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), "7".parse().unwrap())])).unwrap();
        let mut body = response.into_body();
        assert_eq!(body.data().await.unwrap().unwrap(), "answer");
        assert!(body.data().await.is_none());
        assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "7");
    })
    .await;
}

#[tokio::test]
async fn a_cancelled_request_is_cancelled_at_the_application_and_a_reset_keeps_its_reason() {
    with_proxy(async |listener, proxy| {
        let mut sender = client(proxy).await;
        let (response, mut upload) = sender.send_request(Request::new(()), false).unwrap();
        let (_request, mut respond, _running) = accept(&listener).await;
        upload.send_reset(h2::Reason::CANCEL);
        drop(response);
        assert_eq!(poll_fn(|context| respond.poll_reset(context)).await.unwrap(), h2::Reason::CANCEL);

        let (response, _upload) = sender.send_request(Request::new(()), false).unwrap();
        let (_request, mut respond, _running) = accept(&listener).await;
        let mut download = respond.send_response(Response::new(()), false).unwrap();
        let mut body = response.await.unwrap().into_body();
        download.send_reset(h2::Reason::ENHANCE_YOUR_CALM);
        let error = body.data().await.unwrap().unwrap_err();
        assert_eq!(error.reason(), Some(h2::Reason::ENHANCE_YOUR_CALM));
    })
    .await;
}

#[tokio::test]
async fn a_tunnel_through_an_application_carries_bytes_both_ways() {
    with_proxy(async |listener, proxy| {
        let mut sender = client(proxy).await;
        let request = Request::connect("files.example:443").body(()).unwrap();
        let (response, mut upload) = sender.send_request(request, false).unwrap();
        let (request, mut respond, _running) = accept(&listener).await;
        assert_eq!((request.method().as_str(), request.uri().to_string().as_str()), ("CONNECT", "files.example:443"));
        let mut download = respond.send_response(Response::new(()), false).unwrap();
        let mut body = response.await.unwrap().into_body();
        upload.send_data("hello".into(), false).unwrap();
        assert_eq!(request.into_body().data().await.unwrap().unwrap(), "hello");
        download.send_data("there".into(), true).unwrap();
        assert_eq!(body.data().await.unwrap().unwrap(), "there");
    })
    .await;
}
