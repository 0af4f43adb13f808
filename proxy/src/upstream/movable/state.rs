//! Connects the state machine of a stream with its sockets. The TLS session and the driver share this state.
//!
//! A socket wakes only the task that has polled it last. Writes always leave the driver's waker. Reads leave that of the
//! session, and the driver takes over at its next tick, in case the session has stopped reading.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use isthmus_http::Transport;
use isthmus_wire::movable::{Stream, Violation};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::kept::{Account, KeptBytes};

/// How far the driver reads ahead of the session, to reach the records behind a few unread bytes.
const INBOX_SIZE: usize = 4 << 10;
/// How far a broken leg is read, because its last bytes often say why the peer has left.
const LAST_BYTES: usize = 256 << 10;
/// Each time a stream keeps this much more, its driver looks for acknowledgements.
const ACK_LOOKUP_STEP: usize = 1 << 20;
/// The most bytes that wait for the next write. More would fill many packets anyway.
const MAX_HELD: usize = 16 << 10;

/// What an end of a stream does when it loses its leg.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It fails, because the TLS handshake has not given it a key yet.
    Opening,
    /// It opens a new leg.
    Client,
    /// It waits for a new leg.
    Server,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The peer has ended its data and left. As with TCP, one more write succeeds, which is usually the end of TLS.
    PeerLeft {
        has_written: bool,
    },
    Failed,
}

pub(crate) struct State {
    pub(super) stream: Stream<Box<dyn Transport>>,
    pub(super) role: Role,
    phase: Phase,
    account: Account,
    /// Data that the driver has read.
    inbox: Vec<u8>,
    /// A write that waits for what the session does next, so that both pass the gateways in one packet.
    held: Vec<u8>,
    /// True from [`Transport::expect_more`] until the held bytes are sent.
    pub(super) expects_more: bool,
    pub(super) driver: Waker,
    reader: Option<Waker>,
    writer: Option<Waker>,
    pub(super) is_ticking: bool,
    /// True if the session has read since the driver has set its timer.
    pub(super) was_read: bool,
    pub(super) wants_reset: bool,
    /// At a server, the number of the newest leg that is a lane.
    pub(super) lane: Option<u64>,
    /// True once the session is dropped.
    pub(super) is_released: bool,
}

