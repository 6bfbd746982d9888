//! The errors of the API, and their HTTP statuses.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_client::failure::Failure;
use ottla_protocol::ErrorCode;

/// A longer message is truncated in a response. Messages quote the request, and errors are outside the budget.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// An HTTP status with an error message for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(what: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{what} does not exist"))
    }

    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// Ends the handler of a request whose response nobody will read.
    pub(crate) fn disconnected() -> Self {
        Self::new(StatusCode::REQUEST_TIMEOUT, "the client closed the connection")
    }

    /// Rejects a request that depends on credentials or ACLs that the node has yet to load.
    pub(crate) fn starting() -> Self {
        let message = "the node is starting and has not loaded its users and ACLs yet; try again, or \
                       use the console of another node";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn denied(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        let denied = |code: ErrorCode| code.name().ends_with("_AUTHORIZATION_FAILED");
        let status = match &failure {
            Failure::Usage(_) => StatusCode::BAD_REQUEST,
            Failure::NotFound(_) => StatusCode::NOT_FOUND,
            Failure::Access(_) => StatusCode::FORBIDDEN,
            Failure::Unreachable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Failure::Refused(error) if error.error_code().is_some_and(denied) => {
                StatusCode::FORBIDDEN
            }
            Failure::Refused(_) if failure.is_not_found() => StatusCode::NOT_FOUND,
            Failure::Refused(_) => StatusCode::CONFLICT,
            Failure::Failed(_) | Failure::OutputClosed | Failure::Signal(_) => {
                StatusCode::BAD_GATEWAY
            }
        };
        Self::new(status, failure.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(mut self) -> Response {
        if self.message.len() > MESSAGE_BYTES_MAX {
            // Keep both ends: the reason may precede or follow the quoted text.
            let start = self.message.floor_char_boundary(MESSAGE_BYTES_MAX / 2);
            let end = self.message.floor_char_boundary(self.message.len() - MESSAGE_BYTES_MAX / 2);
            self.message.replace_range(start..end, "…");
        }
        let kind = [(header::CONTENT_TYPE, "application/json")];
        let body =
            serde_json::to_string(&crate::api::Error { error: self.message }).unwrap_or_default();
        (self.status, kind, body).into_response()
    }
}
