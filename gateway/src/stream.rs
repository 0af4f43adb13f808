//! A stream of a tunnel, from its header to the answer. [`crate::pipe`] carries its bytes afterwards.

use std::{io, sync::Arc, time::Instant};

use bytes::BytesMut;
use isthmus_wire::{
    frame::{self, FrameError, Kind},
    tunnel::{Accept, Credit, Header, OpenResponse, Purpose, Refuse, open_response::Outcome},
};

use crate::{
    flow::{
        budget::Activity,
        credits::SendCredit,
        window::{MAX_WINDOW, Window},
    },
    frame_reader::{self, ReadError},
    transfers::Meter,
    transport::{Transport, stream::Halves},
    tunnel::{StreamGuard, Tunnel, datagrams::Inbox},
};

/// The reason for which a stream has no header or no answer.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The frame did not arrive.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The frame is not valid.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream could not be opened or written.
    #[error(transparent)]
    Write(#[from] io::Error),
    /// The header has an id that the peer may not use.
    #[error("the stream id {0} is in use or not the peer's")]
    Id(u64),
    /// The answer neither accepts nor refuses.
    #[error("the remote gateway's answer is empty")]
    EmptyAnswer,
}

/// A stream. Dropping it before both directions have ended resets it.
pub struct Stream {
    /// The tunnel that carries it.
    pub tunnel: Arc<Tunnel>,
    pub(crate) halves: Halves,
    /// The datagrams of a UDP flow over QUIC. It is dropped before `credit`, which frees the id for another stream.
    pub(crate) inbox: Option<Inbox>,
    /// `None` with a peer of version 1, for which the transport's own flow control has to do.
    pub(crate) credit: Option<SendCredit>,
    pub(crate) grants: Grants,
    /// What arrived behind the header or the answer.
    pub(crate) unread: BytesMut,
    /// True if it is a leg of a stream that the proxies may move.
    pub(crate) is_movable: bool,
    _open: StreamGuard,
}

/// Grants the peer credit for the bytes that the local reader takes.
pub(crate) struct Grants {
    /// The id of the stream, if it has credits.
    stream_id: Option<u64>,
    window: Window,
    /// Counts the stream's bytes if a local client has opened it.
    pub(crate) meter: Meter,
    /// `None` for a UDP flow. It has no backlog, so it must not shrink the windows of other streams.
    activity: Option<Activity>,
    /// The tunnel and the id, while the peer still has to be told that this side reads no more. QUIC tells it by itself.
    unconfirmed_end: Option<(Arc<Tunnel>, u64)>,
}

impl Stream {
    fn new(
        tunnel: &Arc<Tunnel>,
        halves: Halves,
        credit: Option<SendCredit>,
        open: StreamGuard,
        header: &Header,
    ) -> Self {
        let is_flow = header.purpose == i32::from(Purpose::Udp);
        let mut activity = (!is_flow).then(Activity::default);
        if let Some(activity) = &mut activity {
            tunnel.budget.count_active(activity);
        }
        let window = Window::new(&tunnel.budget.pressure(), Instant::now());
        let stream_id = credit.as_ref().map(SendCredit::id);
        let needs_confirmation = tunnel.info.transport != Transport::Quic;
        let unconfirmed_end = stream_id.filter(|_| needs_confirmation).map(|id| (Arc::clone(tunnel), id));
        let grants = Grants { stream_id, window, meter: Meter::default(), activity, unconfirmed_end };
        // A datagram can overtake the answer, so the inbox exists before the header is sent.
        let has_datagrams = is_flow && tunnel.info.transport == Transport::Quic;
        let inbox = stream_id.filter(|_| has_datagrams).map(|id| tunnel.datagrams.register(id, &tunnel.budget));
        Self {
            tunnel: Arc::clone(tunnel),
            halves,
            inbox,
            credit,
            grants,
            unread: BytesMut::new(),
            is_movable: false,
            _open: open,
        }
    }

