//! The result of forwarding a request.

use std::{any::Any, rc::Rc, sync::Arc};

use isthmus_core::{failover::window::is_grpc_failure, request::response_flag::ResponseFlag};
use isthmus_http::{Reset, Response};

use super::attempt_error::AttemptError;
use crate::{
    response::Guard,
    telemetry::head::is_grpc,
    upstream::{cluster::PendingStatus, pool::Peer},
};

/// The response of an upstream, or the reason why there is none.
pub(crate) struct Outcome {
    pub(crate) response: Result<Response, ResponseFlag>,
    /// The flag of a request that has a response.
    pub(crate) flag: Option<ResponseFlag>,
    /// The reason in words; empty if there is a response.
    pub(crate) detail: String,
    /// The reason of an upstream that reset the stream.
    pub(crate) reset: Option<Reset>,
    pub(crate) peer: Option<Rc<Peer>>,
    /// The address of a local endpoint, or the id of a remote one.
    pub(crate) upstream: Arc<str>,
    /// Counts an open request until the response body has passed.
    pub(crate) guard: Guard,
    /// Receives the gRPC status from the trailers of the response.
    pub(crate) pending_status: Option<PendingStatus>,
}

impl Outcome {
    pub(super) fn success(response: Response, peer: Rc<Peer>, upstream: Arc<str>, guard: Box<dyn Any>) -> Self {
        Self {
            response: Ok(response),
            flag: None,
            detail: String::new(),
            reset: None,
            peer: Some(peer),
            upstream,
            guard: Some(guard),
            pending_status: None,
        }
    }

    pub(crate) fn failed(flag: ResponseFlag, detail: String) -> Self {
        let response = Err(flag);
        let upstream = "".into();
        Self { response, flag: None, detail, reset: None, peer: None, upstream, guard: None, pending_status: None }
    }

    /// Returns the outcome of a request that the proxy answers itself.
    pub(crate) fn local(response: Response, flag: Option<ResponseFlag>) -> Self {
        let response = Ok(response);
        let detail = String::new();
        let upstream = "".into();
        Self { response, flag, detail, reset: None, peer: None, upstream, guard: None, pending_status: None }
    }

    /// Returns the outcome of a request whose last attempt failed.
    pub(crate) fn from_error(error: AttemptError) -> Self {
        Self { reset: error.reset, ..Self::failed(error.flag, error.detail) }
    }

    /// Returns true if the application responded with an error. `None` means that the gRPC status follows in the
    /// trailers.
    pub(super) fn is_error(&self) -> Option<bool> {
        let Ok(response) = &self.response else { return Some(false) };
        let grpc_status = response.headers.text_of("grpc-status");
        let is_error = response.status.is_server_error() || !grpc_status.is_empty() && is_grpc_failure(grpc_status);
        (is_error || !is_grpc(&response.headers) || !grpc_status.is_empty()).then_some(is_error)
    }
}
