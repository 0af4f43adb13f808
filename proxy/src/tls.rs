//! The certificates that come from Secrets, and the servers that terminate TLS with them.

pub(crate) mod credentials;
pub(crate) mod servers;
