//! Errors of messages and connections.

use std::{
    error::Error,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use h2::Reason;

use crate::reason::describe_http2;

/// Whether the next hop may have acted on a request that got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It has not, so the request can be sent again, whatever its method.
    Never,
    /// It may have.
    Possible,
}

/// The reason of an HTTP/2 peer for the reset of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reset(pub(crate) h2::Reason);

/// A request got no response.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
pub struct SendError {
    /// Whether the next hop may have acted on it.
    pub delivery: Delivery,
    /// The reason.
    pub detail: String,
    /// True if the client had closed its half of the connection before the next hop did. The next hop is not to blame.
    pub client_left: bool,
    /// The reason of a server that reset the stream.
    pub reset: Option<Reset>,
}

impl SendError {
    /// Returns the error of a request that no server has processed.
    pub fn never(detail: impl ToString) -> Self {
        Self { delivery: Delivery::Never, detail: detail.to_string(), client_left: false, reset: None }
    }

    pub(crate) fn possible(detail: impl ToString) -> Self {
        Self { delivery: Delivery::Possible, detail: detail.to_string(), client_left: false, reset: None }
    }
}

/// A body ended before it was complete.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct BodyError {
    detail: Detail,
    /// The reason with which its HTTP/2 stream was reset.
    pub(crate) reason: Option<Reason>,
    pub(crate) client_left: bool,
}

/// What a [`BodyError`] says.
#[derive(Clone, Debug, thiserror::Error)]
enum Detail {
    #[error("{0}")]
    Text(String),
    /// A value that the reader of the body can recognise by its type.
    #[error("{0}")]
    Typed(Arc<dyn Error + Send + Sync>),
}

// A cause is only read, so a panic cannot leave it half changed.
impl UnwindSafe for Detail {}
impl RefUnwindSafe for Detail {}

impl BodyError {
    /// Returns an error with this reason.
    pub fn new(detail: impl ToString) -> Self {
        Self { detail: Detail::Text(detail.to_string()), reason: None, client_left: false }
    }

    /// Returns the error of a response that is given up on the side of its client. The server is not to blame.
    pub fn abandoned(detail: impl ToString) -> Self {
        Self { client_left: true, ..Self::new(detail) }
    }

    /// Returns true if its HTTP/2 stream was reset with a reason, which the next hop gets too. Otherwise something broke,
    /// such as its connection.
    #[must_use]
    pub fn is_reset(&self) -> bool {
        self.reason.is_some()
    }

    /// Returns true if a response has ended because its client had closed or reset the request. The server is not to blame.
    #[must_use]
    pub fn is_caused_by_client(&self) -> bool {
        self.client_left
    }
}

mod internal {
    use std::{error::Error, sync::Arc};

    use crate::error::{BodyError, Detail};

    #[doc(hidden)]
    impl BodyError {
        /// Returns the error of a response that is given up on the side of its client, and keeps the type of its cause.
        pub fn abandoned_for(cause: impl Error + Send + Sync + 'static) -> Self {
            Self { detail: Detail::Typed(Arc::new(cause)), reason: None, client_left: true }
        }

        /// Returns the cause that [`BodyError::abandoned_for`] was given, if it has this type.
        pub fn typed_cause<T: Error + 'static>(&self) -> Option<&T> {
            match &self.detail {
                Detail::Text(_) => None,
                Detail::Typed(cause) => cause.downcast_ref(),
            }
        }
    }
}

impl From<h2::Error> for BodyError {
    fn from(error: h2::Error) -> Self {
        // The reason for the end of a connection, often `NO_ERROR`, says nothing about a stream that it cuts off.
        let reason = error.reason().filter(|_| error.is_reset());
        let client_left = error.is_reset() && !error.is_remote() && !error.is_library();
        Self { detail: Detail::Text(describe_http2(&error)), reason, client_left }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[test]
    fn the_cause_of_a_body_error_is_recognised_by_its_type_and_not_by_its_text() {
        let typed = BodyError::abandoned_for(fmt::Error);
        let worded = BodyError::abandoned(fmt::Error);
        assert_eq!(typed.to_string(), worded.to_string());
        assert!(typed.is_caused_by_client());
        assert_eq!(typed.typed_cause(), Some(&fmt::Error));
        assert_eq!(worded.typed_cause::<fmt::Error>(), None);
    }
}
