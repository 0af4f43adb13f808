//! The entry points of a script.

/// The functions that a script may define.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callback {
    /// `envoy_on_request`.
    Request,
    /// `envoy_on_response`.
    Response,
}

impl Callback {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Request => "envoy_on_request",
            Self::Response => "envoy_on_response",
        }
    }
}
