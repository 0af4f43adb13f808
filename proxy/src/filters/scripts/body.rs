//! The body of a message while a script has it: untouched, buffered as a whole, or streamed through the script in chunks.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use isthmus_http::{
    Body, BodyError, Headers,
    body::{Frame, Length, Polled, Stream},
    memory,
};
use isthmus_lua::Wait;

use super::log::Log;

use crate::protocol::body::buffered::{Start, read_fairly, rewound};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Untouched,
    Buffered,
    /// The script has asked for a chunk, and the head is yet to be sent.
    Announced,
    Streaming,
}

/// Why a body was not buffered.
pub(super) enum Unread {
    TooLarge,
    Broken,
}

pub(super) struct ScriptBody {
    mode: Cell<Mode>,
    /// What has not been read.
    rest: RefCell<Body>,
    length: Length,
    /// The whole body, or the current chunk.
    buffer: RefCell<Bytes>,
    /// The last chunk of a body with a length, while the script has the empty chunk that follows it.
    held: RefCell<Bytes>,
    /// The bytes that `content-length` has promised and that have not been streamed yet.
    remaining: Cell<Option<u64>>,
    is_replaced: Cell<bool>,
    /// True once the end has been read.
    is_complete: Cell<bool>,
    pub(super) trailers: RefCell<Option<Headers>>,
    /// A chunk that the script is done with, or the error of the source.
    output: RefCell<Option<Result<Bytes, BodyError>>>,
    /// The task of the script, while it waits for its output to be taken.
    script: AtomicWaker,
    /// The task that waits for the head or for the output.
    reader: AtomicWaker,
}

impl ScriptBody {
    /// `switches` is true if the stream carries another protocol. That is no body to the script, and is left alone.
    pub(super) fn new(body: Body, switches: bool) -> Rc<Self> {
        Rc::new(Self {
            mode: Cell::new(Mode::Untouched),
            length: body.length(),
            is_complete: Cell::new(switches || body.is_ended()),
            rest: RefCell::new(body),
            buffer: RefCell::default(),
            held: RefCell::default(),
            remaining: Cell::new(None),
            is_replaced: Cell::new(false),
            trailers: RefCell::default(),
            output: RefCell::default(),
            script: AtomicWaker::new(),
            reader: AtomicWaker::new(),
        })
    }

    pub(super) fn length(&self) -> Length {
        self.length
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete.get()
    }

    pub(super) fn is_streaming(&self) -> bool {
        matches!(self.mode.get(), Mode::Announced | Mode::Streaming)
    }

    /// Is ready once the script has asked for a chunk.
    pub(super) fn poll_streaming(&self, context: &Context<'_>) -> Poll<()> {
        self.reader.register(context.waker());
        if self.is_streaming() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.is_replaced.get()
    }

    pub(super) fn buffer(&self) -> Bytes {
        self.buffer.borrow().clone()
    }

    pub(super) fn set_buffer(&self, bytes: &[u8]) {
        self.buffer.replace(memory::charged(Bytes::copy_from_slice(bytes)));
        self.is_replaced.set(true);
    }

    /// Reads the whole body, unless that has been done. Returns false if there is none.
    pub(super) async fn read_whole(&self, limit: usize) -> Result<bool, Unread> {
        if !self.is_complete.get() {
            if matches!(self.length, Length::Exact(bytes) if bytes > limit as u64) {
                return Err(Unread::TooLarge);
            }
            let mut rest = self.rest.replace(Body::empty());
            let start = read_fairly(&mut rest, limit).await.map_err(|_| Unread::Broken)?;
            if start.bytes.len() > limit {
                return Err(Unread::TooLarge);
            }
            self.buffer.replace(start.bytes);
            self.trailers.replace(start.trailers);
            self.is_complete.set(true);
            self.mode.set(Mode::Buffered);
            // A server of HTTP/1.1 begins to watch for the departure of its client once the body is read.
            self.reader.wake();
        }
        Ok(self.mode.get() == Mode::Buffered || self.is_replaced.get())
    }

