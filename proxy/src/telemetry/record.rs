//! The record of one request or connection: both ends, the service, and how it ended.

use std::{borrow::Cow, rc::Rc, sync::Arc, time::Duration};

use isthmus_mesh::request::response_flag::ResponseFlag;

use super::{
    details::Details,
    head::Head,
    labels::{DestinationService, GrpcStatus, PeerLabels},
    series::OpenConnection,
};

/// The side that reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reporter {
    Source,
    Destination,
}

impl Reporter {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Destination => "destination",
        }
    }
}

/// What metrics and access log need of one request or connection.
#[derive(Clone)]
pub(crate) struct Record {
    pub(crate) reporter: Reporter,
    pub(crate) source: Arc<PeerLabels>,
    pub(crate) destination: Arc<PeerLabels>,
    pub(crate) destination_service: Arc<DestinationService>,
    pub(crate) mutual_tls: bool,
    pub(crate) protocol: &'static str,
    pub(crate) code: u16,
    pub(crate) grpc_status: GrpcStatus,
    pub(crate) flag: Option<ResponseFlag>,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    pub(crate) duration: Duration,
    /// `None`: a TCP connection.
    pub(crate) head: Option<Head>,
    pub(crate) upstream: Arc<str>,
    pub(crate) route: Cow<'static, str>,
    pub(crate) details: Details,
    /// The metrics under which a connection counts as opened.
    pub(crate) opened: Option<Rc<OpenConnection>>,
}

impl Record {
    /// Returns the record of a connection, or of a request that has not ended.
    pub(crate) fn new(
        reporter: Reporter,
        [source, destination]: [Arc<PeerLabels>; 2],
        destination_service: Arc<DestinationService>,
        upstream: Arc<str>,
    ) -> Self {
        Self {
            reporter,
            source,
            destination,
            destination_service,
            mutual_tls: true,
            protocol: "tcp",
            code: 0,
            grpc_status: GrpcStatus::default(),
            flag: None,
            received: 0,
            sent: 0,
            duration: Duration::ZERO,
            head: None,
            upstream,
            route: Cow::Borrowed(""),
            details: Details::default(),
            opened: None,
        }
    }

    /// Counts bytes of a connection, from the client and to it.
    pub(crate) fn add_bytes(&mut self, received: u64, sent: u64) {
        self.received += received;
        self.sent += sent;
        if let Some(counters) = &self.opened {
            counters.received.add(received);
            counters.sent.add(sent);
        }
    }

    /// Adds the head of a request.
    pub(crate) fn with_request(self, head: Head, protocol: &'static str, received: u64) -> Self {
        Self { head: Some(head), protocol, received, ..self }
    }

    /// Returns a field of the request's head, or an empty text for a TCP connection.
    pub(crate) fn head_text(&self, field: fn(&Head) -> &str) -> &str {
        self.head.as_ref().map_or("", field)
    }

    /// Returns the request's path with its query.
    pub(crate) fn path(&self) -> Cow<'_, str> {
        self.head.as_ref().map_or(Cow::Borrowed(""), Head::path)
    }

    pub(crate) fn flag(&self) -> &'static str {
        self.flag.map_or("-", ResponseFlag::as_str)
    }
}