    /// Opens a stream, sends the header and `first` in one write, and reads the answer.
    ///
    /// # Errors
    /// [`StreamError`] if no valid answer arrives. A refusal is an answer.
    pub async fn open(
        tunnel: &Arc<Tunnel>,
        mut header: Header,
        first: &[u8],
    ) -> Result<Result<(Self, Accept), Refuse>, StreamError> {
        let open = tunnel.count_opened();
        let credit = (!tunnel.peer.is_version_1()).then(|| tunnel.credits.open());
        let mut stream = Self::new(tunnel, tunnel.connection.open().await?, credit, open, &header);
        header.stream_id = stream.grants.stream_id.unwrap_or_default();
        header.window = stream.grants.first_window();
        let mut bytes = BytesMut::with_capacity(first.len() + 512);
        frame::encode_into(Kind::Header, &header, &mut bytes)?;
        bytes.extend_from_slice(first);
        tunnel.traffic.add_sent(first.len());
        stream.halves.send.write(bytes.freeze()).await?;
        let frame = frame_reader::next(&mut stream.halves.receive, &mut stream.unread).await?;
        let answer: OpenResponse = frame::decode(Kind::OpenResponse, frame)?;
        match answer.outcome.ok_or(StreamError::EmptyAnswer)? {
            Outcome::Accept(mut accept) => {
                stream.is_movable = accept.movable;
                let window = std::mem::take(&mut accept.window);
                if let Some(credit) = &stream.credit {
                    credit.spend(first.len());
                    credit.grant(window);
                }
                Ok(Ok((stream, accept)))
            }
            Outcome::Refuse(refused) => Ok(Err(refused)),
        }
    }

    /// Reads the header of a stream that the peer opened.
    ///
    /// # Errors
    /// [`StreamError`]. The stream is reset then.
    pub async fn read_header(tunnel: &Arc<Tunnel>, mut halves: Halves) -> Result<(Self, Header), StreamError> {
        // The stream counts from here on, because a draining gateway waits for open streams.
        let open = tunnel.count_accepted();
        let mut unread = BytesMut::new();
        let frame = frame_reader::first(&mut halves.receive, &mut unread).await?;
        let header: Header = frame::decode(Kind::Header, frame)?;
        let mut credit = None;
        if !tunnel.peer.is_version_1() {
            let accepted = tunnel.credits.accept(header.stream_id).ok_or(StreamError::Id(header.stream_id))?;
            credit.insert(accepted).grant(header.window);
        }
        Ok((Self { unread, ..Self::new(tunnel, halves, credit, open, &header) }, header))
    }

    /// Accepts a stream that the peer opened.
    pub async fn accept(&mut self, accept: Accept) {
        self.is_movable = accept.movable;
        self.answer(Outcome::Accept(Accept { window: self.grants.first_window(), ..accept })).await;
    }

    /// Refuses a stream that the peer opened.
    pub async fn refuse(mut self, refused: Refuse) {
        self.answer(Outcome::Refuse(refused)).await;
        let _ = self.halves.send.finish();
    }

    async fn answer(&mut self, outcome: Outcome) {
        if let Ok(frame) = frame::encode(Kind::OpenResponse, &OpenResponse { outcome: Some(outcome) }) {
            // If the stream is gone, its reader knows already.
            let _ = self.halves.send.write(frame).await;
        }
    }
}

impl Grants {
    /// Returns true if the peer sends only what it has credit for, so that everything it sends can be read at once.
    pub(crate) fn limit_the_peer(&self) -> bool {
        self.stream_id.is_some()
    }

    fn first_window(&self) -> u32 {
        if self.limit_the_peer() { to_wire(self.window.outstanding()) } else { 0 }
    }

    /// Records that the local reader took `bytes`.
    pub(crate) fn on_consumed(&mut self, tunnel: &Tunnel, bytes: usize) {
        tunnel.traffic.add_received(bytes);
        self.meter.add_received(bytes);
        let Some(stream_id) = self.stream_id else { return };
        if let Some(activity) = &mut self.activity {
            tunnel.budget.count_active(activity);
        }
        if let Some(credit) = self.window.on_consumed(bytes, &tunnel.budget.pressure(), tunnel.rtt(), Instant::now()) {
            tunnel.outbox.send_credit(Credit { stream_id, bytes: to_wire(credit), end_received: false });
        }
    }

    /// Tells the peer that this side reads no more, so that it can stop waiting for the delivery of its end.
    pub(crate) fn confirm_end(&mut self) {
        if let Some((tunnel, stream_id)) = self.unconfirmed_end.take() {
            tunnel.outbox.send_credit(Credit { stream_id, bytes: 0, end_received: true });
        }
    }
}

impl Drop for Grants {
    fn drop(&mut self) {
        // The end may have arrived behind bytes that nobody took. HTTP/2 does not reset a stream that has ended in both
        // directions, so the peer would wait for as long as the tunnel lives.
        self.confirm_end();
    }
}

fn to_wire(credit: usize) -> u32 {
    u32::try_from(credit).unwrap_or(MAX_WINDOW as u32)
}
