//! Bodies in the framing of gRPC, and a call that checks that a proxy passes on messages and trailers. The load
//! generator does not look at trailers.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::net::TcpStream;

/// The headers that make a POST request a gRPC call.
pub const HEADERS: [[&str; 2]; 2] = [["content-type", "application/grpc"], ["te", "trailers"]];

/// The size of a message of a stream, with its prefix.
pub const MESSAGE_BYTES: usize = 4_000;

/// A message begins with a flag for compression and its length in four bytes.
const PREFIX_BYTES: usize = 5;

/// Timeout of the call.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a body of `bytes` that consists of length-prefixed messages.
///
/// # Errors
/// Fails if the last message would be shorter than its prefix.
pub fn messages(bytes: usize) -> Result<Vec<u8>> {
    let mut body = Vec::with_capacity(bytes);
    while body.len() < bytes {
        let length = MESSAGE_BYTES.min(bytes - body.len()).checked_sub(PREFIX_BYTES);
        let length = length.with_context(|| format!("{bytes} bytes leave no room for the last message's prefix"))?;
        body.push(0);
        body.extend(u32::try_from(length)?.to_be_bytes());
        body.resize(body.len() + length, b'x');
    }
    Ok(body)
}

/// Calls the method at `path` with a message of `bytes`, and expects a message of that size and the status OK.
///
/// # Errors
/// Fails if the call does, or if the message or the trailer `grpc-status: 0` is missing.
pub fn check_call(address: SocketAddr, path: &str, bytes: usize) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT, call(address, path, bytes)).await? });
    result.with_context(|| format!("the gRPC call to {address} failed"))
}

async fn call(address: SocketAddr, path: &str, bytes: usize) -> Result<()> {
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    // An error of the connection fails the response too.
    tokio::spawn(connection);
    let mut request = http::Request::post(format!("http://{address}{path}"));
    for [name, value] in HEADERS {
        request = request.header(name, value);
    }
    let message = messages(bytes)?;
    let (response, mut sender) = client.ready().await?.send_request(request.body(())?, false)?;
    sender.send_data(message.clone().into(), true)?;
    let response = response.await?;
    ensure!(response.status() == http::StatusCode::OK, "the response has the status {}", response.status());
    let mut body = response.into_body();
    let mut received = Vec::new();
    while let Some(data) = body.data().await {
        received.extend_from_slice(&data?);
    }
    ensure!(received == message, "the response has {} bytes that are not the backend's message", received.len());
    let trailers = body.trailers().await?.context("the response has no trailers")?;
    ensure!(trailers.get("grpc-status").is_some_and(|status| status == "0"), "the trailers are {trailers:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_has_its_length_in_front() {
        let body = messages(MESSAGE_BYTES + 300).unwrap();
        assert_eq!(body.len(), MESSAGE_BYTES + 300);
        assert_eq!(body[..PREFIX_BYTES], [0, 0, 0, 0x0f, 0x9b]);
        assert_eq!(body[MESSAGE_BYTES..][..PREFIX_BYTES], [0, 0, 0, 0x01, 0x27]);
        assert!(messages(MESSAGE_BYTES + 1).is_err());
    }
}
