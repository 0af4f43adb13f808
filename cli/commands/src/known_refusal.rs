//! The refusals of an admin port to which a command reacts.
//!
//! Released programs send a refusal only as text, so its words are part of the protocol, and are read only here. A field
//! for the kind would not help, because the releases that have to be recognised do not send it.

use isthmus_api::LOGIN_REQUIRED;
use isthmus_client::admin::ErrorResponse;

/// Why a program has refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownRefusal {
    /// The user must be proven, and is not.
    LoginRequired,
    /// Control is of a release before 0.4.0, which cancels only its own operations.
    UnknownOrigin,
    /// Control is of a release that lacks this kind of operation.
    UnknownAction,
    /// The program is of a release that lacks the route.
    UnknownRoute,
}

impl KnownRefusal {
    /// Returns the refusal that an error of a request stands for.
    pub fn of(error: &anyhow::Error) -> Option<Self> {
        let ErrorResponse(text) = error.downcast_ref()?;
        match text.as_str() {
            text if text.starts_with(LOGIN_REQUIRED) => Some(Self::LoginRequired),
            // These two are the words of an earlier release's JSON parser.
            text if text.contains("unknown field `origin`") => Some(Self::UnknownOrigin),
            text if text.contains("unknown variant") => Some(Self::UnknownAction),
            // A response without a body has its status as its message.
            "404 Not Found" => Some(Self::UnknownRoute),
            _ => None,
        }
    }
}
