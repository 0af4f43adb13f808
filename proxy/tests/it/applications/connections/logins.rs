//! A connection on which a user has logged in, as with NTLM, belongs to that user's connection.

mod gateways;

use std::net::SocketAddr;

use bytes::BytesMut;
use isthmus_mesh::{model::ConnectionPool, statement::Protocol};
use isthmus_wire::frame;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

use crate::{
    applications::http1::{Client, PATIENCE},
    callers,
    support::{
        PORT, eventually, http,
        ways::{Ways, application_address},
        wire::Reader,
        yaml::claim_numbers,
    },
};

/// Serves a connection on which a client logs in with `NTLM begin` and then `NTLM NAME`. Returns its user when it ends.
async fn serve(tcp: TcpStream) -> Option<String> {
    let (from, mut out) = tcp.into_split();
    let mut reader = Reader::new(from, None);
    let mut user = None;
    let mut is_challenged = false;
    while let Ok(head) = reader.head().await {
        match head.elements("authorization").first().and_then(|value| value.split_once(' ')) {
            Some((_, "begin")) => {
                user = None;
                is_challenged = true;
            }
            Some((_, name)) if std::mem::take(&mut is_challenged) => user = Some(name.to_owned()),
            _ => {}
        }
        let status = match head.word(1).as_str() {
            "/busy" => "503 Busy",
            path if path == "/public" || user.is_some() => "200 OK",
            _ => "401 Unauthorized",
        };
        let body = user.clone().unwrap_or_default();
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        if out.write_all(response.as_bytes()).await.is_err() {
            break;
        }
    }
    user
}

/// Starts a service with two endpoints. The channel names the user of each connection that has ended.
async fn start() -> (Ways, mpsc::UnboundedReceiver<String>) {
    let number = claim_numbers();
    let (ended, users) = mpsc::unbounded_channel();
    let mut serving = vec![];
    for index in 0..2 {
        let listener = TcpListener::bind((application_address(number, index), 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        serving.push((index, [(PORT, port), (PORT + 1, port)].into()));
        let ended = ended.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let ended = ended.clone();
                tokio::spawn(async move { serve(tcp).await.map(|user| ended.send(user)) });
            }
        });
    }
    let ways = Ways::start(number, &[(PORT, Protocol::Http), (PORT + 1, Protocol::Detect)], &serving).await;
    for (_, to) in ways.addresses(PORT) {
        eventually("a first answer", || http::ok(to, "/public")).await;
    }
    (ways, users)
}

async fn log_in(to: SocketAddr, scheme: &str, user: &str) -> Client {
    let mut client = Client::connect(to).await;
    let challenge = client.request_with("GET", "/", &format!("Authorization: {scheme} begin\r\n")).await;
    assert_eq!(challenge.unwrap().0, "401");
    let answer = client.request_with("POST", "/", &format!("Authorization: {scheme} {user}\r\n")).await;
    assert_eq!(answer, Ok(("200".into(), user.into())));
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_serves_its_own_connection_and_no_other() {
    let (ways, mut ended) = start().await;
    let addresses = [ways.addresses(PORT), ways.addresses(PORT + 1)].concat();
    for (way, to) in addresses.clone() {
        let mut users = vec![];
        for (scheme, user) in [("NTLM", "ann"), ("negotiate", "bob"), ("NTLM", "cem"), ("Negotiate", "dea")] {
            users.push((user, log_in(to, scheme, user).await));
        }
        for _ in 0..5 {
            for (user, client) in &mut users {
                assert_eq!(client.get().await.as_deref(), Ok(*user), "{way:?}");
            }
            for (_, to) in &addresses {
                assert_eq!(Client::connect(*to).await.request("GET", "/").await.unwrap().0, "401", "{way:?}");
            }
        }
        for (user, client) in users {
            drop(client);
            let closed = tokio::time::timeout(PATIENCE, ended.recv()).await;
            assert_eq!(closed.unwrap().unwrap(), user, "{way:?}: the login ends with its connection");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_over_the_shared_connection_of_an_older_sidecar_lasts_for_one_request() {
    let (ways, _ended) = start().await;
    let mut stream = callers::connect(&ways.east, &ways.east, &ways.servers[0], b"isthmus-http1/2").await;
    let mut metadata = BytesMut::new();
    while frame::next_frame(&mut metadata).unwrap().is_none() {
        assert!(stream.read_buf(&mut metadata).await.unwrap() > 0);
    }
    let mut shared = Reader::new(stream, Some(PATIENCE));
    let mut statuses = vec![];
    for credentials in ["NTLM begin", "Basic other", "NTLM ann", "Basic other", "NTLM eve"] {
        let request = format!("GET / HTTP/1.1\r\nHost: app\r\nAuthorization: {credentials}\r\n\r\n");
        shared.stream().write_all(request.as_bytes()).await.unwrap();
        let head = shared.head().await.unwrap();
        shared.body(head.response_framing("GET")).await;
        statuses.push(head.word(1));
    }
    assert_eq!(statuses, ["401", "401", "200", "401", "401"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_outlives_errors_of_the_application_and_a_change_of_the_pool() {
    let (ways, _ended) = start().await;
    for ((way, to), limit) in ways.addresses(PORT).into_iter().zip(100..) {
        let mut client = log_in(to, "NTLM", "ann").await;
        for _ in 0..8 {
            assert_eq!(client.request("GET", "/busy").await, Ok(("503".into(), "ann".into())), "{way:?}");
        }
        ways.set_local_pool(ConnectionPool { max_requests: Some(limit), ..ConnectionPool::default() }).await;
        assert_eq!(client.get().await.as_deref(), Ok("ann"), "{way:?}");
    }
}
