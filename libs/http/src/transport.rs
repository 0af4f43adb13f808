//! What carries a connection, such as TCP or TLS.

use std::{io, mem::MaybeUninit, time::Duration};

use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream},
    net::TcpStream,
};

/// A stream of bytes both ways.
pub trait Transport: AsyncRead + AsyncWrite + Unpin {
    /// Makes the connection end with a reset, so that the peer does not take what it has for complete.
    fn reset(&self);

    /// Sets whether the peer sees a break if the connection is closed, also by the death of this process. Turn it on while
    /// only the end of the connection can tell the peer that the data is complete, and off once that end is sent: a reset
    /// discards what the peer has not received yet.
    fn set_reset_on_close(&self, is_on: bool);

    /// Returns an error that the peer caused and that no read or write has returned. After the peer has closed its
    /// connection, such an error says that it did not read what arrived later.
    fn take_error(&self) -> Option<io::Error>;

    /// Asks the system whether the peer has closed its half. A read may learn of it a moment later.
    fn is_closed_by_peer(&self) -> bool;

    /// Hints that more bytes or the end follow the next write at once. To send them in one packet, the transport may then
    /// hold small writes until the task yields, even across a flush.
    fn expect_more(&self) {}

    /// Returns the TCP connection below all layers, if there is one.
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }

    /// Returns what its TLS handshake agreed on, if it has TLS.
    fn tls(&self) -> Option<TlsParameters> {
        None
    }
}

/// What a TLS handshake agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsParameters {
    /// The version, such as `TLSv1.3`.
    pub version: &'static str,
    /// OpenSSL's name of the cipher suite.
    pub cipher: &'static str,
}

/// Implements [`Transport`] for a pointer to a transport.
macro_rules! delegate {
    ($pointer:ty) => {
        impl<T: Transport + ?Sized> Transport for $pointer {
            fn reset(&self) {
                (**self).reset();
            }

            fn set_reset_on_close(&self, is_on: bool) {
                (**self).set_reset_on_close(is_on);
            }

            fn take_error(&self) -> Option<io::Error> {
                (**self).take_error()
            }

            fn is_closed_by_peer(&self) -> bool {
                (**self).is_closed_by_peer()
            }

            fn expect_more(&self) {
                (**self).expect_more();
            }

            fn tcp(&self) -> Option<&TcpStream> {
                (**self).tcp()
            }

            fn tls(&self) -> Option<TlsParameters> {
                (**self).tls()
            }
        }
    };
}

delegate!(Box<T>);
delegate!(&mut T);

impl Transport for TcpStream {
    fn reset(&self) {
        let _ = self.set_zero_linger();
    }

    fn set_reset_on_close(&self, is_on: bool) {
        let _ = SockRef::from(self).set_linger(is_on.then_some(Duration::ZERO));
    }

    fn take_error(&self) -> Option<io::Error> {
        TcpStream::take_error(self).ok().flatten()
    }

    fn is_closed_by_peer(&self) -> bool {
        matches!(SockRef::from(self).peek(&mut [MaybeUninit::uninit()]), Ok(0))
    }

    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Transport for DuplexStream {
    fn reset(&self) {}

    fn set_reset_on_close(&self, _: bool) {}

    fn take_error(&self) -> Option<io::Error> {
        None
    }

    fn is_closed_by_peer(&self) -> bool {
        false
    }
}
