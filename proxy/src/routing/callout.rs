//! Requests that the proxy makes itself: to collectors, authorizers and rate limit services, and for the keys of
//! tokens.

pub(crate) mod download;
pub(crate) mod request;
