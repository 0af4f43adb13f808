//! The echo over TCP. The server speaks first: it sends a line of JSON that names it, and then returns every byte.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::config::ServerInfo;

pub(crate) async fn serve(listener: TcpListener, server: ServerInfo) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let itself = server.clone();
                tokio::spawn(async move {
                    if let Err(reason) = echo(stream, &itself).await {
                        tracing::debug!(%reason, "TCP connection ended");
                    }
                });
            }
            // The accept failed because the process has no free file descriptors or the client is gone. The pause
            // avoids a busy loop.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

async fn echo(mut stream: TcpStream, server: &ServerInfo) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut greeting = serde_json::to_vec(server)?;
    greeting.push(b'\n');
    stream.write_all(&greeting).await?;
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let count = stream.read(&mut buffer).await?;
        match buffer.get(..count) {
            Some(bytes) if count > 0 => stream.write_all(bytes).await?,
            _ => return stream.shutdown().await,
        }
    }
}
