//! Connections that stay open and exchange messages, and new connections that are opened at a constant rate.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures_util::{SinkExt, StreamExt};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};
use tokio_tungstenite::{client_async, tungstenite::Message};

use crate::support::pace::spawn_at_rate;

/// The service that all connections lead to.
const ECHO: &str = "echo.bookinfo.svc.clusterset.local";
/// Interval between messages on an open connection. A pause may be this much longer than it is measured.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(if cfg!(debug_assertions) { 1_000 } else { 10 });
/// A connection counts as lost if a reply takes longer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The most connections that a sidecar keeps to a service of another cluster.
const POOLED_CONNECTIONS: usize = 32;
/// The connections of each kind that are opened at least, and at most.
const MIN_PER_KIND: usize = 16;
const MAX_PER_KIND: usize = 200;
/// The idle connections that a sidecar keeps warm. A gateway counts their streams too.
const WARM_CONNECTIONS: usize = 2;

/// Open connections.
pub struct OpenConnections {
    stop: Arc<AtomicBool>,
    connections: Vec<(&'static str, JoinHandle<anyhow::Result<Duration>>)>,
}

impl OpenConnections {
    /// Opens connections of each kind, until some of them pass the gateway whose open streams `streams` counts.
    pub async fn open(proxy: SocketAddr, streams: impl AsyncFn() -> usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut connections = Vec::new();
        for tcp in open_through_gateway(async || tcp(proxy).await, &streams).await {
            connections.push(("tcp", tokio::spawn(echo_until_stopped(tcp, Arc::clone(&stop)))));
        }
        // A WebSocket takes an idle connection of the sidecar's pool, and after a failure these all lead through the gateway
        // that survived. So they are used up first.
        for _ in 0..POOLED_CONNECTIONS {
            websocket(proxy).await.expect("a WebSocket opens");
        }
        for socket in open_through_gateway(async || websocket(proxy).await, &streams).await {
            connections.push(("websocket", tokio::spawn(echo_until_stopped(socket, Arc::clone(&stop)))));
        }
        Self { stop, connections }
    }

    /// Checks that all have survived, and prints the longest time that an echo has taken.
    pub async fn assert_survived(self, scenario: &str) {
        self.stop.store(true, Ordering::Relaxed);
        let count = self.connections.len();
        let mut pause = Duration::ZERO;
        for (kind, task) in self.connections {
            match task.await.expect("the task does not panic") {
                Ok(slowest) => pause = pause.max(slowest),
                Err(error) => panic!("{scenario}: a {kind} connection broke: {error:#}"),
            }
        }
        println!("{scenario}: {count} open connections survived; the longest pause was {pause:?}");
    }
}

/// Opens connections until the gateway carries one. A fixed number would not do: the sidecar passes a gateway by while
/// its tunnels are overdue, and on a busy machine that can last for as long as it takes to open them all.
async fn open_through_gateway<C>(
    open: impl AsyncFn() -> anyhow::Result<C>,
    streams: &impl AsyncFn() -> usize,
) -> Vec<C> {
    let before = streams().await;
    let mut connections = Vec::new();
    while connections.len() < MIN_PER_KIND || streams().await <= before + WARM_CONNECTIONS {
        assert!(connections.len() < MAX_PER_KIND, "no connection passes the gateway");
        connections.push(open().await.expect("a connection opens"));
    }
    connections
}

/// Sends a message and waits for the reply.
trait EchoConnection: Send + 'static {
    fn echo_once(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Exchanges messages until stopped, and returns the time of the slowest exchange.
async fn echo_until_stopped(mut connection: impl EchoConnection, stop: Arc<AtomicBool>) -> anyhow::Result<Duration> {
    let mut slowest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(MESSAGE_INTERVAL).await;
        let sent_at = Instant::now();
        tokio::time::timeout(REPLY_TIMEOUT, connection.echo_once()).await??;
        slowest = slowest.max(sent_at.elapsed());
    }
    Ok(slowest)
}

pub struct Tcp(pub TcpStream);

impl EchoConnection for Tcp {
    async fn echo_once(&mut self) -> anyhow::Result<()> {
        let mut reply = [0; 4];
        self.0.write_all(b"word").await?;
        self.0.read_exact(&mut reply).await?;
        ensure!(&reply == b"word", "{reply:?}");
        Ok(())
    }
}

struct Socket(tokio_tungstenite::WebSocketStream<TcpStream>);

impl EchoConnection for Socket {
    async fn echo_once(&mut self) -> anyhow::Result<()> {
        self.0.send(Message::text("word")).await?;
        let reply = self.0.next().await.context("it was closed")??;
        ensure!(reply == Message::text("word"), "{reply}");
        Ok(())
    }
}

/// Opens a plain TCP connection. The server sends the first line, so the whole path works when this returns.
pub async fn tcp(proxy: SocketAddr) -> anyhow::Result<Tcp> {
    let mut stream = connect(proxy, &format!("{ECHO}:9000")).await?;
    line(&mut stream).await?;
    Ok(Tcp(stream))
}

async fn websocket(proxy: SocketAddr) -> anyhow::Result<Socket> {
    let stream = connect(proxy, &format!("{ECHO}:9080")).await?;
    let (mut socket, _) = client_async(format!("ws://{ECHO}:9080/chat"), stream).await?;
    let greeting = socket.next().await.context("no greeting")??;
    ensure!(greeting.is_text(), "{greeting}");
    Ok(Socket(socket))
}

/// Sends a CONNECT request to the explicit proxy.
async fn connect(proxy: SocketAddr, target: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(proxy).await?;
    stream.set_nodelay(true)?;
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await?;
    let status_line = line(&mut stream).await?;
    ensure!(status_line.starts_with("HTTP/1.1 200"), "{status_line}");
    while line(&mut stream).await? != "\r\n" {}
    Ok(stream)
}

async fn line(stream: &mut TcpStream) -> anyhow::Result<String> {
    let mut line = vec![];
    while line.last() != Some(&b'\n') {
        line.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// When a stream was due, and how long it took to establish it or why that failed.
pub type StreamResult = (Duration, Result<Duration, String>);

/// Opens streams at a constant rate and closes each one after the server has sent its first line.
pub struct StreamLoad {
    started_at: Instant,
    stop: Arc<AtomicBool>,
    task: JoinHandle<Vec<StreamResult>>,
}

impl StreamLoad {
    pub fn start(proxy: SocketAddr, rate: u32) -> Self {
        let (started_at, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let task = tokio::spawn(open_streams(proxy, rate, started_at, Arc::clone(&stop)));
        Self { started_at, stop, task }
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub async fn finish(self) -> Vec<StreamResult> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the task does not panic")
    }
}

async fn open_streams(proxy: SocketAddr, rate: u32, started_at: Instant, stop: Arc<AtomicBool>) -> Vec<StreamResult> {
    let results = Arc::new(Mutex::new(Vec::new()));
    spawn_at_rate(rate, &stop, |due_at| {
        let results = Arc::clone(&results);
        async move {
            let result =
                tokio::time::timeout(REPLY_TIMEOUT, tcp(proxy)).await.unwrap_or_else(|_| Err(anyhow::anyhow!("late")));
            let latency =
                result.map(|_| started_at.elapsed().saturating_sub(due_at)).map_err(|error| format!("{error:#}"));
            results.lock().push((due_at, latency));
        }
    })
    .await;
    std::mem::take(&mut results.lock())
}
