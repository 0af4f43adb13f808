//! A client that keeps its connection, and an application whose paths say how it behaves.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use crate::support::{
    http,
    wire::{End, Reader},
};

/// How long a client waits for a response.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// A connection of a client that sends one request after the other.
pub struct Client {
    reader: Reader<OwnedReadHalf>,
    out: OwnedWriteHalf,
}

impl Client {
    pub async fn connect(to: SocketAddr) -> Self {
        let (from, out) = TcpStream::connect(to).await.unwrap().into_split();
        Self { reader: Reader::new(from, Some(PATIENCE)), out }
    }

    /// Returns status and body.
    pub async fn request(&mut self, method: &str, path: &str) -> Result<(String, String), End> {
        self.request_with(method, path, "").await
    }

    /// Does the same with further lines in the head.
    pub async fn request_with(&mut self, method: &str, path: &str, lines: &str) -> Result<(String, String), End> {
        let head = format!("{method} {path} HTTP/1.1\r\nHost: app\r\n{lines}Content-Length: 0\r\n\r\n");
        self.out.write_all(head.as_bytes()).await.map_err(|_| End::Reset)?;
        response(&mut self.reader, method).await
    }

    /// Returns the body of a GET request that must succeed.
    pub async fn get(&mut self) -> Result<String, String> {
        match self.request("GET", "/").await {
            Ok((status, body)) if status == "200" => Ok(body),
            other => Err(format!("{other:?}")),
        }
    }
}

/// Reads a response, and returns status and body.
pub async fn response(from: &mut Reader<OwnedReadHalf>, method: &str) -> Result<(String, String), End> {
    let head = from.head().await?;
    let body = from.body(head.response_framing(method)).await;
    body.cut.map_or(Ok(()), Err)?;
    Ok((head.word(1), String::from_utf8_lossy(&body.bytes).into_owned()))
}

/// Sends a request on a connection of its own, and returns the status.
pub async fn status(method: &str, to: SocketAddr, path: &str) -> String {
    match http::request(method, to, path).await {
        Ok((status, _)) => status.split(' ').nth(1).unwrap_or_default().to_owned(),
        Err(error) => error,
    }
}

/// An application that answers `ok`, but for these paths:
///
/// | path | behaviour |
/// | --- | --- |
/// | `/busy` | 503 |
/// | `/crash` | closes the connection without a response |
/// | `/last` | closes the connection right after the response, and does not say so before |
/// | `/forbidden` | 401 before the body has come |
pub struct Application {
    pub address: SocketAddr,
    connections: Arc<AtomicUsize>,
    paths: Arc<Mutex<Vec<String>>>,
}

impl Application {
    pub async fn start(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let (connections, paths) = (Arc::<AtomicUsize>::default(), Arc::<Mutex<Vec<String>>>::default());
        let application = Self { address: listener.local_addr().unwrap(), connections, paths };
        let (connections, paths) = (Arc::clone(&application.connections), Arc::clone(&application.paths));
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(tcp, Arc::clone(&paths)));
            }
        });
        application
    }

    /// Returns the number of connections that it has accepted.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Returns how often a path was requested.
    pub fn requests(&self, path: &str) -> usize {
        self.paths.lock().iter().filter(|requested| *requested == path).count()
    }
}

async fn serve(tcp: TcpStream, paths: Arc<Mutex<Vec<String>>>) {
    let (from, mut out) = tcp.into_split();
    let mut reader = Reader::new(from, None);
    while let Ok(head) = reader.head().await {
        let path = head.word(1);
        paths.lock().push(path.clone());
        let (response, closes) = match path.as_str() {
            "/crash" => return,
            "/busy" => ("HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n", false),
            "/forbidden" => ("HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", true),
            _ => ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", path == "/last"),
        };
        if path != "/forbidden" {
            reader.body(head.request_framing()).await;
        }
        if out.write_all(response.as_bytes()).await.is_err() {
            return;
        }
        if closes {
            // What still comes is read and thrown away, so that no reset overtakes the response.
            let _ = out.shutdown().await;
            reader.bytes(usize::MAX).await;
            return;
        }
    }
}
