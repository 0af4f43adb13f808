//! A client that sends exactly the given bytes, and an application that returns its name.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// Sends `bytes` and reads until the server closes the connection.
pub async fn send(to: SocketAddr, bytes: &[u8]) -> Result<String, String> {
    let exchange = async {
        let mut tcp = TcpStream::connect(to).await?;
        tcp.write_all(bytes).await?;
        let mut answer = Vec::new();
        tcp.read_to_end(&mut answer).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&answer).into_owned())
    };
    let result = tokio::time::timeout(Duration::from_secs(30), exchange).await;
    result.map_err(|_| "no answer".to_owned())?.map_err(|error| error.to_string())
}

/// Returns status line and body of a GET request.
pub async fn get(to: SocketAddr, target: &str) -> Result<(String, String), String> {
    request("GET", to, target).await
}

/// Returns status line and body of a request.
pub async fn request(method: &str, to: SocketAddr, target: &str) -> Result<(String, String), String> {
    let head =
        format!("{method} {target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let answer = send(to, head.as_bytes()).await?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(|| format!("no answer: {answer:?}"))?;
    Ok((head.lines().next().unwrap_or_default().to_owned(), body.to_owned()))
}

/// Returns the body of a GET request that must succeed with 200.
pub async fn ok(to: SocketAddr, target: &str) -> Result<String, String> {
    let (status, body) = get(to, target).await?;
    if status.contains(" 200") { Ok(body) } else { Err(format!("{status}: {body}")) }
}

/// An application that returns its name. `/fail` returns 500. `/grpc/STATUS` returns that gRPC status in the trailers,
/// and `/grpc/head/STATUS` in the response head.
pub async fn application(address: SocketAddr, name: &'static str) {
    Gate::open().application(address, name).await;
}

/// Holds the responses of an application back while it is closed.
#[derive(Clone)]
pub struct Gate {
    open: Arc<watch::Sender<bool>>,
    received: Arc<watch::Sender<usize>>,
}

impl Gate {
    pub fn open() -> Self {
        Self { open: Arc::new(watch::Sender::new(true)), received: Arc::new(watch::Sender::new(0)) }
    }

    /// Opens or closes the gate.
    pub fn set(&self, open: bool) {
        self.open.send_replace(open);
    }

    /// Returns the number of requests received so far.
    pub fn count(&self) -> usize {
        *self.received.borrow()
    }

    /// Waits until this many requests were received.
    pub async fn wait_for(&self, count: usize) {
        let mut received = self.received.subscribe();
        let waiting =
            tokio::time::timeout(Duration::from_secs(60), received.wait_for(|received| *received >= count)).await;
        assert!(waiting.is_ok(), "{} of {count} requests arrived", self.count());
    }

    /// Starts an application behind the gate, and returns its address.
    pub async fn application(&self, address: SocketAddr, name: &'static str) -> SocketAddr {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let gate = self.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(gate.clone().answer(tcp, name));
            }
        });
        address
    }

    async fn answer(self, mut tcp: TcpStream, name: &'static str) {
        let (mut buffer, mut received, mut open) = ([0; 4096], Vec::new(), self.open.subscribe());
        while let Ok(read @ 1..) = tcp.read(&mut buffer).await {
            received.extend_from_slice(&buffer[..read]);
            while let Some(end) = received.windows(4).position(|window| window == b"\r\n\r\n") {
                let head: Vec<_> = received.drain(..end + 4).collect();
                self.received.send_modify(|count| *count += 1);
                let _ = open.wait_for(|open| *open).await;
                let head = String::from_utf8_lossy(&head);
                let answer = response_to(head.split(' ').nth(1).unwrap_or_default(), name);
                if tcp.write_all(answer.as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    }
}

fn response_to(path: &str, name: &str) -> String {
    let ok = "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\n";
    let length = name.len();
    match path.split('/').collect::<Vec<_>>()[..] {
        [_, "grpc", "head", status] => format!("{ok}grpc-status: {status}\r\ncontent-length: 0\r\n\r\n"),
        [_, "grpc", status] => format!(
            "{ok}transfer-encoding: chunked\r\ntrailer: grpc-status\r\n\r\n{length:x}\r\n{name}\r\n0\r\ngrpc-status: \
             {status}\r\n\r\n"
        ),
        [_, "fail"] => format!("HTTP/1.1 500 Broken\r\ncontent-length: {length}\r\n\r\n{name}"),
        _ => format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{name}"),
    }
}
