//! What lies below the TLS of an inner connection: one socket, or a movable stream.

use std::{
    cell::RefCell,
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use isthmus_http::Transport;
use isthmus_wire::movable::{ALPN_OFFER, ALPN_OFFER_2, FIRST_BYTE};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{
    account::KeptBytes,
    driver::Driver,
    state::{Role, State},
};
use crate::upstream::preface::Layer;

pub(crate) enum Channel<S> {
    /// The connection ends with its socket.
    Fixed(S),
    /// A client has offered a movable stream, and the server's first byte tells whether it agrees.
    Offered(S, KeptBytes),
    /// A movable stream before [`Self::start`].
    Opening(Box<State>),
    Movable(Handle),
    /// Stands in while one variant turns into another.
    Changing,
}

/// The session's share of a stream that has a driver.
pub(crate) struct Handle(Rc<RefCell<State>>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.borrow_mut().release();
    }
}

impl<S: Transport + 'static> Channel<S> {
    /// Returns the channel of a server. `is_offered` tells whether the ClientHello has a protocol.
    pub(crate) fn accept(socket: S, kept: &KeptBytes, is_offered: impl Fn(&[u8]) -> bool) -> Self {
        if !is_offered(ALPN_OFFER) {
            return Self::Fixed(socket);
        }
        let mut state = State::new(Box::new(socket), kept.clone());
        if is_offered(ALPN_OFFER_2) {
            state.stream.agree_to_version_2();
        }
        Self::Opening(Box::new(state))
    }

    /// Returns the driver of a movable stream, which the caller must run. From now on [`Transport::tcp`] has no socket.
    pub(crate) fn start(&mut self, role: Role) -> Option<Driver> {
        match std::mem::replace(self, Self::Changing) {
            Self::Opening(mut state) => {
                state.role = role;
                let state = Rc::new(RefCell::new(*state));
                *self = Self::Movable(Handle(Rc::clone(&state)));
                Some(Driver::new(state))
            }
            other => {
                *self = other;
                None
            }
        }
    }

    /// Takes the server's first byte. Returns true if it belongs to TLS.
    fn settle_offer(&mut self, first: &mut [u8]) -> bool {
        *self = match std::mem::replace(self, Self::Changing) {
            Self::Offered(socket, kept) if *first == [FIRST_BYTE] => {
                let mut state = State::new(Box::new(socket), kept);
                // One byte is no whole record, so it breaks no rule.
                let _ = state.stream.receive(first);
                Self::Opening(Box::new(state))
            }
            Self::Offered(socket, _) => Self::Fixed(socket),
            other => other,
        };
        matches!(self, Self::Fixed(_))
    }

    fn poll_state<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut State, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match self {
            Self::Movable(handle) => poll(&mut handle.0.borrow_mut(), cx),
            Self::Opening(state) => {
                state.driver.clone_from(cx.waker());
                poll(state, cx)
            }
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl<S: Transport + 'static> AsyncRead for Channel<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match this {
            Self::Fixed(socket) => return Pin::new(socket).poll_read(cx, to),
            Self::Offered(..) if to.remaining() == 0 => return Poll::Ready(Ok(())),
            Self::Offered(socket, _) => {
                let mut byte = [0];
                let mut first = ReadBuf::new(&mut byte);
                ready!(Pin::new(socket).poll_read(cx, &mut first))?;
                if this.settle_offer(first.filled_mut()) {
                    to.put_slice(first.filled());
                    return Poll::Ready(Ok(()));
                }
            }
            _ => {}
        }
        this.poll_state(cx, |state, cx| state.poll_read(cx, to))
    }
}

impl<S: Transport + 'static> AsyncWrite for Channel<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Fixed(socket) | Self::Offered(socket, _) => Pin::new(socket).poll_write(cx, bytes),
            this => this.poll_state(cx, |state, cx| state.poll_write(cx, &[IoSlice::new(bytes)])),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Fixed(socket) | Self::Offered(socket, _) => Pin::new(socket).poll_write_vectored(cx, slices),
            this => this.poll_state(cx, |state, cx| state.poll_write(cx, slices)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Fixed(socket) | Self::Offered(socket, _) => Pin::new(socket).poll_flush(cx),
            this => this.poll_state(cx, |state, cx| state.poll_flush(cx).map(Ok)),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Fixed(socket) | Self::Offered(socket, _) => Pin::new(socket).poll_shutdown(cx),
            this => this.poll_state(cx, |state, cx| state.poll_shutdown(cx)),
        }
    }
}

impl<S: Transport + 'static> Transport for Channel<S> {
    fn reset(&self) {
        if let Self::Movable(handle) = self {
            handle.0.borrow_mut().wants_reset = true;
        } else if let Some(tcp) = self.tcp() {
            tcp.reset();
        }
    }

    /// The peer sees a break by the missing end of TLS.
    fn set_reset_on_close(&self, _: bool) {}

    fn expect_more(&self) {
        if let Self::Movable(handle) = self {
            handle.0.borrow_mut().expects_more = true;
        }
    }

    fn take_error(&self) -> Option<io::Error> {
        self.tcp().and_then(Transport::take_error)
    }

    fn is_closed_by_peer(&self) -> bool {
        let Self::Movable(handle) = self else { return self.tcp().is_none_or(Transport::is_closed_by_peer) };
        let state = handle.0.borrow();
        let stream = &state.stream;
        stream.has_peer_ended() || stream.needs_leg() || stream.legs().all(Transport::is_closed_by_peer)
    }

    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Fixed(socket) | Self::Offered(socket, _) => socket.tcp(),
            Self::Opening(state) => state.stream.legs().next()?.tcp(),
            Self::Movable(_) | Self::Changing => None,
        }
    }
}

impl<S: Transport + 'static> Layer for Channel<S> {
    fn socket(&self) -> &dyn Transport {
        self
    }
}
