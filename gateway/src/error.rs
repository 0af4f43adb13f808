//! Errors that stop a gateway.

use isthmus_runtime::{admin::AdminError, disk::DiskError, enrolment::EnrolError};

/// The reason for which a gateway does not start, or stops.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting is out of its range.
    #[error("{name} is {value}, and must be between {} and {}", range.start(), range.end())]
    Setting {
        /// The key in the configuration file.
        name: &'static str,
        /// Its value.
        value: u32,
        /// The values that are allowed.
        range: std::ops::RangeInclusive<u32>,
    },
    /// Another process holds the admin port.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The gateway could not get a certificate.
    #[error("the gateway could not get a certificate")]
    Enrol(#[from] EnrolError),
    /// The state directory cannot be used.
    #[error("the gateway's state directory cannot be used")]
    Disk(#[from] DiskError),
    /// A port cannot be bound; the text names it.
    #[error(transparent)]
    Listen(#[from] std::io::Error),
    /// The system permits no more threads or files.
    #[error("the gateway's threads cannot be started")]
    Threads(#[source] std::io::Error),
    /// A metric cannot be registered.
    #[error("metrics")]
    Metrics(#[from] prometheus::Error),
    /// QUIC cannot be set up for the tunnels.
    #[error("the tunnels cannot be set up: {0}")]
    Tunnels(String),
}
