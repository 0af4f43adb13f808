//! Reads the ClientHello of a TLS client, without taking part in the handshake.

use std::time::Duration;

use isthmus_http::Rewind;
use rustls::server::Acceptor;
use tokio::io::AsyncRead;

/// Limit for the whole ClientHello.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes after which no ClientHello is expected any more.
const MAX_BYTES: usize = 64 * 1024;
/// The type of a TLS record with a handshake message (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;

/// What a client asks for.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientHello {
    /// The server name (SNI), in lower case.
    pub server_name: Option<String>,
    /// The application protocols (ALPN).
    pub protocols: Vec<Vec<u8>>,
}

/// Returns the server name in lower case. The bytes stay in the stream. `None`: the client names no server, or does not
/// speak TLS 1.2 or later.
pub async fn server_name<S: AsyncRead + Unpin>(client: &mut Rewind<S>) -> Option<String> {
    // On the heap, because the task of a connection keeps its largest size.
    Box::pin(tokio::time::timeout(TIMEOUT, read_client_hello(client))).await.ok()??.server_name
}

/// Reads the ClientHello, however long it takes. The bytes stay in the stream, also if the future is dropped. `None`: the
/// client does not speak TLS 1.2 or later.
pub async fn read_client_hello<S: AsyncRead + Unpin>(client: &mut Rewind<S>) -> Option<ClientHello> {
    let mut acceptor = Acceptor::default();
    let mut parsed = 0;
    while parsed < MAX_BYTES {
        if parsed == client.buffer().len() {
            client.fill().await.ok()?;
        }
        client.buffer().first().filter(|kind| **kind == HANDSHAKE)?;
        parsed += acceptor.read_tls(&mut client.buffer().get(parsed..)?).ok().filter(|read| *read > 0)?;
        if let Some(accepted) = acceptor.accept().ok()? {
            let hello = accepted.client_hello();
            return Some(ClientHello {
                server_name: hello.server_name().map(str::to_ascii_lowercase),
                protocols: hello.alpn().into_iter().flatten().map(<[u8]>::to_vec).collect(),
            });
        }
    }
    None
}
