//! DNS over TCP (RFC 7766). When all connections are in use, a new one replaces the oldest of the source that has most.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::{drain::Drain, listen, slots::Slots};

/// A connection is closed if no query arrives, or if the client does not read its response, for this time.
const TCP_IDLE: Duration = Duration::from_secs(10);
/// The most open connections.
pub(super) const MAX_CONNECTIONS: usize = 256;

/// A server that answers over TCP.
pub(super) trait Responder: Send + Sync + 'static {
    /// A longer query closes its connection.
    const MAX_QUERY: usize = u16::MAX as usize;

    /// Completes when the next connection may be accepted.
    fn ready(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Returns the response to a query. An empty one closes the connection.
    fn respond(&self, query: &[u8]) -> impl Future<Output = Vec<u8>> + Send;
}

/// Accepts connections for ever. They last until the drain closes.
pub(super) async fn serve(responder: Arc<impl Responder>, listener: TcpListener, drain: Drain) {
    let slots = Slots::new(MAX_CONNECTIONS);
    loop {
        responder.ready().await;
        let (stream, from) = listen::accept(&listener).await;
        let responder = Arc::clone(&responder);
        let slot = slots.acquire(from.ip());
        let drain = drain.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = slot.unless_evicted(serve_connection(&*responder, stream)) => {}
                () = drain.closed() => {}
            }
        });
    }
}

/// Answers the queries of one connection, each preceded by its length (RFC 1035, 4.2.2), until the client closes it.
async fn serve_connection<R: Responder>(responder: &R, mut stream: TcpStream) -> io::Result<()> {
    let _ = stream.set_nodelay(true);
    loop {
        let read_query = async {
            let length = usize::from(stream.read_u16().await?);
            if length > R::MAX_QUERY {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut bytes = vec![0; length];
            stream.read_exact(&mut bytes).await?;
            io::Result::Ok(bytes)
        };
        let bytes = tokio::time::timeout(TCP_IDLE, read_query).await??;
        let answer = responder.respond(&bytes).await;
        if answer.is_empty() {
            return Ok(());
        }
        let mut framed = u16::try_from(answer.len()).map_err(io::Error::other)?.to_be_bytes().to_vec();
        framed.extend_from_slice(&answer);
        tokio::time::timeout(TCP_IDLE, stream.write_all(&framed)).await??;
    }
}