    /// Passes the current chunk on, and reads the next one. Returns false at the end, and `None` if the source has failed.
    pub(super) async fn next_chunk(&self, may_end_with_empty_chunk: bool) -> Option<bool> {
        // A script that has written all that `content-length` promises could only break the message with a further chunk.
        let is_full = self.is_replaced.get() && self.remaining.get() == Some(self.buffer.borrow().len() as u64);
        let ends_with_empty_chunk = may_end_with_empty_chunk && !is_full;
        // The last chunk stays in the buffer, because scripts replace it after their loop.
        if self.is_complete.get() || !ends_with_empty_chunk && self.rest.borrow().is_ended() {
            self.is_complete.set(true);
            return Some(false);
        }
        if self.length != Length::Unknown && self.rest.borrow().is_ended() {
            // With this chunk the peer would have the whole message, although the script may still fail.
            self.held.replace(self.buffer.take());
        } else {
            self.pass_chunk_on().await;
        }
        while !self.rest.borrow().is_ended() {
            match poll_fn(|context| self.rest.borrow_mut().poll_frame(context)).await {
                // A script would take it for the end.
                Some(Ok(Frame::Data(chunk))) if chunk.is_empty() => {}
                Some(Ok(Frame::Data(chunk))) => {
                    self.buffer.replace(chunk);
                    return Some(true);
                }
                Some(Ok(Frame::Trailers(trailers))) => {
                    self.trailers.replace(Some(trailers));
                    break;
                }
                Some(Err(error)) => {
                    self.output.replace(Some(Err(error)));
                    return None;
                }
                None => break,
            }
        }
        self.rest.replace(Body::empty());
        self.is_complete.set(true);
        Some(ends_with_empty_chunk)
    }

    /// Waits until the head and the current chunk have been taken.
    async fn pass_chunk_on(&self) {
        if self.mode.get() == Mode::Untouched {
            self.mode.set(Mode::Announced);
        }
        self.output.replace(Some(self.buffer.take()).filter(|chunk| !chunk.is_empty()).map(Ok));
        self.reader.wake();
        poll_fn(|context| {
            if self.mode.get() == Mode::Streaming && self.output.borrow().is_none() {
                return Poll::Ready(());
            }
            self.script.register(context.waker());
            Poll::Pending
        })
        .await;
    }

    /// Returns what follows the head once the script has ended, or what remains of it after streaming.
    pub(super) fn take(&self) -> Body {
        let rest = self.rest.replace(Body::empty());
        if self.mode.get() == Mode::Untouched && !self.is_replaced.get() {
            return rest;
        }
        let held = self.held.take();
        let bytes = match self.buffer.take() {
            last if last.is_empty() => held,
            last if held.is_empty() => last,
            last => memory::charged(Bytes::from([held, last].concat())),
        };
        let start = Start { bytes, trailers: self.trailers.take() };
        if self.is_streaming() || start.trailers.is_some() {
            return rewound(Length::Unknown, start, rest);
        }
        Body::from_bytes(start.bytes)
    }

    /// Returns a body that passes through the rest of the script, which tells whether the message may end well.
    pub(super) fn through(self: &Rc<Self>, length: Length, script: Wait<'static, bool>, log: Log) -> Body {
        self.remaining.set(if let Length::Exact(bytes) = length { Some(bytes) } else { None });
        Body::from_stream(length, Box::new(Streamed { body: Rc::clone(self), state: State::Running(script), log }))
    }
}

struct Streamed {
    body: Rc<ScriptBody>,
    state: State,
    log: Log,
}

enum State {
    Running(Wait<'static, bool>),
    /// The script has ended, and this is the rest of the body.
    Passing(Body),
    Failed,
}

impl Streamed {
    fn poll_script(&mut self, context: &mut Context<'_>) -> Polled {
        self.body.mode.set(Mode::Streaming);
        self.body.reader.register(context.waker());
        self.body.script.wake();
        if let State::Running(script) = &mut self.state
            && let Poll::Ready(may_go_on) = script.as_mut().poll(context)
        {
            self.state = if may_go_on { State::Passing(self.body.take()) } else { State::Failed };
        }
        match (self.body.output.take(), &mut self.state) {
            (Some(output), _) => Poll::Ready(Some(output.map(Frame::Data))),
            (None, State::Running(_)) => Poll::Pending,
            (None, State::Passing(rest)) => rest.poll_frame(context),
            (None, State::Failed) => Poll::Ready(Some(Err(BodyError::new("a Lua script has failed")))),
        }
    }
}

impl Stream for Streamed {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let frame = ready!(self.poll_script(context));
        // The peer would take surplus bytes for the next message, and would wait for missing ones.
        let remaining = match (&frame, self.body.remaining.get()) {
            (Some(Err(_)), _) | (_, None) => return Poll::Ready(frame),
            (Some(Ok(Frame::Data(chunk))), Some(remaining)) => remaining.checked_sub(chunk.len() as u64),
            (_, Some(remaining)) => (remaining == 0).then_some(0),
        };
        if remaining.is_none() {
            self.state = State::Failed;
            let reason = "it has changed the length of a streamed body; remove content-length before the loop";
            self.log.failure("invalid", &reason, false);
            return Poll::Ready(Some(Err(BodyError::new("a Lua script has changed the length of the body"))));
        }
        self.body.remaining.set(remaining);
        Poll::Ready(frame)
    }

    fn is_ended(&self) -> bool {
        matches!(&self.state, State::Passing(rest) if rest.is_ended()) && self.body.remaining.get().unwrap_or(0) == 0
    }
}
