//! The data that a stream has received and that its reader has not taken yet, and the limit of all such data on a thread.
//!
//! `h2` keeps each frame by itself, at some hundred bytes, and ends the whole connection if too many small ones wait. So
//! what waits is moved here from time to time, where small frames are joined. The peer gets no credit for that.
//!
//! The data of a stream that has a budget counts against that budget alone, and is never discarded for lack of memory.
//!
//! From 32 MiB of unread data on a thread, the window of every stream shrinks to 64 KiB on connections that hold 512
//! KiB or more. The windows grow again when the thread holds less than 16 MiB, or the connection less than 256 KiB.
//! Beyond 384 MiB, the streams that were not read for the longest time lose their data, until 336 MiB are left. Further
//! buffers take at most 684 KiB for each connection, and 128 KiB and one gRPC message for each stream. Bodies that are
//! kept for retries and mirrors count separately.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker, ready},
    time::Instant,
};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;

use crate::{
    BodyError,
    memory::{self, Charge},
};

/// The most unread bytes of a thread. Beyond it, the streams that were not read for the longest time fail.
pub(super) const MAX_UNREAD: usize = 384 << 20;
/// The size up to which small frames are joined.
const PIECE: usize = 16 << 10;
/// A reader gets small frames together, until they have this size.
const MAX_JOINED: usize = 3 * PIECE;

thread_local! {
    /// The unread bytes of all streams.
    static UNREAD: Cell<usize> = const { Cell::new(0) };
    /// The streams that have had unread bytes.
    static SLOW: RefCell<Inboxes> = RefCell::default();
}

/// Returns the unread bytes of all streams of this thread.
pub(super) fn unread_on_thread() -> usize {
    UNREAD.get()
}

/// Lets streams fail if the thread has more than `limit` unread bytes.
pub(super) fn shed_above(limit: usize) {
    if UNREAD.get() <= limit {
        return;
    }
    let mut slow: Vec<_> = SLOW.with_borrow_mut(|slow| slow.open().collect());
    slow.retain(|inbox| inbox.borrow().unread > 0);
    slow.sort_by_key(|inbox| inbox.borrow().waits_since);
    // An eighth is freed, so that the streams are not sorted again for each batch.
    for inbox in slow.iter().take_while(|_| UNREAD.get() > limit - limit / 8) {
        inbox.borrow_mut().discard();
    }
    tracing::warn!(limit_mib = limit >> 20, "HTTP/2 streams hold too much unread data; the longest stalled ones fail");
}

/// A list of inboxes that does not keep them open.
#[derive(Default)]
pub(super) struct Inboxes(Vec<Weak<RefCell<Inbox>>>);

impl Inboxes {
    pub(super) fn add(&mut self, inbox: &Rc<RefCell<Inbox>>) {
        if self.0.len() == self.0.capacity() {
            self.remove_closed();
            self.0.reserve(self.0.len());
        }
        self.0.push(Rc::downgrade(inbox));
    }

    pub(super) fn open(&mut self) -> impl Iterator<Item = Rc<RefCell<Inbox>>> {
        self.remove_closed();
        self.0.iter().filter_map(Weak::upgrade)
    }

    fn remove_closed(&mut self) {
        self.0.retain(|inbox| inbox.strong_count() > 0);
    }
}

/// The receiving half of a stream.
pub(super) struct Inbox {
    /// `None`: its data was discarded.
    stream: Option<RecvStream>,
    pieces: VecDeque<Bytes>,
    /// Small frames that follow `pieces`.
    joined: Vec<u8>,
    /// The bytes of both.
    unread: usize,
    charge: Charge,
    unread_on_connection: Rc<Cell<usize>>,
    /// Since when the reader has taken none of them. `None`: no data has waited here yet.
    waits_since: Option<Instant>,
}

impl Inbox {
    pub(super) fn new(stream: RecvStream, unread_on_connection: Rc<Cell<usize>>) -> Self {
        Self {
            stream: Some(stream),
            pieces: VecDeque::new(),
            joined: vec![],
            unread: 0,
            charge: Charge::new(0),
            unread_on_connection,
            waits_since: None,
        }
    }

    /// Moves the data that waits in `h2` here.
    pub(super) fn collect(inbox: &Rc<RefCell<Self>>) {
        let mut this = inbox.borrow_mut();
        while let Some(data) = this.take_arrived() {
            if this.waits_since.is_none() && !this.charge.has_budget() {
                SLOW.with_borrow_mut(|slow| slow.add(inbox));
            }
            this.push(data);
        }
    }