impl State {
    pub(super) fn new(leg: Box<dyn Transport>, kept: KeptBytes) -> Self {
        Self {
            stream: Stream::new(leg),
            role: Role::Opening,
            phase: Phase::Open,
            account: Account::new(kept),
            inbox: Vec::new(),
            held: Vec::new(),
            expects_more: false,
            driver: Waker::noop().clone(),
            reader: None,
            writer: None,
            is_ticking: true,
            was_read: false,
            wants_reset: false,
            lane: None,
            is_released: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    fn is_stalled(&self) -> bool {
        self.inbox.len() >= INBOX_SIZE
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.was_read, true) && !self.is_ticking {
            self.driver.wake_by_ref();
        }
        // No driver writes yet, and the session may wait for the response to what is held.
        if self.role == Role::Opening && (self.has_sent() || !self.held.is_empty()) {
            self.send_held();
            self.transmit();
        }
        let before = to.filled().len();
        while to.filled().len() == before && to.remaining() > 0 {
            if !self.inbox.is_empty() {
                let rest = self.inbox.split_off(to.remaining().min(self.inbox.len()));
                to.put_slice(&std::mem::replace(&mut self.inbox, rest));
            } else if self.stream.has_peer_ended() {
                break;
            } else if !self.is_open() {
                return Poll::Ready(Err(lost()));
            } else if self.poll_leg(cx, to).is_pending() {
                self.reader.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads once, and acts on what has arrived. That need not be data.
    fn poll_leg(&mut self, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<()> {
        match ready!(self.poll_socket(cx, to)) {
            Ok(0) if self.is_end_of_client() => self.close(),
            Ok(0) | Err(_) => self.lose_leg(),
            Ok(_) if self.stream.is_over() => self.close(),
            Ok(_) if self.stream.take_news() => self.driver.wake_by_ref(),
            Ok(_) if self.stream.is_ack_due() => self.transmit(),
            Ok(_) => self.account.set(self.stream.memory()),
        }
        Poll::Ready(())
    }

    /// Gateways reset a leg that they lose, so an orderly end means that the client's proxy is gone. That does not hold on a
    /// lane, where a load balancer may pass on the reset of a gateway as an orderly end.
    fn is_end_of_client(&mut self) -> bool {
        self.role == Role::Server && self.stream.is_source_confirmed() && self.stream.source_number() != self.lane
    }

    /// Reads once, leaves only the data in `to`, and returns the number of bytes on the wire.
    fn poll_socket(&mut self, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        let Some(source) = self.stream.source() else { return Poll::Pending };
        let before = to.filled().len();
        ready!(Pin::new(source).poll_read(cx, to))?;
        let bytes = to.filled_mut().get_mut(before..).unwrap_or_default();
        let length = bytes.len();
        let data = self.stream.receive(bytes).unwrap_or_else(|violation| {
            self.fail(violation);
            0
        });
        to.set_filled(before + data);
        Poll::Ready(Ok(length))
    }

    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // The first record of the leg travels with the first data.
        if self.has_sent() {
            ready!(self.poll_written(cx));
        }
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        match self.phase {
            Phase::Open if !self.stream.has_ended() => self.write(slices, length),
            Phase::PeerLeft { has_written: false } => self.phase = Phase::PeerLeft { has_written: true },
            Phase::Open | Phase::PeerLeft { .. } => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            Phase::Failed => return Poll::Ready(Err(lost())),
        }
        Poll::Ready(Ok(length))
    }

    fn write(&mut self, slices: &[IoSlice<'_>], length: usize) {
        let is_first = !self.has_sent() && self.held.is_empty();
        self.held.reserve_exact(length);
        slices.iter().for_each(|slice| self.held.extend_from_slice(slice));
        match self.role {
            // A client's first write ends its handshake, and its metadata follows at once.
            Role::Opening if is_first => {}
            // If nothing follows after all, the driver sends these bytes.
            _ if self.expects_more && self.held.len() <= MAX_HELD => self.driver.wake_by_ref(),
            _ => {
                self.send_held();
                self.transmit();
            }
        }
    }

    fn has_sent(&self) -> bool {
        self.stream.unacknowledged().end > 0
    }

    fn send_held(&mut self) {
        self.expects_more = false;
        let before = self.stream.memory();
        self.stream.send(std::mem::take(&mut self.held));
        if self.stream.memory() / ACK_LOOKUP_STEP > before / ACK_LOOKUP_STEP {
            self.driver.wake_by_ref();
        }
    }

    pub(super) fn poll_flush(&mut self, cx: &Context<'_>) -> Poll<()> {
        // TLS flushes each step of its handshake. The next read or write sends it, or else the driver when it starts.
        if self.role == Role::Opening && !self.has_sent() {
            return Poll::Ready(());
        }
        if !self.expects_more {
            self.send_held();
        }
        self.poll_written(cx)
    }

    /// Waits until a socket has all sent bytes. As with TCP, only the next write or read reports a failure.
    fn poll_written(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.stream.is_flushed() {
            return Poll::Ready(());
        }
        self.transmit();
        if self.stream.is_flushed() || !self.is_open() {
            return Poll::Ready(());
        }
        self.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn poll_shutdown(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.send_held();
        self.stream.end();
        ready!(self.poll_written(cx));
        Poll::Ready(if self.phase == Phase::Failed { Err(lost()) } else { Ok(()) })
    }

    fn write_legs(&mut self) -> io::Result<()> {
        let mut cx = Context::from_waker(&self.driver);
        self.stream.transmit(|leg, parts| match Pin::new(leg).poll_write_vectored(&mut cx, &parts.map(IoSlice::new)) {
            Poll::Ready(Ok(0)) => Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(written) => written,
            Poll::Pending => Ok(0),
        })
    }

    fn transmit(&mut self) {
        if self.write_legs().is_err() {
            self.read_last_bytes();
            self.lose_leg();
        }
        if let Some(limit) = self.account.limit(self.stream.memory(), self.stream.unacknowledged()) {
            self.stream.forget_beyond(limit);
        }
        self.account.set(self.stream.memory());
        if let Some(writer) = self.writer.take_if(|_| self.stream.is_flushed()) {
            writer.wake();
        }
    }

    /// Does for the driver all that is possible without the session.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) {
        self.send_held();
        let mut buffer = [0; INBOX_SIZE];
        while !self.is_stalled() {
            let mut read = ReadBuf::new(&mut buffer);
            let at = self.inbox.len();
            if self.poll_leg(cx, &mut read).is_pending() {
                break;
            }
            // If the leg broke while this data was acknowledged, its last bytes are in the inbox already.
            self.inbox.splice(at..at, read.filled().iter().copied());
        }
        self.transmit();
        let is_acknowledged = self.stream.is_delivered() && !self.stream.is_pinned();
        // As with TCP, a peer that keeps sending to a closed connection loses what it has not read.
        if self.stream.is_over() || (self.is_released && (is_acknowledged || self.is_stalled())) {
            self.close();
        }
        if let Some(reader) = self.reader.take_if(|_| !self.inbox.is_empty() || self.stream.has_peer_ended()) {
            reader.wake();
        }
    }

    pub(super) fn needs_tick(&self) -> bool {
        let owes_ack = self.stream.owes_ack() || self.stream.delays_end_ack();
        self.was_read || self.is_released || self.is_stalled() || owes_ack || !self.stream.is_settled()
    }

    pub(super) fn tick(&mut self) {
        // A pinned stream has waited until now for the peer's end, which a closed socket would answer with a reset.
        if self.is_released && self.stream.is_delivered() {
            return self.close();
        }
        self.stream.tick();
        // No read finds the reset of a leg that is not being read, and the peer waits only so long for a repair.
        let has_unread_leg = self.is_stalled() || !self.stream.is_settled();
        if has_unread_leg && !self.stream.is_pinned() && self.stream.legs().any(|leg| leg.take_error().is_some()) {
            self.read_last_bytes();
            self.lose_leg();
        }
    }

    #[cold]
    fn read_last_bytes(&mut self) {
        let mut buffer = [0; INBOX_SIZE];
        while self.inbox.len() < LAST_BYTES {
            let mut read = ReadBuf::new(&mut buffer);
            let Poll::Ready(Ok(1..)) = self.poll_socket(&mut Context::from_waker(Waker::noop()), &mut read) else {
                return;
            };
            self.inbox.extend_from_slice(read.filled());
        }
    }

    fn lose_leg(&mut self) {
        self.stream.mark_broken();
        if self.role == Role::Opening || self.stream.is_pinned() || self.stream.is_over() {
            self.close();
        } else if self.role == Role::Server {
            self.stream.legs().for_each(|leg| leg.reset());
            self.stream.drop_legs();
        }
        self.driver.wake_by_ref();
    }

    /// Lets the driver deliver what the session has written, unless the session wants a reset.
    pub(super) fn release(&mut self) {
        self.is_released = true;
        if self.wants_reset {
            self.stream.legs().for_each(|leg| leg.reset());
            return self.close();
        }
        self.send_held();
        self.stream.end();
        self.driver.wake_by_ref();
    }

    pub(super) fn fail(&mut self, Violation(reason): Violation) {
        tracing::debug!(reason, "a connection between clusters is reset");
        self.close();
    }

    /// Leaves the stream for good. The session still gets the data in the inbox.
    pub(super) fn close(&mut self) {
        if !self.is_open() {
            return;
        }
        let is_orderly = self.stream.is_over() && self.stream.has_peer_ended();
        self.phase = if is_orderly { Phase::PeerLeft { has_written: false } } else { Phase::Failed };
        // These bytes may be the alert that tells the peer why.
        if !self.held.is_empty() {
            self.send_held();
            let _ = self.write_legs();
        }
        self.stream.close();
        // Without this record, a server sees the end of the leg, and a client is refused its repair.
        let _ = self.write_legs();
        self.stream.clear();
        self.account.set(0);
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
        self.driver.wake_by_ref();
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.close();
    }
}

fn lost() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the connection was reset, or has lost its way through the gateways")
}
