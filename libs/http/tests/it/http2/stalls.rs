//! Streams that are not read, beside others on the same connections.

use std::{cell::Cell, future::poll_fn, net::SocketAddr, rc::Rc};

use bytes::Bytes;
use h2::{RecvStream, SendStream, client::SendRequest};
use http::{Request, Response};
use isthmus_http::memory::Budget;
use tokio::net::{TcpListener, TcpStream};

use crate::support::{with_budget, with_proxy};

/// The window of a stream at the client and at the application. That of their connections is no limit.
const WINDOW: u32 = 4096;
static ZEROS: [u8; 16_384] = [0; 16_384];

#[derive(Clone, Copy, Debug)]
enum Direction {
    Upload,
    Download,
}

/// A client and an application, each with one connection to the proxy.
struct Ends {
    client: SendRequest<Bytes>,
    accepted: tokio::sync::mpsc::UnboundedReceiver<(RecvStream, SendStream<Bytes>)>,
    /// The halves that carry nothing. Dropping them would cancel their streams.
    unused: Vec<(SendStream<Bytes>, RecvStream)>,
}

impl Ends {
    async fn connect(listener: TcpListener, proxy: SocketAddr) -> Self {
        let (requests, accepted) = tokio::sync::mpsc::unbounded_channel();
        isthmus_http::task::spawn(async move {
            let tcp = listener.accept().await.unwrap().0;
            tcp.set_nodelay(true).unwrap();
            let mut builder = h2::server::Builder::new();
            builder.initial_window_size(WINDOW).initial_connection_window_size(1 << 30);
            let mut connection = builder.handshake(tcp).await.unwrap();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                let download = respond.send_response(Response::new(()), false).unwrap();
                requests.send((request.into_body(), download)).unwrap();
            }
        });
        let tcp = TcpStream::connect(proxy).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW).initial_connection_window_size(1 << 30);
        let (client, connection) = builder.handshake(tcp).await.unwrap();
        isthmus_http::task::spawn(connection);
        Self { client, accepted, unused: vec![] }
    }

    /// Opens a stream, and returns the sender and the receiver of one direction.
    async fn open(&mut self, direction: Direction) -> (SendStream<Bytes>, RecvStream) {
        poll_fn(|context| self.client.poll_ready(context)).await.unwrap();
        let request = Request::post("http://shared/").body(()).unwrap();
        let (response, upload) = self.client.send_request(request, false).unwrap();
        let downloaded = response.await.unwrap().into_body();
        let (uploaded, download) = self.accepted.recv().await.unwrap();
        let (used, unused) = match direction {
            Direction::Upload => ((upload, uploaded), (download, downloaded)),
            Direction::Download => ((download, downloaded), (upload, uploaded)),
        };
        self.unused.push(unused);
        used
    }

    /// Passes a body through a new stream. All that was sent before has then arrived at the proxy.
    async fn call(&mut self, direction: Direction) {
        let (mut sender, mut receiver) = self.open(direction).await;
        sender.send_data(vec![0; 100_000].into(), true).unwrap();
        assert_eq!(read(&mut receiver, usize::MAX).await.len(), 100_000);
    }
}

/// Reads until the end, or until it has this many bytes.
async fn read(receiver: &mut RecvStream, bytes: usize) -> Vec<u8> {
    let mut all = vec![];
    while all.len() < bytes
        && let Some(data) = receiver.data().await
    {
        let data = data.unwrap();
        receiver.flow_control().release_capacity(data.len()).unwrap();
        all.extend_from_slice(&data);
    }
    all
}

/// Sends as much as the proxy takes, and counts it.
async fn flood(mut sender: SendStream<Bytes>, sent: Rc<Cell<usize>>) {
    loop {
        sender.reserve_capacity(ZEROS.len());
        let Some(Ok(room)) = poll_fn(|context| sender.poll_capacity(context)).await else { return };
        sender.send_data(Bytes::from_static(&ZEROS[..room]), false).unwrap();
        sent.set(sent.get() + room);
    }
}

