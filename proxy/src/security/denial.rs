//! Why a call may not pass, and the answer to a request that may not.

use isthmus_http::{RequestHead, Response};
use isthmus_mesh::{internal::close_reason::CloseReason, request::response_flag::ResponseFlag};

use crate::protocol::local_reply::local_reply;

/// Envoy's text. It does not tell the client which policy has decided.
pub(super) const ACCESS_DENIED: &[u8] = b"RBAC: access denied";

/// A request that the proxy answers itself.
pub(crate) struct Denial {
    pub(crate) response: Response,
    /// `%RESPONSE_CODE_DETAILS%`, in Envoy's words.
    pub(crate) details: String,
    pub(crate) flag: Option<ResponseFlag>,
}

impl Denial {
    pub(super) fn forbidden(head: &RequestHead, details: impl Into<String>) -> Self {
        Self { response: forbidden(head), details: details.into(), flag: None }
    }

    pub(super) fn malformed(head: &RequestHead, reason: &str) -> Self {
        let flag = ResponseFlag::DownstreamProtocolError;
        let text = format!("the request is refused: {reason} ({})\n", flag.as_str());
        // The usual gRPC status for 400, `internal`, would count as a failure of the endpoint.
        let response = local_reply(head, 400, Some(3), text.as_bytes());
        Self { response, details: format!("invalid_request{{{}}}", reason.replace(' ', "_")), flag: Some(flag) }
    }
}

/// Returns 403, or `permission denied` for gRPC. Sidecars neither retry these nor count them as failures.
pub(super) fn forbidden(head: &RequestHead) -> Response {
    local_reply(head, 403, None, ACCESS_DENIED)
}

/// Why a whole connection is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The proxy does not know its policies yet.
    NotReady,
    /// It has no mTLS, and the mode is STRICT.
    Plaintext,
    /// Its certificate is revoked, or its cluster is ejected.
    Untrusted,
    /// It lacks the TLS that a Sidecar object demands at its port.
    WithoutTls,
    /// It is for a single-active service that this cluster may not serve now.
    NotActive,
}

impl From<Reason> for CloseReason {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::NotReady => Self::NotReady,
            Reason::Plaintext => Self::Plaintext,
            Reason::Untrusted => Self::Untrusted,
            Reason::WithoutTls => Self::WithoutTls,
            Reason::NotActive => Self::NotActive,
        }
    }
}

impl Reason {
    /// Returns the label `reason` in metrics.
    pub(crate) fn label(self) -> &'static str {
        CloseReason::from(self).label()
    }

    /// Returns the details in the access log.
    pub(crate) fn details(self) -> &'static str {
        CloseReason::from(self).details()
    }
}
