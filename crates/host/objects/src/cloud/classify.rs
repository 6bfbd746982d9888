//! Classifies the errors of `object_store`.
//!
//! Their text is not reported: it contains URLs and response bodies, which can hold tokens and signatures. The
//! crate exposes the status and the body only as text, so they are parsed from it. Of the body, only the code
//! and a filtered message are reported.

use std::error::Error;

use object_store::client::{HttpError, HttpErrorKind};
use ottla_tiered::StoreErrorKind;

use crate::cloud::credentials::NoCredentials;
use crate::cloud::rewrite::FailureInBody;
use crate::failure::Failure;

/// Precedes the status and the body of a failed request.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

/// The most characters that are reported of a cause or an error code.
const TEXT_CHARS_MAX: usize = 200;

/// The most characters that are reported of a store's message.
const MESSAGE_CHARS_MAX: usize = 400;

/// The length of an access key id, the shortest credential that a request contains.
const SECRET_CHARS_MIN: usize = 20;

pub(super) fn classify_any(error: impl Error + Send + Sync + 'static) -> Failure {
    classify(&object_store::Error::Generic { store: "request", source: Box::new(error) })
}

pub(super) fn classify(error: &object_store::Error) -> Failure {
    let outermost: &(dyn Error + 'static) = error;
    let chain: Vec<_> = std::iter::successors(Some(outermost), |&error| error.source()).collect();
    if let Some(missing) = chain.iter().find_map(|error| error.downcast_ref::<NoCredentials>()) {
        return Failure::new(StoreErrorKind::Denied, missing.to_string());
    }
    if let Some(FailureInBody(failure)) = chain.iter().find_map(|error| error.downcast_ref()) {
        return failure.clone();
    }
    let is_not_found = matches!(error, object_store::Error::NotFound { .. });
    let innermost = chain.last().map(ToString::to_string).unwrap_or_default();
    if let Some((status, response)) = failed_response_in(&innermost) {
        return from_response(status, response, is_not_found);
    }
    let cause: String = innermost.chars().take(TEXT_CHARS_MAX).collect();
    let transport = chain.iter().find_map(|error| error.downcast_ref::<HttpError>());
    match transport.map(HttpError::kind) {
        Some(HttpErrorKind::Timeout) => Failure::unavailable("the request timed out"),
        Some(HttpErrorKind::Connect) => Failure::unavailable(format!("failed to connect: {cause}")),
        Some(_) => Failure::unavailable(cause),
        None => from_text(&innermost, cause, is_not_found),
    }
}

/// Returns the status, or else 0, and the response that the text of an `object_store` error quotes.
fn failed_response_in(text: &str) -> Option<(u16, &str)> {
    let response = text.strip_prefix(STATUS_PREFIX)?;
    let status = response.get(..3).and_then(|digits| digits.parse().ok());
    Some((status.unwrap_or(0), response))
}

/// Classifies an `object_store` error that has neither a response nor a transport error. Each result in one of
/// Azure's batches has only a status and a reason phrase.
fn from_text(text: &str, cause: String, is_not_found: bool) -> Failure {
    if text.contains("container does not exist") {
        return Failure::new(StoreErrorKind::NoBucket, "the container does not exist");
    }
    if is_not_found {
        return Failure::new(StoreErrorKind::NotFound, "the object does not exist");
    }
    if text.contains("code: 403") {
        return Failure::new(StoreErrorKind::Denied, cause);
    }
    Failure::unavailable(cause)
}

/// `is_not_found` says that `object_store` has returned its `NotFound` error. Only then can a 404 mean a missing
/// object; a 404 for a batch of objects does not.
pub(super) fn from_response(status: u16, body: &str, is_not_found: bool) -> Failure {
    let code = element(body, "Code");
    let kind = match (status, code.unwrap_or_default()) {
        (_, "NoSuchBucket" | "InvalidBucketName" | "ContainerNotFound") => StoreErrorKind::NoBucket,
        (404, "" | "NoSuchKey" | "BlobNotFound" | "NotFound") if is_not_found => {
            StoreErrorKind::NotFound
        }
        (401 | 403, _)
        | (_, "AuthorizationHeaderMalformed" | "ExpiredToken" | "InvalidToken")
        | (_, "InvalidAuthenticationInfo" | "InvalidTokenId") => StoreErrorKind::Denied,
        _ => StoreErrorKind::Unavailable,
    };
    let named = code.map(|code| format!(" {code}")).unwrap_or_default();
    let may_be_wrong_region = code == Some("AuthorizationHeaderMalformed");
    let region = if may_be_wrong_region { element(body, "Region") } else { None };
    let region = region.map(|name| format!(" (the bucket's region is {name})")).unwrap_or_default();
    // The message about invalid credentials may quote them, and the one about a missing object adds nothing.
    let is_useful = kind == StoreErrorKind::Unavailable || code == Some("AccessDenied");
    let message = if is_useful { message(body) } else { None };
    let message = message.map(|text| format!(" ({text})")).unwrap_or_default();
    Failure {
        kind,
        cause: format!("HTTP {status}{named}{region}{message}"),
        status: Some(status),
        code: code.map(str::to_owned),
    }
}

/// Returns the first line of the store's message, up to the first word that may be or introduce a secret.
fn message(body: &str) -> Option<String> {
    // Google Cloud Storage has the specific text in `Details`.
    let (_, rest) = body.split_once("<Details>").or_else(|| body.split_once("<Message>"))?;
    let text = quick_xml::escape::unescape(rest.split_once('<')?.0).ok()?;
    let mut shown = Vec::new();
    let mut length = 0;
    for word in text.trim().lines().next()?.split_whitespace() {
        length += word.len() + 1;
        if length > MESSAGE_CHARS_MAX || may_be_secret(word) {
            shown.push("...");
            break;
        }
        shown.push(word);
    }
    Some(shown.join(" "))
}

fn may_be_secret(word: &str) -> bool {
    let lower = word.to_ascii_lowercase();
    let markers = ["=", "bearer", "sharedkey", "authorization:", "token:", "signature:"];
    let is_name = ["arn:", "\"arn:", "s3:", "kms:"].iter().any(|start| word.starts_with(start));
    let mut runs = word.split(|it: char| !it.is_ascii_alphanumeric() && !"+/_%".contains(it));
    markers.iter().any(|marker| lower.contains(marker))
        || (!is_name && runs.any(|run| run.len() >= SECRET_CHARS_MIN))
}

/// Returns the text of an XML element, if it is a single word.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(format!("<{name}>").as_str())?;
    let (text, _) = rest.split_once('<')?;
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    (is_word && (1..=TEXT_CHARS_MAX).contains(&text.len())).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_bounded_line_without_secrets() {
        let shown = |text: &str| message(&format!("<Message>{text}</Message>")).unwrap();
        for (text, expected) in [
            ("it&apos;s bad&#10;RequestId:1", "it's bad"),
            ("no s3:ListBucketMultipartUploads", "no s3:ListBucketMultipartUploads"),
            ("GET /k?sig=secret", "GET ..."),
            ("bad Bearer secret", "bad ..."),
            ("bad x-amz-security-token: secret", "bad ..."),
            ("key 'abcdefghij/0123456789' is bad", "key ..."),
        ] {
            assert_eq!(shown(text), expected);
        }
        assert_eq!(shown(&"a ".repeat(1000)).len(), MESSAGE_CHARS_MAX + 3);
    }

    #[test]
    fn the_text_of_a_library_error_decides_its_kind() {
        for (text, is_not_found, expected) in [
            ("Server returned non-2xx status code: 403 Forbidden: ", false, StoreErrorKind::Denied),
            (
                "Server returned non-2xx status code: 404 Not Found: ",
                true,
                StoreErrorKind::NotFound,
            ),
            ("Server returned non-2xx status code: 503 Busy: ", true, StoreErrorKind::Unavailable),
            ("The specified container does not exist.", true, StoreErrorKind::NoBucket),
            ("The specified blob does not exist.", true, StoreErrorKind::NotFound),
            ("Forbidden (code: 403)", false, StoreErrorKind::Denied),
            ("Server Busy (code: 503)", false, StoreErrorKind::Unavailable),
        ] {
            let error = if is_not_found {
                object_store::Error::NotFound { path: "key".to_owned(), source: text.into() }
            } else {
                object_store::Error::Generic { store: "test", source: text.into() }
            };
            assert_eq!(classify(&error).kind, expected, "{text}");
        }
    }
}
