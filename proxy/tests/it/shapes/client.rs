//! A client that writes exactly the bytes of a shape, and remembers what comes back.

use std::{net::SocketAddr, time::Duration};

use tokio::{io::AsyncWriteExt, net::TcpStream, sync::mpsc};

use super::application::NEXT;
use crate::support::wire::{Body, End, Framing, Head, Reader};

/// How long a client waits for the next bytes. Longer than any sidecar needs on a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a client does.
#[derive(Clone, Debug)]
pub enum Step {
    /// Writes the head of a request, and what stands behind it.
    Request(Vec<u8>),
    Write(Vec<u8>),
    /// Reads a response, with the informational ones before it.
    Response,
    /// Reads the first response after `Expect: 100-continue`, and writes the body if that asks for it.
    Continue(Vec<u8>),
    /// Reads this many bytes of a switched protocol.
    Bytes(usize),
    /// Ends its half of the connection.
    EndHalf,
    /// Waits until the application has the request, and leaves.
    Leave,
}

/// A response as the client saw it.
#[derive(Clone, Debug)]
pub struct Received {
    pub head: Head,
    pub body: Body,
    /// The client speaks HTTP/1.0, and cannot read the chunks that it gets.
    pub unreadable: bool,
}

/// What became of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// It goes on or ends, as both sides know it from what they said.
    AsAnnounced,
    EndsUnannounced,
    GoesOnThoughEndIsAnnounced,
    /// The next request got something that is no response to it.
    OutOfStep,
    /// The shape ended it, or switched its protocol.
    Used,
}

/// Everything that the client saw.
#[derive(Clone, Debug)]
pub struct Transcript {
    pub responses: Vec<Received>,
    pub tunnelled: Vec<u8>,
    /// What came instead of a response.
    pub failed: Option<End>,
    pub connection: Connection,
    /// The lines of a response over HTTP/2, in place of all else.
    pub http2: Vec<String>,
}

impl Transcript {
    fn new() -> Self {
        Self { responses: vec![], tunnelled: vec![], failed: None, connection: Connection::Used, http2: vec![] }
    }

    pub fn of_http2(lines: Vec<String>) -> Self {
        Self { http2: lines, ..Self::new() }
    }
}

enum Write {
    Bytes(Vec<u8>),
    End,
}

struct Client {
    reader: Reader<tokio::net::tcp::OwnedReadHalf>,
    writes: mpsc::UnboundedSender<Write>,
    /// The requests that have no response yet.
    open: Vec<Vec<u8>>,
    /// The server or the client said that the connection ends.
    end_announced: bool,
    transcript: Transcript,
}

/// Runs the steps on a new connection. `arrived` completes when the application has the request.
pub async fn run(to: SocketAddr, steps: &[Step], arrived: impl Future<Output = ()>) -> Transcript {
    let tcp = TcpStream::connect(to).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    let (from, mut out) = tcp.into_split();
    let (writes, mut queue) = mpsc::unbounded_channel();
    // Bodies are written while responses are read, as a server may respond before it has read all.
    let writing = tokio::spawn(async move {
        while let Some(Write::Bytes(bytes)) = queue.recv().await {
            if out.write_all(&bytes).await.is_err() {
                break;
            }
        }
        // Keeps the socket as it is until the client drops the task.
        let _ = out.shutdown().await;
        std::future::pending::<()>().await;
    });
    let reader = Reader::new(from, Some(PATIENCE));
    let mut client = Client { reader, writes, open: vec![], end_announced: false, transcript: Transcript::new() };
    let result = client.perform(steps, arrived).await;
    client.transcript.failed = result.err();
    writing.abort();
    client.transcript
}

impl Client {
    async fn perform(&mut self, steps: &[Step], arrived: impl Future<Output = ()>) -> Result<(), End> {
        for step in steps {
            match step {
                Step::Request(bytes) => {
                    self.open.push(bytes.clone());
                    self.write(bytes);
                }
                Step::Write(bytes) => self.write(bytes),
                Step::Response => while self.message().await? {},
                Step::Continue(body) => {
                    if self.message().await? {
                        self.write(body);
                        while self.message().await? {}
                    }
                }
                Step::Bytes(count) => {
                    let (bytes, end) = self.reader.bytes(*count).await;
                    self.transcript.tunnelled = bytes;
                    return end.map_or(Ok(()), Err);
                }
                Step::EndHalf => {
                    let _ = self.writes.send(Write::End);
                }
                Step::Leave => {
                    return tokio::time::timeout(PATIENCE, arrived).await.map_err(|_| End::Silence);
                }
            }
        }
        if !steps.iter().any(|step| matches!(step, Step::EndHalf)) {
            self.transcript.connection = self.next_request().await;
        }
        Ok(())
    }

    fn write(&self, bytes: &[u8]) {
        let _ = self.writes.send(Write::Bytes(bytes.to_vec()));
    }

    /// Reads one message. Returns true if it is informational, and the response follows.
    async fn message(&mut self) -> Result<bool, End> {
        let request = self.open.first().cloned().unwrap_or_default();
        let request = parse(&request);
        let head = self.reader.head().await?;
        let is_informational = head.word(1).starts_with('1') && head.word(1) != "101";
        let framing = head.response_framing(&request.word(0));
        let body = self.reader.body(framing).await;
        if !is_informational {
            self.open.remove(0);
            self.end_announced |= request.closes() || head.closes() || framing == Framing::UntilClose;
        }
        let unreadable = framing == Framing::Chunked && request.start.ends_with(b"HTTP/1.0");
        self.transcript.responses.push(Received { head, body, unreadable });
        Ok(is_informational)
    }

    /// Sends one more request, which shows whether the connection goes on, and both sides are in step.
    async fn next_request(&mut self) -> Connection {
        self.write(format!("GET {NEXT} HTTP/1.1\r\nHost: next\r\n\r\n").as_bytes());
        match self.reader.head().await {
            Ok(head) if head.word(1) == "200" && self.reader.bytes(4).await.0 == b"next" => {
                if self.end_announced {
                    Connection::GoesOnThoughEndIsAnnounced
                } else {
                    Connection::AsAnnounced
                }
            }
            Ok(_) | Err(End::Malformed | End::Silence) => Connection::OutOfStep,
            Err(End::Closed | End::Reset) if self.end_announced => Connection::AsAnnounced,
            Err(End::Closed | End::Reset) => Connection::EndsUnannounced,
        }
    }
}

/// Returns the head of a request that the client wrote.
pub fn parse(request: &[u8]) -> Head {
    let end = request.windows(4).position(|part| part == b"\r\n\r\n").unwrap_or(request.len());
    let mut lines =
        request[..end].split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line).to_vec());
    Head { start: lines.next().unwrap_or_default(), lines: lines.collect() }
}
