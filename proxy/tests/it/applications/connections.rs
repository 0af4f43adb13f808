//! When applications and clients close their connections, and who speaks first.

mod logins;
mod workers;

use std::net::SocketAddr;

use isthmus_mesh::statement::Protocol;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

use super::http1::{Application, PATIENCE, response, status};
use crate::support::{
    PORT, eventually, http,
    ways::{Ways, application_address},
    wire::Reader,
};

/// Starts an application in the mesh. `number` is that of the first cluster.
async fn start(number: u8) -> (Ways, Application) {
    let application = Application::start(SocketAddr::new(application_address(number, 0), 0)).await;
    let targets = [(PORT, application.address.port())].into();
    let ways = Ways::start(number, &[(PORT, Protocol::Http)], &[(0, targets)]).await;
    for (_, to) in ways.addresses(PORT) {
        eventually("a first answer", || http::ok(to, "/")).await;
    }
    (ways, application)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_meet_the_close_of_an_idle_connection_do_not_fail() {
    let (ways, application) = start(186).await;
    for (way, to) in ways.addresses(PORT) {
        let (before, mut failed) = (application.requests("/last"), vec![]);
        for _ in 0..200 {
            let status = status("POST", to, "/last").await;
            failed.extend((status != "200").then_some(status));
        }
        assert!(failed.is_empty(), "{way:?}: {} of 200 fail: {failed:?}", failed.len());
        assert_eq!(application.requests("/last") - before, 200, "{way:?}: each arrives once");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_that_fails_reaches_one_application_once() {
    let (ways, application) = start(188).await;
    for (way, to) in ways.addresses(PORT) {
        for (path, expected) in [("/busy", "503"), ("/crash", "502")] {
            let before = application.requests(path);
            let status = status("POST", to, path).await;
            assert_eq!(status, expected, "{way:?} {path}");
            assert_eq!(application.requests(path) - before, 1, "{way:?} {path}");
        }
    }
    for (way, to) in ways.addresses(PORT) {
        assert_eq!(status("GET", to, "/crash").await, "502", "{way:?}: a request that may be retried ends alike");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_closes_its_connections_costs_the_application_none() {
    let (ways, application) = start(190).await;
    for (way, to) in ways.addresses(PORT) {
        let before = application.connections();
        for _ in 0..50 {
            assert_eq!(status("GET", to, "/").await, "200");
        }
        let opened = application.connections() - before;
        assert!(opened <= 5, "{way:?}: {opened} connections for 50 requests");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_is_refused_gets_the_refusal() {
    let (ways, _application) = start(192).await;
    let body = vec![b'x'; 3_000_000];
    let head = format!("POST /forbidden HTTP/1.1\r\nHost: app\r\nContent-Length: {}\r\n\r\n", body.len());
    let request = [head.as_bytes(), &body].concat();
    for (way, to) in ways.addresses(PORT) {
        let mut answers = vec![];
        for _ in 0..20 {
            let (from, mut out) = TcpStream::connect(to).await.unwrap().into_split();
            let request = request.clone();
            let writing = tokio::spawn(async move {
                let _ = out.write_all(&request).await;
                out
            });
            let answer = response(&mut Reader::new(from, Some(PATIENCE)), "POST").await;
            answers.push(answer.map_or_else(|end| format!("{end:?}"), |(status, _)| status));
            writing.abort();
        }
        let others: Vec<_> = answers.iter().filter(|answer| *answer != "401").collect();
        assert!(others.is_empty(), "{way:?}: {} of 20 get something else: {others:?}", others.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_may_speak_first() {
    const NUMBER: u8 = 194;
    let listener = TcpListener::bind((application_address(NUMBER, 0), 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let _ = tcp.write_all(b"220 ready\r\n").await;
                let (mut from, mut to) = tcp.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    let ports = [(PORT, Protocol::Tcp), (PORT + 1, Protocol::Detect)];
    let ways = Ways::start(NUMBER, &ports, &[(0, ports.map(|(offered, _)| (offered, port)).into())]).await;
    for (offered, protocol) in ports {
        for (way, to) in ways.addresses(offered) {
            eventually(&format!("a greeting on a port of {protocol:?}, {way:?}"), || async {
                let (from, mut out) = TcpStream::connect(to).await.unwrap().into_split();
                let mut from = Reader::new(from, Some(PATIENCE));
                let (greeting, end) = from.bytes(11).await;
                end.map_or(Ok(()), |end| Err(format!("{end:?}")))?;
                assert_eq!(greeting, b"220 ready\r\n");
                out.write_all(b"EHLO x\r\n").await.map_err(|error| error.to_string())?;
                assert_eq!(from.bytes(8).await, (b"EHLO x\r\n".to_vec(), None));
                Ok(())
            })
            .await;
        }
    }
}
