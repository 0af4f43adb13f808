//! The errors that keep an application from serving, and those of its calls to other services.

use std::net::SocketAddr;

/// The reason why an application cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address cannot be bound.
    #[error("cannot listen on {address}: another process may hold it")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        #[source]
        source: std::io::Error,
    },
}

/// The reason why a call to another service failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The URL is malformed.
    #[error("{url} is not an address: {reason}")]
    Url {
        /// The URL.
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    /// There was no response.
    #[error("{url} did not answer: {reason}")]
    Unanswered {
        /// The URL.
        url: String,
        /// What happened.
        reason: String,
    },
    /// The response has an error status.
    #[error("{url} answered {status}: {body}")]
    Status {
        /// The URL.
        url: String,
        /// The status.
        status: http::StatusCode,
        /// The start of the response body.
        body: String,
    },
}
