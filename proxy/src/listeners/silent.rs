//! Clients that connect to a port without a declared protocol and send nothing. Servers of mail and databases speak first;
//! HTTP clients may open connections before they need them. The connection to the service is opened, and whoever speaks first
//! decides.

use std::{rc::Rc, time::Duration};

use isthmus_http::{Rewind, Transport};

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
            _ = server.fill() => is_http_server(server.buffer()),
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
