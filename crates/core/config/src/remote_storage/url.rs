//! Parses `ottla.remote.storage.url` and the endpoints of stores.

use super::URL;
use super::names::Store;
use super::plugin::shown;
use crate::error::ConfigError;

pub(super) const PREFIX_RULE: &str = "a key prefix must not start with a slash, or contain an empty \
     path segment, a `.` or `..` segment, or a control character";
pub(super) const BUCKET_RULE: &str =
    "the name of a bucket or container consists of letters, digits, `.`, `-` and `_`";
pub(super) const ENDPOINT_RULE: &str =
    "expected http://HOST[:PORT] or https://HOST[:PORT], without credentials or a query";

/// A store and the place in it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) store: Store,
    /// The bucket, the container or the path of the directory.
    pub(super) name: String,
    pub(super) prefix: String,
}

/// Returns `None` for an empty text.
pub(super) fn parse(text: &str) -> Result<Option<Location>, ConfigError> {
    const FORMS: &str = "expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, \
         file:///PATH or an absolute path";
    let invalid = |allowed: &str| ConfigError::Value {
        key: URL.to_owned(),
        value: shown(text),
        allowed: allowed.to_owned(),
    };
    let directory = |path: &str| {
        Some(Location { store: Store::Directory, name: path.to_owned(), prefix: String::new() })
    };
    if text.is_empty() {
        return Ok(None);
    }
    if text.starts_with('/') {
        return Ok(directory(text));
    }
    if text.contains(['@', '?', '#']) {
        return Err(invalid(
            "the URL must not contain credentials, a query or a fragment; use the \
             rsm.config.storage.* settings or the environment for credentials and options",
        ));
    }
    let (scheme, rest) = text.split_once("://").ok_or_else(|| invalid(FORMS))?;
    if rest.contains('%') {
        return Err(invalid("percent-encoding is not supported; write the characters themselves"));
    }
    let store = match scheme.to_ascii_lowercase().as_str() {
        "file" if rest.starts_with('/') => return Ok(directory(rest)),
        "s3" => Store::S3,
        "gs" => Store::Gcs,
        "az" => Store::Azure,
        _ => return Err(invalid(FORMS)),
    };
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_valid_bucket(bucket) {
        return Err(invalid(BUCKET_RULE));
    }
    let slash = if path.is_empty() || path.ends_with('/') { "" } else { "/" };
    let prefix = format!("{path}{slash}");
    if !is_valid_prefix(&prefix) {
        return Err(invalid(PREFIX_RULE));
    }
    Ok(Some(Location { store, name: bucket.to_owned(), prefix }))
}

pub(super) fn is_valid_bucket(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Whether keys with this prefix reach the store unchanged, and stay inside a directory.
pub(super) fn is_valid_prefix(prefix: &str) -> bool {
    // The text after the last slash only begins a segment: the topic name follows it.
    let mut segments = prefix.rsplit('/').skip(1);
    !prefix.contains(char::is_control) && segments.all(|one| !matches!(one, "" | "." | ".."))
}

/// The URL of an HTTP server without its trailing slashes; `None` if it is invalid.
pub(super) fn endpoint(text: &str) -> Option<String> {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    let is_plain = rest.bytes().all(|byte| byte.is_ascii_graphic() && !b"@?#${}".contains(&byte));
    let has_host = !rest.is_empty() && !rest.starts_with(['/', ':']);
    (is_plain && has_host).then(|| text.trim_end_matches('/').to_owned())
}
