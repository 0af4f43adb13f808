//! Opens many connections, fetches one response on each, and keeps them open.

use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};

/// The size of the response that each connection has carried.
pub const RESPONSE_BYTES: usize = 100_000;

/// Connections that are opened at a time.
const THREADS: usize = 8;

/// Timeout of a connection's setup, and of each read.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Opens `count` connections, each of which has received a response.
pub(super) fn open(address: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
    let open_one = |index: usize| {
        let opened = TcpStream::connect_timeout(&address, TIMEOUT).map_err(anyhow::Error::from);
        let fetched = opened.and_then(|mut stream| fetch(&mut stream, address).map(|()| stream));
        fetched.with_context(|| format!("connection {} of {count} to {address} failed", index + 1))
    };
    let open_share = |first| (first..count).step_by(THREADS).map(open_one).collect::<Result<Vec<_>>>();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || open_share(first))).collect();
        let mut streams = Vec::new();
        for thread in threads {
            streams.extend(thread.join().map_err(|_| anyhow!("a thread that opens connections panicked"))??);
        }
        Ok(streams)
    })
}

/// Checks that no connection was closed, which would have freed its memory, and that the oldest still gets responses.
pub(super) fn check_open(streams: &mut [TcpStream], address: SocketAddr) -> Result<()> {
    let mut closed = 0;
    for stream in streams.iter() {
        stream.set_nonblocking(true)?;
        let is_idle = stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        closed += usize::from(!is_idle);
        stream.set_nonblocking(false)?;
    }
    ensure!(closed == 0, "{closed} of {} idle connections to {address} were closed", streams.len());
    let oldest = streams.first_mut().context("no connection was opened; raise the limit of open files")?;
    fetch(oldest, address).context("an idle connection got no second response")
}

fn fetch(stream: &mut TcpStream, address: SocketAddr) -> Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET /{RESPONSE_BYTES} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
    read_response(BufReader::new(stream))
}

fn read_response(mut reader: impl BufRead) -> Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(reader.read_line(&mut head)? > 0, "the response ended in its head: {head:?}");
    }
    ensure!(head.starts_with("HTTP/1.1 200"), "the response is {head:?}");
    reader.read_exact(&mut vec![0; RESPONSE_BYTES]).context("the body is incomplete")
}

#[cfg(test)]
mod tests {
    use std::{io::Read, net::TcpListener};

    use super::*;

    #[test]
    fn only_a_complete_response_with_status_200_is_accepted() {
        let read = |status: u16, bytes| {
            read_response(format!("HTTP/1.1 {status} X\r\nA: b\r\n\r\n{}", "x".repeat(bytes)).as_bytes())
        };
        read(200, RESPONSE_BYTES).unwrap();
        assert!(read(200, RESPONSE_BYTES - 1).is_err());
        assert!(read(503, RESPONSE_BYTES).is_err());
        assert!(read_response(b"HTTP/1.1 200 OK\r\n".as_slice()).is_err());
    }

    #[test]
    fn a_closed_connection_is_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut streams = [TcpStream::connect(address).unwrap(), TcpStream::connect(address).unwrap()];
        drop(listener.accept().unwrap());
        assert_eq!(streams[0].read(&mut [0]).unwrap(), 0);
        let error = check_open(&mut streams, address).unwrap_err().to_string();
        assert!(error.starts_with("1 of 2 idle connections"), "{error}");
    }
}