    fn take_arrived(&mut self) -> Option<Bytes> {
        let stream = self.stream.as_mut()?;
        // A poll that finds no data would replace the waker of the reader.
        if stream.flow_control().used_capacity() <= self.unread {
            return None;
        }
        match stream.poll_data(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(data))) => Some(data),
            _ => None,
        }
    }

    fn push(&mut self, data: Bytes) {
        if self.unread == 0 {
            self.waits_since = Some(Instant::now());
        }
        self.set_unread(self.unread + data.len());
        let is_large = data.len() >= PIECE / 2;
        if !self.joined.is_empty() && (is_large || self.joined.len() + data.len() > PIECE) {
            self.pieces.push_back(std::mem::take(&mut self.joined).into_boxed_slice().into());
        }
        if is_large {
            self.pieces.push_back(data);
        } else {
            self.joined.extend_from_slice(&data);
        }
    }

    fn pop(&mut self) -> Bytes {
        let data = self.pieces.pop_front().unwrap_or_else(|| std::mem::take(&mut self.joined).into());
        self.set_unread(self.unread - data.len());
        self.waits_since = Some(Instant::now());
        data
    }

    fn set_unread(&mut self, unread: usize) {
        if self.charge.has_budget() {
            self.charge.set(unread);
        } else {
            UNREAD.set(UNREAD.get() - self.unread + unread);
        }
        self.unread_on_connection.set(self.unread_on_connection.get() - self.unread + unread);
        self.unread = unread;
    }

    /// Lets the peer send this many more bytes, and any that were released before but not announced.
    pub(super) fn release(&mut self, bytes: usize) {
        if let Some(stream) = &mut self.stream {
            let _ = stream.flow_control().release_capacity(bytes);
        }
    }

    /// Drops the data and all that follows. The window of the connection gets its bytes back.
    fn discard(&mut self) {
        if self.unread > 0 {
            self.release(self.unread);
            self.set_unread(0);
        }
        self.pieces = VecDeque::new();
        self.joined = vec![];
        self.stream = None;
    }

    fn stream(&mut self) -> Result<&mut RecvStream, BodyError> {
        let discarded = || BodyError::new("the stream was not read while the proxy was short of memory");
        self.stream.as_mut().ok_or_else(discarded)
    }

    /// Returns the next data. `None`: only trailers may follow.
    pub(super) fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyError>> {
        let data = if self.unread > 0 {
            self.pop()
        } else {
            let stream = self.stream()?;
            let Some(first) = ready!(stream.poll_data(context)).transpose()? else { return Poll::Ready(Ok(None)) };
            join_arrived(stream, first)
        };
        // What was read makes room for more as soon as the next hop takes it.
        self.release(data.len());
        Poll::Ready(Ok(Some(data)))
    }

    pub(super) fn poll_trailers(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<HeaderMap>, BodyError>> {
        self.stream()?.poll_trailers(context).map_err(BodyError::from)
    }

    pub(super) fn is_ended(&self) -> bool {
        self.unread == 0 && self.stream.as_ref().is_some_and(RecvStream::is_end_stream)
    }
}

/// Joins a small frame with those that have arrived behind it. The copy is cheaper than their ways through the next hops.
fn join_arrived(stream: &mut RecvStream, first: Bytes) -> Bytes {
    if first.len() > PIECE / 2 {
        return first;
    }
    let arrived = stream.flow_control().used_capacity();
    if arrived <= first.len() || memory::is_spent() {
        return first;
    }
    let mut joined = Vec::with_capacity(arrived.min(MAX_JOINED + PIECE));
    joined.extend_from_slice(&first);
    let mut context = Context::from_waker(Waker::noop());
    // An error stays with the stream, so the reader gets it after this data.
    while joined.len() < arrived.min(MAX_JOINED)
        && let Poll::Ready(Some(Ok(data))) = stream.poll_data(&mut context)
    {
        joined.extend_from_slice(&data);
    }
    joined.into()
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.discard();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn small_frames_that_have_arrived_are_read_together_and_none_is_awaited() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let mut server = h2::server::handshake(far).await.unwrap();
        let (_response, mut upload) = client.send_request(http::Request::new(()), false).unwrap();
        for message in ["one", "two", "three"] {
            upload.send_data(message.into(), false).unwrap();
        }
        let (request, _respond) = server.accept().await.unwrap().unwrap();
        // The paused clock advances once all frames are delivered.
        tokio::time::timeout(std::time::Duration::from_secs(1), server.accept()).await.unwrap_err();
        let mut inbox = Inbox::new(request.into_body(), Rc::default());
        assert_eq!(poll_fn(|context| inbox.poll_data(context)).await.unwrap().unwrap(), "onetwothree");
        assert_eq!(inbox.stream().unwrap().flow_control().used_capacity(), 0);
    }

    #[tokio::test]
    async fn above_the_limit_the_stream_that_was_not_read_for_longest_fails() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let mut server = h2::server::handshake(far).await.unwrap();
        let mut uploads = vec![];
        let mut inboxes = vec![];
        for _ in 0..3 {
            client = client.ready().await.unwrap();
            uploads.push(client.send_request(http::Request::new(()), false).unwrap());
            let (request, respond) = server.accept().await.unwrap().unwrap();
            let inbox = Rc::new(RefCell::new(Inbox::new(request.into_body(), Rc::default())));
            SLOW.with_borrow_mut(|slow| slow.add(&inbox));
            (0..2).for_each(|_| inbox.borrow_mut().push(vec![0; PIECE].into()));
            inboxes.push((inbox, respond));
        }
        let read = async |index: usize| poll_fn(|context| inboxes[index].0.borrow_mut().poll_data(context)).await;
        assert!(read(0).await.is_ok());
        shed_above(5 * PIECE);
        assert_eq!(unread_on_thread(), 5 * PIECE);
        shed_above(4 * PIECE);
        assert_eq!(unread_on_thread(), 3 * PIECE);
        assert_eq!([read(0).await.is_ok(), read(1).await.is_ok(), read(2).await.is_ok()], [true, false, true]);
        assert!(!inboxes[1].0.borrow().is_ended());
        drop(inboxes);
        assert_eq!(unread_on_thread(), 0);
    }
}
