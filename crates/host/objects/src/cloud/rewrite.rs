//! Replaces the successful responses that `object_store` would misread because of the keys in them.

use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use reqwest::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::cloud::classify::from_response;
use crate::cloud::xml::Document;
use crate::failure::Failure;

/// A kind of response that is replaced.
#[derive(Clone, Copy)]
pub(super) enum Rewrite {
    /// `object_store` retries a CompleteMultipartUpload whose response contains `InternalError` or `SlowDown`
    /// anywhere, even in the key or the bucket's name. It gets a response without names.
    Completion,
    /// `object_store` rejects a whole page for one key such as `a//b`, and changes others. A request with this
    /// extension gets an empty page, with the real [`Document`] as an extension.
    Listing,
}

/// A failure in the body of a response whose status reports success.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.cause)]
pub(super) struct FailureInBody(pub(super) Failure);

#[derive(Deserialize)]
struct Completed {
    #[serde(rename = "ETag")]
    _etag: IgnoredAny,
}

impl Rewrite {
    pub(super) fn of(request: &HttpRequest) -> Option<Self> {
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        if request.method() == Method::POST && parameters.any(|one| one.starts_with("uploadId=")) {
            return Some(Self::Completion);
        }
        request.extensions().get().copied()
    }

    pub(super) async fn apply(self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        // `object_store` retries this kind of error.
        let failed = |failure| HttpError::new(HttpErrorKind::Interrupted, FailureInBody(failure));
        let (mut head, body) = response.into_parts();
        let document = Document::read(body).await?;
        if document.has_root("Error") {
            return Err(failed(from_response(head.status.as_u16(), &document.0, false)));
        }
        let body = match self {
            Self::Completion => {
                document.parse::<Completed>().map_err(failed)?;
                "<Result><ETag>unused</ETag></Result>"
            }
            Self::Listing => {
                head.extensions.insert(document);
                "<Result><Blobs/></Result>"
            }
        };
        Ok(HttpResponse::from_parts(head, body.to_owned().into()))
    }
}
