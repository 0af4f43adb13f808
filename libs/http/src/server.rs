//! Serves a client that speaks HTTP/1.1 or HTTP/2.

use std::pin::pin;

use crate::{Rewind, Service, Settings, Transport, http1, http2};

/// The start of the HTTP/2 connection preface (RFC 9113, 3.4), which no HTTP/1.1 request begins with.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Serves a client until it or the server ends the connection. When `shutdown` completes, the connection takes no new
/// requests and closes after the last open one.
pub async fn serve<S>(
    transport: Box<dyn Transport>,
    service: S,
    settings: &Settings,
    shutdown: impl Future<Output = ()>,
) where
    S: Service + Clone + 'static,
{
    let mut transport = Rewind::new(transport);
    let mut shutdown = pin!(shutdown);
    // Such a client speaks HTTP/1.1, and its first request may cross a close like any later one.
    if !service.closes_idle_in_order() {
        let reading = async {
            while HTTP2_PREFACE.starts_with(transport.buffer()) && transport.buffer().len() < HTTP2_PREFACE.len() {
                if transport.fill().await? == 0 {
                    break;
                }
            }
            std::io::Result::Ok(())
        };
        tokio::select! {
            read = tokio::time::timeout(settings.idle_timeout, reading) => if !matches!(read, Ok(Ok(()))) { return },
            () = &mut shutdown => return,
        }
    }
    if transport.buffer().starts_with(HTTP2_PREFACE) {
        http2::serve(transport, service, settings, shutdown).await;
    } else {
        http1::serve(transport, service, settings, shutdown).await;
    }
}
