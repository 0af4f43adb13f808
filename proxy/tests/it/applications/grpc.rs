//! What gRPC servers and clients do with HTTP/2 connections and streams.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use http::{HeaderMap, Request, Response};
use isthmus_mesh::statement::Protocol;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

use crate::support::{
    PORT, TIMEOUT, eventually, metric,
    ways::{Ways, application_address},
};

/// A server that answers `/order` at once, and sends one message to `/watch` and keeps the stream. It answers
/// `/stall` once the upload has filled its window, and takes no more of it.
#[derive(Clone)]
struct Server {
    /// Streams that a client may open on a connection.
    max_streams: u32,
    /// Calls after which a connection is closed, with its streams served to their end.
    calls_per_connection: usize,
    calls: Arc<AtomicUsize>,
    /// Streams of `/watch` that their client has cancelled.
    cancelled: Arc<watch::Sender<usize>>,
}

impl Server {
    fn new(max_streams: u32, calls_per_connection: usize) -> Self {
        let (calls, cancelled) = (Arc::default(), Arc::new(watch::Sender::new(0)));
        Self { max_streams, calls_per_connection, calls, cancelled }
    }

    /// Starts the server in the mesh. `number` is that of the first cluster.
    async fn start(&self, number: u8) -> Ways {
        let listener = TcpListener::bind((application_address(number, 0), 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = self.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(tcp));
            }
        });
        let ways = Ways::start(number, &[(PORT, Protocol::Grpc)], &[(0, [(PORT, port)].into())]).await;
        for (_, to) in ways.addresses(PORT) {
            eventually("a first answer", || async {
                match (Client { to, connection: None }).call().await {
                    Ok(status) if status == "0" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        }
        ways
    }

    async fn serve(self, tcp: TcpStream) {
        let mut builder = h2::server::Builder::new();
        let Ok(mut connection) = builder.max_concurrent_streams(self.max_streams).handshake(tcp).await else { return };
        let mut calls = 0;
        while let Some(Ok((request, respond))) = connection.accept().await {
            calls += 1;
            if calls == self.calls_per_connection {
                connection.graceful_shutdown();
            }
            tokio::spawn(self.clone().answer(request, respond));
        }
    }

    async fn answer(self, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
        let (head, mut body) = request.into_parts();
        if head.uri.path() == "/stall" {
            while body.flow_control().available_capacity() > 0 {
                body.data().await.transpose()?;
            }
            let mut stream = respond.send_response(Response::new(()), false)?;
            return std::future::poll_fn(|cx| stream.poll_reset(cx)).await.map(drop);
        }
        while let Some(data) = body.data().await {
            let _ = body.flow_control().release_capacity(data?.len());
        }
        let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let mut stream = respond.send_response(response, false)?;
        stream.send_data(MESSAGE, false)?;
        if head.uri.path() == "/watch" {
            let _ = std::future::poll_fn(|cx| stream.poll_reset(cx)).await;
            self.cancelled.send_modify(|count| *count += 1);
            return Ok(());
        }
        self.calls.fetch_add(1, Ordering::Relaxed);
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
        stream.send_trailers(trailers)
    }
}

/// An empty message of gRPC.
const MESSAGE: Bytes = Bytes::from_static(&[0; 5]);

/// A client that keeps its connection as long as the server lets it, as those of gRPC do.
struct Client {
    to: SocketAddr,
    connection: Option<h2::client::SendRequest<Bytes>>,
}

impl Client {
    async fn connect(&self) -> Result<h2::client::SendRequest<Bytes>, h2::Error> {
        let tcp = TcpStream::connect(self.to).await.unwrap();
        let (sender, connection) = h2::client::handshake(tcp).await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn open(&mut self, path: &str) -> Result<Response<RecvStream>, h2::Error> {
        let request = Request::post(format!("http://app{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .unwrap();
        let ready = match self.connection.take() {
            Some(connection) => connection.ready().await.ok(),
            None => None,
        };
        let mut connection = match ready {
            Some(connection) => connection,
            None => self.connect().await?.ready().await?,
        };
        let (response, mut body) = connection.send_request(request, false)?;
        // A proxy may have answered and closed the stream already. Any other failure shows in the response.
        let _ = body.send_data(MESSAGE, true);
        self.connection = Some(connection);
        response.await
    }

    /// Makes a call, and returns its gRPC status and message.
    async fn call(&mut self) -> Result<String, String> {
        let response = self.open("/order").await.map_err(|error| error.to_string())?;
        let (head, mut body) = response.into_parts();
        let describe = |headers: &HeaderMap| {
            let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
            let message = text("grpc-message").map(|message| format!(" {message}")).unwrap_or_default();
            text("grpc-status").map(|status| status + &message)
        };
        if let Some(status) = describe(&head.headers) {
            return Ok(status);
        }
        while let Some(data) = body.data().await {
            let _ = body.flow_control().release_capacity(data.map_err(|error| error.to_string())?.len());
        }
        let trailers = body.trailers().await.map_err(|error| error.to_string())?;
        trailers.as_ref().and_then(describe).ok_or_else(|| format!("status {} without gRPC status", head.status))
    }

    /// Opens a stream that stays, and returns it with its first message.
    async fn watch(&mut self) -> Result<RecvStream, String> {
        let mut body = self.open("/watch").await.map_err(|error| error.to_string())?.into_body();
        match body.data().await {
            Some(Ok(message)) if message == MESSAGE => Ok(body),
            other => Err(format!("{other:?}")),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_subscribers_than_a_connection_has_streams_are_all_served() {
    const SUBSCRIBERS: usize = 30;
    let ways = Server::new(10, usize::MAX).start(196).await;
    for (way, to) in ways.addresses(PORT) {
        let mut watching = JoinSet::new();
        for _ in 0..SUBSCRIBERS {
            watching.spawn(async move {
                let mut client = Client { to, connection: None };
                let stream = tokio::time::timeout(Duration::from_secs(20), client.watch()).await;
                // The client stays until all have their message.
                stream.map_err(|_| "silence".to_owned()).flatten().map(|stream| (client, stream))
            });
        }
        let answers = watching.join_all().await;
        let failed: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
        assert!(failed.is_empty(), "{way:?}: {} of {SUBSCRIBERS} fail: {failed:?}", failed.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_ends_its_connections_costs_no_call() {
    const CALLERS: usize = 8;
    const CALLS: usize = 100;
    let server = Server::new(100, 10);
    let ways = server.start(198).await;
    for (way, to) in ways.addresses(PORT) {
        let (before, mut calling) = (server.calls.load(Ordering::Relaxed), JoinSet::new());
        for _ in 0..CALLERS {
            calling.spawn(async move {
                let (mut client, mut failed) = (Client { to, connection: None }, vec![]);
                for _ in 0..CALLS {
                    failed.extend(client.call().await.map_or_else(Some, |status| (status != "0").then_some(status)));
                }
                failed
            });
        }
        let failed = calling.join_all().await.concat();
        assert!(failed.is_empty(), "{way:?}: {} of {} fail: {:?}", failed.len(), CALLERS * CALLS, failed.first());
        assert_eq!(server.calls.load(Ordering::Relaxed) - before, CALLERS * CALLS, "{way:?}: each arrives once");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_learns_of_a_cancelled_call() {
    let server = Server::new(100, usize::MAX);
    let ways = server.start(200).await;
    for (way, to) in ways.addresses(PORT) {
        let before = *server.cancelled.borrow();
        let mut client = Client { to, connection: None };
        drop(client.watch().await.unwrap());
        let mut cancelled = server.cancelled.subscribe();
        let hearing = tokio::time::timeout(TIMEOUT, cancelled.wait_for(|count| *count > before)).await;
        assert!(hearing.is_ok(), "{way:?}: the stream stays open");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_of_the_mesh_are_grpc_errors_with_their_reason() {
    const NUMBER: u8 = 202;
    let unused = TcpListener::bind((application_address(NUMBER, 0), 0)).await.unwrap();
    let nobody = unused.local_addr().unwrap().port();
    drop(unused);
    let ways = Ways::start(NUMBER, &[(PORT, Protocol::Grpc)], &[(0, [(PORT, nobody)].into())]).await;
    for when in ["nobody listens", "the service has no endpoint"] {
        for (way, to) in ways.addresses(PORT) {
            let status = Client { to, connection: None }.call().await;
            let status = status.unwrap_or_else(|error| panic!("{way:?}, {when}: {error}"));
            let (code, message) = status.split_once(' ').unwrap_or((&status, ""));
            assert_eq!(code, "14", "{way:?}, {when}: {status}");
            assert!(message.contains("details"), "{way:?}, {when}: the message names the service: {status}");
        }
        ways.change(&[]).await;
    }
}

#[tokio::test]
async fn a_stream_that_breaks_ends_with_unavailable_and_is_cancelled_at_the_server() {
    let server = Server::new(100, usize::MAX);
    let ways = server.start(210).await;
    let [_, (_, to)] = ways.addresses(PORT);
    let mut client = Client { to, connection: None };
    let mut stream = client.watch().await.unwrap();
    ways.kill_gateway();
    assert!(stream.data().await.is_none());
    assert_eq!(stream.trailers().await.unwrap().unwrap()["grpc-status"], "14");
    let mut cancelled = server.cancelled.subscribe();
    tokio::time::timeout(TIMEOUT, cancelled.wait_for(|count| *count == 1)).await.unwrap().unwrap();
}

#[tokio::test]
async fn uploads_that_fill_the_window_of_an_application_hold_up_no_other_caller() {
    let ways = Server::new(100, usize::MAX).start(212).await;
    for (way, to) in ways.addresses(PORT) {
        let mut uploader = Client { to, connection: None }.connect().await.unwrap().ready().await.unwrap();
        let (response, mut upload) =
            uploader.send_request(Request::post("http://app/stall").body(()).unwrap(), false).unwrap();
        upload.send_data(vec![0; 200_000].into(), false).unwrap();
        let _stalled = response.await.unwrap();
        let called = tokio::time::timeout(TIMEOUT, Client { to, connection: None }.call()).await;
        assert_eq!(called, Ok(Ok("0".into())), "{way:?}");
    }
}

#[tokio::test]
async fn both_sidecars_count_the_messages_of_an_open_stream() {
    let ways = Server::new(100, usize::MAX).start(234).await;
    for ((_, to), (_, client)) in ways.addresses(PORT).into_iter().zip(&ways.clients) {
        let counts = async || {
            let texts = [client.metrics().await, ways.servers[0].metrics().await];
            texts.map(|text| {
                ["request", "response"].map(|way| metric(&text, &format!("istio_{way}_messages_total"), ""))
            })
        };
        let before = counts().await;
        let mut stream = Client { to, connection: None }.open("/watch").await.unwrap().into_body();
        stream.data().await.unwrap().unwrap();
        assert_eq!(counts().await, before.map(|counts| counts.map(|count| count + 1)));
    }
}
