//! Lets the web pages in `ottla.schema.registry.cors.allowed.origins` call the API.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};

/// The CORS headers of the response to `request`, and whether it is an allowed preflight request.
pub(super) fn headers(allowed: &[String], request: &Parts) -> (HeaderMap, bool) {
    let (mut headers, value) = (HeaderMap::new(), HeaderValue::from_static);
    if !allowed.is_empty() {
        headers.insert(header::VARY, value("Origin"));
    }
    let Some(origin) = request.headers.get(header::ORIGIN) else { return (headers, false) };
    if allowed.iter().any(|one| one.as_bytes().eq_ignore_ascii_case(origin.as_bytes())) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, value("true"));
    } else if allowed.iter().any(|one| one == "*") {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, value("*"));
    } else {
        return (headers, false);
    }
    let is_preflight = request.method == Method::OPTIONS;
    if is_preflight {
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, value("GET, POST, PUT, DELETE"));
        if let Some(names) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
    }
    (headers, is_preflight)
}
