//! What is decided before a request's body is read or parsed: its limits, its queue, and whether its sender may
//! make it at all.

use axum::http::StatusCode;
use ottla_schema::json_size;
use ottla_security::{Operation, Resource};

use super::{Context, Handled, Request, authenticate, messages};
use crate::audit::{self, Action, Outcome};
use crate::budget::{Queue, SMALL_BYTES};
use crate::console::Console;
use crate::error::ApiError;

/// The size limit of a body with a record to produce or the cursor of a search.
pub(crate) const BODY_BYTES_MAX: usize = 2 << 20;
/// The size limit of other bodies, whose names are copied into messages and audit events.
const CHANGE_BYTES_MAX: usize = 512 << 10;
/// The limit on a body's array elements and object members. Parsing can take 100 times the size of each.
const BODY_ITEMS_MAX: usize = 50_000;
/// The limit on a URL's path segments, and on its parameters.
pub(super) const URL_PARTS_MAX: usize = 100;

enum Kind<'a> {
    Session,
    Scan { topic: &'a str },
    Produce { topic: &'a str },
    Other,
}

impl Request {
    fn kind(&self) -> Kind<'_> {
        let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        match (self.head.method.as_str(), &path[..]) {
            (_, ["session"]) => Kind::Session,
            ("GET", &["topics", topic, "messages"])
            | ("POST", &["topics", topic, "messages", "search"]) => Kind::Scan { topic },
            ("POST", &["topics", topic, "messages"]) => Kind::Produce { topic },
            _ => Kind::Other,
        }
    }

    /// The parameters that the URL may have. A change takes all its input from the body.
    fn known_parameters(&self) -> &'static [&'static str] {
        if matches!(self.kind(), Kind::Scan { .. }) {
            return messages::PARAMETERS;
        }
        if !self.is_read() {
            let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
            return match path[..] {
                ["topics", _] | ["topics", _, "partitions" | "purge"] => &["topic_id"],
                ["topics", _, "config"] => &["topic_id", "review"],
                ["brokers", _, "config"] => &["review"],
                _ => &[],
            };
        }
        match &self.path[..] {
            [list] if list == "topics" => &["from", "limit", "search", "sort", "internal"],
            [list, ..] if list == "clients" => &["from", "limit", "search", "sort", "peers"],
            _ => &["from", "limit", "search", "sort"],
        }
    }

    /// Whether the request changes nothing.
    pub(crate) fn is_read(&self) -> bool {
        self.head.method == "GET" || matches!(self.kind(), Kind::Scan { .. })
    }

    pub(crate) fn body_bytes_max(&self) -> usize {
        if self.head.method == "GET" {
            return SMALL_BYTES;
        }
        match self.kind() {
            // Unauthenticated clients must not hold any of the budget.
            Kind::Session => SMALL_BYTES,
            Kind::Scan { .. } | Kind::Produce { .. } => BODY_BYTES_MAX,
            Kind::Other => CHANGE_BYTES_MAX,
        }
    }

    pub(crate) fn queue(&self) -> Queue {
        let kind = self.kind();
        if matches!(kind, Kind::Session) && self.head.method == "POST" {
            return Queue::Login;
        }
        // Producing is heavy too: encoding parses a schema, and a copy decompresses the original's batch.
        let handles_records = matches!(kind, Kind::Scan { .. } | Kind::Produce { .. });
        let handles_schemas = self.path.first().is_some_and(|first| first == "schemas");
        if handles_records || handles_schemas || self.body.len() > SMALL_BYTES {
            Queue::Heavy
        } else {
            Queue::Light
        }
    }
}

/// Rejects a request before it takes any of the budget. Its handler and the brokers check it again. Returns the
/// principal whose share of the budget the request uses, which is empty for a request about the session itself.
pub(crate) fn admit(console: &Console, request: &Request, body_bytes: usize) -> Handled<String> {
    if request.head.uri.query().is_some_and(|query| query.split('&').count() > URL_PARTS_MAX) {
        let message = format!("the URL has more than {URL_PARTS_MAX} parameters");
        return Err(ApiError::bad_request(message));
    }
    let kind = request.kind();
    if matches!(kind, Kind::Session) {
        return request.check_parameters(&[]).map(|()| String::new());
    }
    let caller = authenticate(console, request)?;
    let ctx = Context { console, caller: &caller, request };
    let authorized = match kind {
        Kind::Scan { topic } => messages::authorize(ctx, topic),
        // A small record is left to the broker, which also reports a denial as a health issue.
        Kind::Produce { topic } if body_bytes > SMALL_BYTES => {
            ctx.check(Operation::Write, Resource::Topic(topic)).inspect_err(|error| {
                let action = Action::Produce { topic };
                let outcome = Outcome::Denied(&error.message);
                audit::action(&console.cluster.broker, &caller.identity, action, outcome);
            })
        }
        _ => Ok(()),
    };
    authorized.map_err(|error| caller.explain(error))?;
    request.check_parameters(request.known_parameters()).inspect_err(|error| {
        if !request.is_read() {
            audit::rejected_change(&console.cluster.broker, request.peer, &request.head, error);
        }
    })?;
    Ok(caller.identity.principal.to_string())
}

/// Rejects a JSON body that would take too much memory to parse.
pub(super) fn check_items(body: &[u8]) -> Handled<()> {
    let mut items = json_size::structure(body).filter(|byte| json_size::starts_item(*byte));
    if items.nth(BODY_ITEMS_MAX).is_none() {
        return Ok(());
    }
    let message = format!("the request body has more than {BODY_ITEMS_MAX} JSON values");
    Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message))
}
