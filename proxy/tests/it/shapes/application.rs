//! An application that acts as the current shape says, and remembers every request as it came.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
};

use super::http2;
use crate::support::wire::{Body, End, Head, Reader};

/// The target of the request that finds out whether a connection goes on. It belongs to no shape.
pub const NEXT: &str = "/next";
/// How long a request may take to reach the application after its client is through.
const ARRIVAL: Duration = Duration::from_secs(2);

/// What the application does for a request, once it has the head.
#[derive(Clone, Debug)]
pub enum Act {
    /// Reads the body.
    Read,
    Write(Vec<u8>),
    /// Writes the first to HTTP/1.0 and ends the connection, and the second to HTTP/1.1, as servers do that know no
    /// length beforehand.
    WriteByVersion(Vec<u8>, Vec<u8>),
    /// Ends the connection. What the client still sends is read, so that it gets the response.
    Close,
    /// Sends everything back that follows, until the client ends it.
    Echo,
    /// Waits until the client is gone.
    AwaitEnd,
}

/// A request as the application saw it.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub head: Head,
    /// `None`: the application did not read it.
    pub body: Option<Body>,
    /// Bytes of the client after the protocol was switched.
    pub tunnelled: Vec<u8>,
    pub client_left: Option<End>,
    /// The lines of a request over HTTP/2, in place of all else.
    pub http2: Option<Vec<String>>,
}

/// One application on a port of its own.
pub struct Application {
    pub address: SocketAddr,
    state: Arc<State>,
}

pub struct State {
    script: Mutex<VecDeque<Vec<Act>>>,
    pub http2: Mutex<http2::Answer>,
    log: watch::Sender<Log>,
}

/// The requests since the last [`Application::expect`], in order of arrival.
#[derive(Default)]
struct Log {
    /// Counts the calls of `expect`, so that a late request is not taken for one of the next shape.
    shape: usize,
    /// `None`: the application is still at it.
    requests: Vec<Option<Seen>>,
}

/// The place of a request in the log.
#[derive(Clone, Copy)]
pub struct Place {
    shape: usize,
    index: usize,
}

impl State {
    /// Notes the arrival of a request.
    pub fn begin(&self) -> Place {
        let mut place = Place { shape: 0, index: 0 };
        self.log.send_modify(|log| {
            place = Place { shape: log.shape, index: log.requests.len() };
            log.requests.push(None);
        });
        place
    }

    pub fn finish(&self, place: Place, request: Seen) {
        self.log.send_modify(|log| {
            if log.shape == place.shape {
                log.requests[place.index] = Some(request);
            }
        });
    }
}

impl Application {
    pub async fn start(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (script, http2, log) = (Mutex::default(), Mutex::default(), watch::Sender::default());
        let state = Arc::new(State { script, http2, log });
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(serve(tcp, Arc::clone(&shared)));
            }
        });
        Self { address, state }
    }

    /// Sets what the next requests get, one after the other, and forgets those before.
    pub fn expect(&self, script: &[Vec<Act>], http2: http2::Answer) {
        *self.state.script.lock() = script.iter().cloned().collect();
        *self.state.http2.lock() = http2;
        self.state.log.send_modify(|log| *log = Log { shape: log.shape + 1, requests: vec![] });
    }

    /// Waits until a request has arrived.
    pub async fn arrived(&self) {
        let _ = self.state.log.subscribe().wait_for(|log| !log.requests.is_empty()).await;
    }

    /// Returns the requests since then, as soon as there are `count`, or a moment later.
    pub async fn seen(&self, count: usize) -> Vec<Seen> {
        let mut log = self.state.log.subscribe();
        let is_complete = |log: &Log| log.requests.len() >= count && log.requests.iter().all(Option::is_some);
        let _ = tokio::time::timeout(ARRIVAL, log.wait_for(is_complete)).await;
        let log = self.state.log.borrow();
        log.requests.iter().map(|request| request.clone().unwrap_or_default()).collect()
    }
}

async fn serve(tcp: TcpStream, state: Arc<State>) {
    let mut preface = [0; 3];
    if matches!(tcp.peek(&mut preface).await, Ok(3)) && &preface == b"PRI" {
        return http2::serve(tcp, state).await;
    }
    let (from, mut to) = tcp.into_split();
    let mut from = Reader::new(from, None);
    while let Ok(head) = from.head().await {
        if head.word(1).ends_with(NEXT) {
            if to.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nnext").await.is_err() || head.closes() {
                return;
            }
            continue;
        }
        let place = state.begin();
        let unexpected = vec![Act::Write(b"HTTP/1.1 500 Unexpected\r\nContent-Length: 0\r\n\r\n".to_vec())];
        let acts = state.script.lock().pop_front().unwrap_or(unexpected);
        let mut closes = head.closes();
        let mut request = Seen { head, ..Seen::default() };
        for act in acts {
            closes |= perform(act, &mut request, &mut from, &mut to).await;
        }
        state.finish(place, request);
        if closes {
            let _ = to.shutdown().await;
            from.bytes(usize::MAX).await;
            return;
        }
    }
}

/// Returns true if the connection ends with it.
async fn perform(act: Act, request: &mut Seen, from: &mut Reader<OwnedReadHalf>, to: &mut OwnedWriteHalf) -> bool {
    match act {
        Act::Read => request.body = Some(from.body(request.head.request_framing()).await),
        Act::Write(bytes) => {
            let _ = to.write_all(&bytes).await;
            return String::from_utf8_lossy(&bytes).to_ascii_lowercase().contains("\r\nconnection: close\r\n");
        }
        Act::WriteByVersion(http10, http11) => {
            let is_http10 = request.head.start.ends_with(b"HTTP/1.0");
            let _ = to.write_all(if is_http10 { &http10 } else { &http11 }).await;
            return is_http10;
        }
        Act::Close => return true,
        Act::Echo => loop {
            match from.bytes(1).await {
                (bytes, None) => {
                    request.tunnelled.extend_from_slice(&bytes);
                    if to.write_all(&bytes).await.is_err() {
                        return true;
                    }
                }
                (_, Some(_)) => return true,
            }
        },
        Act::AwaitEnd => {
            request.client_left = from.bytes(usize::MAX).await.1;
            return true;
        }
    }
    false
}
