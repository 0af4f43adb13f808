//! h2spec: what a server answers to valid and invalid HTTP/2 frames. Behind the mesh, the sidecar of the client answers.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{io::BufReader, net::TcpListener, process::Command};

use crate::conformance::{finish, go_tools::GoTools};

/// Seconds that h2spec waits for a frame. One case opens as many streams as the server allows, and on a busy machine a
/// debug build still works on those when the next case connects.
const FRAME_TIMEOUT: &str = "20";

/// Starts a server that speaks HTTP/2 and nothing else. Servers that also speak HTTP/1.1 answer an invalid preface in
/// HTTP/1.1, which h2spec does not accept.
pub async fn start_server(address: SocketAddr) {
    let listener = TcpListener::bind(address).await.expect("the address is free");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // If a connection is closed before everything is read, the client may get a reset in place of the last frames.
            let stream = TokioIo::new(BufReader::new(stream));
            tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(answer)));
        }
    });
}

async fn answer(request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    Ok(Response::new(Full::from("some text")))
}

/// Runs every case. Returns h2spec's list of those that fail, each with what it expected and got.
pub async fn run(tools: &GoTools, server: SocketAddr) -> Option<String> {
    let (host, port) = (server.ip().to_string(), server.port().to_string());
    let arguments = ["--strict", "--timeout", FRAME_TIMEOUT, "--host", &host, "--port", &port];
    let report = finish(Command::new(&tools.h2spec).args(arguments)).await;
    if report.success && report.text.contains(" 0 skipped, 0 failed") {
        return None;
    }
    // Before the list, it prints the names of all cases.
    let (_, failures) = report.text.split_once("Failures:").unwrap_or(("", &report.text));
    Some(format!("h2spec {}", failures.trim()))
}
