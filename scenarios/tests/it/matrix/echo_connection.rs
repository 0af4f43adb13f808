//! A TCP connection to the echo service of the nearest cluster, like that of a database pool.

use std::time::Duration;

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

use crate::matrix::{
    network::NEAREST,
    test_mesh::{CLIENT_CLUSTER, TIMEOUT, TestMesh},
};

const TARGET: &str = "echo.bookinfo.svc.clusterset.local:9000";
const MESSAGE: &[u8; 4] = b"word";
/// A connection is stalled if it accepts nothing for this long.
const STALL_TIME: Duration = Duration::from_secs(3);
/// More than all buffers on the way can hold, in chunks of 64 KiB.
const MAX_CHUNKS: usize = 4096;

pub struct EchoConnection(BufReader<TcpStream>);

impl EchoConnection {
    /// Connects, and reads the line with which the server names its cluster.
    pub async fn open(test: &TestMesh) -> Self {
        let stream = TcpStream::connect(test.mesh.client_proxy(CLIENT_CLUSTER)).await.expect("the sidecar listens");
        let mut connection = Self(BufReader::new(stream));
        let request = format!("CONNECT {TARGET} HTTP/1.1\r\nHost: {TARGET}\r\n\r\n");
        connection.0.write_all(request.as_bytes()).await.expect("the request is sent");
        let status_line = connection.line().await;
        assert!(status_line.starts_with("HTTP/1.1 200"), "{status_line}");
        while connection.line().await != "\r\n" {}
        let greeting = connection.line().await;
        assert!(greeting.contains(NEAREST), "{greeting}");
        connection
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(TIMEOUT, self.0.read_line(&mut line)).await.expect("a line arrives").expect("the connection is open");
        assert!(!line.is_empty(), "the connection was closed");
        line
    }

    pub async fn send(&mut self) {
        self.0.write_all(MESSAGE).await.expect("the connection is open");
    }

    /// Waits for the echo of what [`Self::send`] sent.
    pub async fn expect_echo(&mut self) {
        let mut echo = [0; MESSAGE.len()];
        timeout(TIMEOUT, self.0.read_exact(&mut echo))
            .await
            .expect("the echo arrives")
            .expect("the connection is open");
        assert_eq!(&echo, MESSAGE);
    }

    /// Writes without reading until nothing more is accepted. The server then cannot write and has stopped reading, so both
    /// directions are stalled.
    pub async fn stall(&mut self) {
        let chunk = vec![0; 64 << 10];
        for _ in 0..MAX_CHUNKS {
            let Ok(written) = timeout(STALL_TIME, self.0.write_all(&chunk)).await else { return };
            written.expect("the connection is open");
        }
        panic!("a connection that is not read accepts data without end");
    }
}