/// Shows that stalled streams hold up no other, take little memory, and go on when they are read.
async fn stall_a_thousand_streams(direction: Direction) {
    with_proxy(async |listener, proxy| {
        let mut ends = Ends::connect(listener, proxy).await;
        // This stream has used more than the small window, and less than makes the proxy announce more.
        let (mut early_sender, mut early_receiver) = ends.open(direction).await;
        early_sender.send_data(vec![0; 200_000].into(), false).unwrap();
        read(&mut early_receiver, 200_000).await;
        let sent = Rc::new(Cell::new(0));
        let mut stalled = vec![];
        for _ in 0..1000 {
            let (sender, receiver) = ends.open(direction).await;
            isthmus_http::task::spawn(flood(sender, Rc::clone(&sent)));
            stalled.push(receiver);
        }
        let mut before = 0;
        while std::mem::replace(&mut before, sent.get()) < sent.get() {
            ends.call(direction).await;
        }
        assert!((60 << 20..160 << 20).contains(&sent.get()), "the proxy took {} MiB", sent.get() >> 20);
        early_sender.send_data(vec![0; 200_000].into(), true).unwrap();
        assert_eq!(read(&mut early_receiver, usize::MAX).await.len(), 200_000);
        for index in [0, 999] {
            assert!(read(&mut stalled[index], 3 << 20).await.len() >= 3 << 20, "stream {index} goes on");
        }
    })
    .await;
}

#[tokio::test]
async fn a_thousand_stalled_downloads_only_wait() {
    stall_a_thousand_streams(Direction::Download).await;
}

#[tokio::test]
async fn a_thousand_stalled_uploads_only_wait() {
    stall_a_thousand_streams(Direction::Upload).await;
}

#[tokio::test]
async fn the_stalled_streams_of_a_pod_hold_its_budget_and_their_floors_and_only_wait() {
    const LIMIT: usize = 4 << 20;
    const STREAMS: usize = 200;
    for direction in [Direction::Download, Direction::Upload] {
        let budget = Budget::new(LIMIT);
        with_budget(&budget, async |listener, proxy| {
            let mut ends = Ends::connect(listener, proxy).await;
            let sent = Rc::new(Cell::new(0));
            let mut stalled = vec![];
            for _ in 0..STREAMS {
                let (sender, receiver) = ends.open(direction).await;
                isthmus_http::task::spawn(flood(sender, Rc::clone(&sent)));
                stalled.push(receiver);
            }
            let mut before = 0;
            while std::mem::replace(&mut before, sent.get()) < sent.get() {
                ends.call(direction).await;
            }
            assert!(sent.get() < LIMIT + STREAMS * (96 << 10), "{direction:?}: it took {} MiB", sent.get() >> 20);
            assert!(budget.used() >= LIMIT / 2 && budget.throttled() > 0, "{direction:?}: {budget:?}");
            for index in [0, STREAMS - 1] {
                assert!(read(&mut stalled[index], 1 << 20).await.len() >= 1 << 20, "stream {index} goes on");
            }
        })
        .await;
        assert_eq!(budget.used(), 0);
    }
}

#[tokio::test]
async fn a_stalled_stream_of_small_messages_does_not_end_its_connection() {
    with_proxy(async |listener, proxy| {
        let mut ends = Ends::connect(listener, proxy).await;
        let (mut sender, mut receiver) = ends.open(Direction::Download).await;
        // More frames than `h2` keeps for one connection.
        let messages = (0..150_000_u32).map(u32::to_be_bytes);
        for message in messages.clone() {
            sender.send_data(Bytes::copy_from_slice(&message), false).unwrap();
        }
        sender.send_data(Bytes::new(), true).unwrap();
        // The application sends the frames of its streams in turn, so these come behind most of the small ones.
        let (mut other_sender, mut other_receiver) = ends.open(Direction::Download).await;
        for _ in 0..150_000 {
            other_sender.send_data(Bytes::from_static(&[0]), false).unwrap();
        }
        assert_eq!(read(&mut other_receiver, 150_000).await.len(), 150_000);
        assert!(read(&mut receiver, usize::MAX).await == messages.flatten().collect::<Vec<_>>());
    })
    .await;
}
