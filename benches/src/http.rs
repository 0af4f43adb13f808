//! A minimal HTTP client. It verifies that a proxy returns the response of the backend before it is measured.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};

/// Timeout from the start of a proxy to its first correct response.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of one request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a request is sent.
#[derive(Clone, Debug)]
pub struct Target {
    /// Address to connect to.
    pub address: SocketAddr,
    /// The `Host` header.
    pub host: String,
}

/// Repeats a request until `target` responds with status 200 and `body`; `check` fails if a process has exited.
///
/// # Errors
/// The last error after `START_TIMEOUT`, or that of `check`.
pub fn wait_for_body(target: &Target, body: &str, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        check()?;
        match get_root(target) {
            Ok(response) if response.starts_with("HTTP/1.1 200") && response.ends_with(body) => return Ok(()),
            result if Instant::now() > deadline => {
                let last_response = result.unwrap_or_else(|error| format!("{error:#}"));
                bail!(
                    "{} ({}) did not return the expected response within {START_TIMEOUT:?}; the last response: \
                     {last_response}",
                    target.address,
                    target.host
                )
            }
            _ => thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Repeats `attempt` until it succeeds; `check` fails if a process has exited.
///
/// # Errors
/// The last error after `START_TIMEOUT`, or that of `check`.
pub fn wait_for(mut attempt: impl FnMut() -> Result<()>, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while let Err(error) = attempt() {
        check()?;
        if Instant::now() > deadline {
            return Err(error.context(format!("not ready within {START_TIMEOUT:?}")));
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Sends a GET request for `/` and returns the whole response.
///
/// # Errors
/// Fails if the connection fails or the response is not complete in time.
pub fn get_root(target: &Target) -> Result<String> {
    get(target, "/")
}

/// Sends a GET request for `path` and returns the whole response.
///
/// # Errors
/// See [`get_root`].
pub fn get(target: &Target, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&target.address, RESPONSE_TIMEOUT).context("cannot connect")?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", target.host)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).context("the response is incomplete")?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
