//! Clients that connect to a port without a declared protocol and send nothing. Servers of mail and databases speak first;
//! HTTP clients may open connections before they need them. The connection to the service is opened, and whoever speaks first
//! decides.

use std::{rc::Rc, time::Duration};

use isthmus_http::{Rewind, Transport};
use tokio::io::AsyncRead;

use crate::{
    outbound::stream::ServiceConnection,
    protocol::detect::{Detected, detect, is_http_server},
    worker::Worker,
};

/// Proxies a silent client as TCP. Returns the client if it speaks HTTP before the server says anything.
pub(super) async fn proxy<S: Transport>(
    worker: &Rc<Worker>,
    mut connection: ServiceConnection,
    mut client: Rewind<S>,
) -> Option<Rewind<S>> {
    client.set_reset_on_close(true);
    let is_http = match connection.stream() {
        Some(server) => tokio::select! {
            // Some servers of HTTP/2 send their settings before they have heard of the client.
            bytes = greeting(server) => is_http_server(bytes),
            detected = detect(&mut client) => matches!(detected, Ok(Detected::Http)),
        },
        // No endpoint can be reached. A client that has sent a request meanwhile gets the reason as a response.
        None => matches!(tokio::time::timeout(Duration::ZERO, detect(&mut client)).await, Ok(Ok(Detected::Http))),
    };
    if is_http {
        client.set_reset_on_close(false);
        connection.close_unused().await;
        return Some(client);
    }
    connection.proxy(worker, &mut client).await;
    None
}

/// Returns the first bytes of a server. They may have arrived already, with the confirmation of its sidecar.
async fn greeting<S: AsyncRead + Unpin>(server: &mut Rewind<S>) -> &[u8] {
    if server.buffer().is_empty() {
        // The next read reports a failure too.
        let _ = server.fill().await;
    }
    server.buffer()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn a_greeting_that_came_with_the_confirmation_is_not_awaited_again() {
        let (mut application, stream) = tokio::io::duplex(16);
        application.write_all(b"220").await.unwrap();
        let mut server = Rewind::new(stream);
        server.fill().await.unwrap();
        assert_eq!(greeting(&mut server).now_or_never(), Some(b"220".as_slice()));
    }
}
