//! The errors of the dashboard's API.

use axum::{
    Json,
    extract::rejection::QueryRejection,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use isthmus_dashboard::{Error, api::ApiError};
use serde::{Deserialize, Serialize};

/// A status with its reason. It also travels between control planes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Refusal {
    status: u16,
    /// The body of the response.
    pub body: ApiError,
}

impl Refusal {
    /// Creates a refusal without a remedy.
    pub fn new(status: StatusCode, error: impl ToString) -> Self {
        Self { status: status.as_u16(), body: ApiError { error: error.to_string(), remedy: String::new() } }
    }

    /// Refuses a malformed request.
    pub fn invalid(error: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// Refuses a caller that has no permission.
    pub fn forbidden(error: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, error)
    }

    /// Says that something else did not respond.
    pub fn unavailable(error: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }

    /// Adds what to do.
    #[must_use]
    pub fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.body.remedy = remedy.into();
        self
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).ok().filter(|_| self.status >= 400);
        (status.unwrap_or(StatusCode::BAD_GATEWAY), Json(self.body)).into_response()
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match error {
            Error::NotFound(_) => Self::new(StatusCode::NOT_FOUND, error),
            Error::Invalid(_) => Self::invalid(error),
            Error::Unavailable(_) => Self::unavailable(error),
        }
    }
}

impl From<QueryRejection> for Refusal {
    fn from(rejection: QueryRejection) -> Self {
        Self::invalid(rejection.body_text())
    }
}

impl From<tonic::Status> for Refusal {
    fn from(status: tonic::Status) -> Self {
        match status.code() {
            tonic::Code::FailedPrecondition => Self::new(StatusCode::CONFLICT, status.message()),
            _ => {
                Self::unavailable("the federation member of this cluster does not respond, or runs an earlier release")
                    .remedy("check it with `isthmus status`")
            }
        }
    }
}
