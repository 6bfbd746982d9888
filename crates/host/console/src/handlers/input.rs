//! Parses a request's parameters and body. Unknown names and values are rejected, never ignored.

use ottla_client::admin::validate;
use serde::de::DeserializeOwned;

use super::{Handled, Request, admission};
use crate::error::ApiError;

/// The parameter that HTTP libraries add to bypass caches.
const CACHE_BUSTER: &str = "_";

impl Request {
    /// A query parameter; `None` if it is absent or empty.
    pub(super) fn param(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    pub(super) fn number<T: std::str::FromStr>(&self, name: &str) -> Handled<Option<T>> {
        let parse = |text: &str| text.parse().map_err(|_| invalid(name, text, "a number"));
        self.param(name).map(parse).transpose()
    }

    pub(super) fn flag(&self, name: &str) -> Handled<Option<bool>> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    /// The option that a parameter names, ignoring case.
    pub(super) fn choice<T: Copy>(&self, name: &str, options: &[(&str, T)]) -> Handled<Option<T>> {
        let Some(value) = self.param(name) else { return Ok(None) };
        let found = options.iter().find(|(known, _)| known.eq_ignore_ascii_case(value));
        found.map(|(_, option)| Some(*option)).ok_or_else(|| {
            let names: Vec<_> = options.iter().map(|(name, _)| *name).collect();
            invalid(name, value, &format!("one of {}", names.join(", ")))
        })
    }

    /// Rejects a parameter of the URL that is not in `known`, or that has two different values.
    pub(super) fn check_parameters(&self, known: &[&str]) -> Handled<()> {
        let names = self.query.keys().filter(|name| *name != CACHE_BUSTER);
        validate::fields("parameter", names, known).map_err(ApiError::bad_request)?;
        let mut pairs = form_urlencoded::parse(self.head.uri.query().unwrap_or("").as_bytes());
        match pairs.find(|(name, value)| self.query.get(&**name).is_some_and(|last| last != value))
        {
            Some((name, _)) => Err(ApiError::bad_request(format!("pass {name} only once"))),
            None => Ok(()),
        }
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Handled<T> {
        parse_body(&self.body)
    }
}

/// The error for a parameter's value.
pub(super) fn invalid(name: &str, value: &str, expected: &str) -> ApiError {
    ApiError::bad_request(format!("invalid {name}={value:.100}: expected {expected}"))
}

/// Parses a JSON object. The error quotes no value, which may be a secret.
fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Handled<T> {
    let rejected = |reason: &str| ApiError::bad_request(format!("invalid request body: {reason}"));
    admission::check_items(body)?;
    // Serde would assign an array's elements to the fields in order.
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(rejected("unexpected type or value; expected a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| {
        let (text, line, column) = (error.to_string(), error.line(), error.column());
        if may_quote_a_value(&error) {
            rejected(&format!("unexpected type or value at line {line} column {column}"))
        } else {
            rejected(&text)
        }
    })
}

/// Whether the error's message may contain a value of the body, such as a password. Serde tells the errors about
/// field names from the other data errors only by their text.
fn may_quote_a_value(error: &serde_json::Error) -> bool {
    let text = error.to_string();
    let about_names = ["unknown field", "missing field", "duplicate field"];
    error.is_data() && !about_names.iter().any(|start| text.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        confirm: String,
    }

    #[test]
    fn an_invalid_body_is_reported_without_its_values() {
        for (body, want) in [
            (r#"{"confirm": 987654}"#, "unexpected type or value at line 1 column 18"),
            (r#""987654""#, "unexpected type or value"),
            (r#" ["987654"]"#, "expected a JSON object"),
            (r#"{"confirmed": "987654"}"#, "unknown field `confirmed`"),
            ("{}", "missing field `confirm`"),
            (r#"{"confirm": "987654"#, "EOF"),
        ] {
            let parsed = parse_body::<Body>(body.as_bytes()).map(|body| body.confirm);
            let message = parsed.unwrap_err().message;
            assert!(message.contains(want) && !message.contains("987654"), "{body}: {message}");
        }
    }

    #[test]
    fn only_an_error_about_a_value_may_quote_it() {
        let error = |json| serde_json::from_str::<std::ops::Range<u8>>(json).unwrap_err();
        assert!(may_quote_a_value(&error(r#"{"start": "secret"}"#)));
        for json in [r#"{"other": 1}"#, r#"{"start": 1}"#, r#"{"start": 1, "start": 1}"#, "{"] {
            assert!(!may_quote_a_value(&error(json)), "{json}");
        }
    }
}
