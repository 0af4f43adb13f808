//! Reads a response of an admin endpoint that does not end, line by line.

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::admin::{admin_socket, json_request, parse_response, read_whole, socket_error, start_request, unix_socket};

/// Bytes of a line.
const MAX_LINE: usize = 1 << 20;
/// The endpoint sends an empty line every few seconds, so a longer silence means that it is gone.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// An open response.
pub struct Lines {
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    /// Posts JSON to an admin port, and to the admin socket if the port names one.
    ///
    /// # Errors
    /// Fails if the process cannot be reached, or refuses the request.
    pub async fn post(admin: SocketAddr, path: &str, body: &Value) -> Result<Self> {
        let request = json_request(http::Method::POST, admin, path, body)?;
        let stream = TcpStream::connect(admin).await.with_context(|| format!("cannot connect to {admin}"))?;
        let mut response = start_request(stream, request.clone()).await?;
        let mut is_on_socket = false;
        while !response.status().is_success() {
            let refusal = read_whole(response).await?;
            ensure!(refusal.status != StatusCode::NOT_FOUND, "its release does not have {path}; upgrade it");
            let Some(socket) = admin_socket(&refusal).filter(|_| !is_on_socket) else {
                bail!("{}", parse_response(refusal)?)
            };
            let socket = Path::new(&socket);
            let stream = unix_socket::connect(socket).await.map_err(|error| socket_error(admin, socket, &error))?;
            (response, is_on_socket) = (start_request(stream, request.clone()).await?, true);
        }
        Ok(Self { body: response.into_body(), buffer: BytesMut::new() })
    }

    /// Returns the next line that is not empty.
    ///
    /// # Errors
    /// Fails if the response ends or stalls, or if a line is too long.
    pub async fn read(&mut self) -> Result<Bytes> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(end + 1);
                if end > 0 {
                    return Ok(line.freeze());
                }
            }
            ensure!(self.buffer.len() <= MAX_LINE, "a line has more than {MAX_LINE} bytes");
            let frame =
                tokio::time::timeout(SILENCE_TIMEOUT, self.body.frame()).await.context("it does not respond")?;
            let frame = frame.and_then(Result::ok).context("the connection has closed")?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}
