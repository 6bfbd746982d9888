//! A request of the REST API, after percent-decoding.

use bytes::Bytes;
use ottla_schema::json_size;
use ottla_schema::subject::{self, DEFAULT_CONTEXT};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::error::{Result, error, fail};

const DRY_RUN_PREFIX: [&str; 2] = ["ottla", "dry-run"];
const URL_PARTS_MAX: usize = 100;
/// The limit on a body's JSON values. The schema is one string among them.
const BODY_ITEMS_MAX: usize = 20_000;

pub(crate) struct Request {
    pub(crate) method: String,
    /// The segments after the optional prefixes `/contexts/NAME` and `/ottla/dry-run`.
    pub(crate) path: Vec<String>,
    /// The context in that prefix.
    pub(super) context: Option<String>,
    /// Whether the path had the prefix `/ottla/dry-run`. Unlike a parameter, no other registry can ignore that.
    pub(crate) is_dry_run: bool,
    query: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// A version in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selector {
    Latest,
    Number(i32),
}

impl Request {
    /// `target` is the path and the query.
    pub(crate) fn new(method: &str, target: &str, body: Bytes) -> Result<Self> {
        if target.split(['/', '&']).count() > URL_PARTS_MAX {
            fail!(MalformedBody, "the URL has more than {URL_PARTS_MAX} segments and parameters");
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path
            .trim_matches('/')
            .split_terminator('/')
            .map(|part| percent_decode_str(part).decode_utf8().map(String::from));
        let mut path: Vec<_> = path
            .collect::<Result<_, _>>()
            .map_err(|_| error!(MalformedBody, "the path is not in UTF-8"))?;
        let context = match &path[..] {
            [first, name, _, ..] if first == "contexts" => Some(context_name(name)),
            _ => None,
        };
        path.drain(..if context.is_some() { 2 } else { 0 });
        let is_dry_run = path.iter().take(DRY_RUN_PREFIX.len()).eq(DRY_RUN_PREFIX);
        path.drain(..if is_dry_run { DRY_RUN_PREFIX.len() } else { 0 });
        let query = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let method = if method == "HEAD" { "GET" } else { method };
        Ok(Self { method: method.to_owned(), path, context, is_dry_run, query, body })
    }

    /// Whether this is a lookup by id or GUID that needs no parsing.
    pub(crate) fn is_quick(&self) -> bool {
        self.method == "GET"
            && self.param("format").is_none()
            && matches!(&self.path[..], [first, _, _] if first == "schemas")
    }

    /// Whether this request may write. The only POST with three segments is a registration, `subjects/NAME/versions`.
    pub(crate) fn is_change(&self) -> bool {
        matches!((&*self.method, self.path.len()), ("PUT" | "DELETE", _) | ("POST", 3))
    }

    /// Whether this is a read, a lookup or a registration, which may find its schema in an outdated copy.
    pub(crate) fn may_use_copy(&self) -> bool {
        self.method == "GET"
            || (self.method == "POST" && self.path.first().is_some_and(|first| first == "subjects"))
    }

    pub(super) fn params(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub(super) fn param(&self, name: &'static str) -> Option<&str> {
        self.params(name).next().filter(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.param(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn qualify(&self, subject: &str) -> String {
        subject::qualify(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), subject)
    }

    /// Applies `offset` and `limit`.
    pub(super) fn page<I: Iterator>(&self, items: I) -> Result<impl Iterator<Item = I::Item>> {
        let number = |name| match self.param(name).map_or(Ok(0), str::parse::<i64>) {
            Ok(number) => Ok(usize::try_from(number).ok().filter(|number| *number > 0)),
            Err(_) => Err(error!(MalformedBody, "the parameter {name} must be a number")),
        };
        Ok(items.skip(number("offset")?.unwrap_or(0)).take(number("limit")?.unwrap_or(usize::MAX)))
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body).trim_ascii();
        if matches!(body, b"" | b"null") {
            fail!(MissingBody, "the request needs a JSON body");
        }
        if json_size::item_count(body) > BODY_ITEMS_MAX {
            fail!(TooLarge, "the body has more than {BODY_ITEMS_MAX} JSON values");
        }
        if !body.starts_with(b"{") {
            fail!(MalformedBody, "the body must be a JSON object");
        }
        serde_json::from_slice(body)
            .map_err(|cause| error!(MalformedBody, "invalid body: {:.500}", cause.to_string()))
    }
}

impl Selector {
    pub(super) fn parse(text: &str) -> Result<Self> {
        if text.trim().eq_ignore_ascii_case("latest") {
            return Ok(Self::Latest);
        }
        match text.trim().parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ => fail!(
                InvalidVersion,
                "the version '{text:.100}' is invalid; use a number from 1 to 2^31-1, or \"latest\""
            ),
        }
    }
}

/// Accepts `name`, `.name` and `:.name:`.
pub(super) fn context_name(text: &str) -> String {
    let name = text.trim_start_matches(':').split(':').next().unwrap_or_default();
    format!(".{}", name.strip_prefix('.').unwrap_or(name))
}
