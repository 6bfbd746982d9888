//! Encodes the key or value of a record to produce, with a schema of the registry.

use axum::http::StatusCode;
use ottla_schema::records::SchemaVersion;

use super::{Context, Handled, schemas};
use crate::error::ApiError;

/// The time limit for loading a schema and encoding with it.
const TIMEOUT_MS: i64 = 5000;

/// A key or value as the user entered it.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    /// `key` or `value`.
    pub(super) name: &'static str,
    pub(super) text: Option<&'a str>,
    /// `SUBJECT[@VERSION][#MESSAGE]`; empty for plain text, and `None` for the topic's subject if that exists.
    pub(super) schema: Option<&'a str>,
}

pub(super) struct Encoded {
    pub(super) bytes: Option<Vec<u8>>,
    /// `SUBJECT@VERSION`; `None` for plain text and for null.
    pub(super) schema: Option<String>,
    /// The checks that were skipped, each with its reason.
    pub(super) unchecked: Vec<String>,
}

impl Field<'_> {
    pub(super) fn encode(self, ctx: Context<'_>, topic: &str) -> Handled<Encoded> {
        let plain =
            || Encoded { bytes: self.text.map(Vec::from), schema: None, unchecked: Vec::new() };
        if self.schema == Some("") {
            return Ok(plain());
        }
        let Some(text) = self.text else { return Ok(plain()) };
        let (name, default) = (self.name, format!("{topic}-{}", self.name));
        let selector = self.schema.unwrap_or(&default);
        let failed = |error: ApiError| {
            let cause = error.message;
            let message = format!(
                "failed to encode the {name} with the schema {selector:.300}: {cause}; to write it \
                 unencoded, select plain text (an empty {name}_schema)"
            );
            ApiError::new(error.status, message)
        };
        let (rest, message) = selector.rsplit_once('#').unwrap_or((selector, ""));
        let versioned = rest.rsplit_once('@').filter(|(_, version)| schemas::is_version(version));
        let (subject, version) = versioned.unwrap_or((rest, "latest"));
        let found = match schemas::resolve(ctx, subject, version) {
            Err(error) if error.status == StatusCode::NOT_FOUND && self.schema.is_none() => {
                return Ok(plain());
            }
            found => found.map_err(failed)?,
        };
        let broker = &ctx.console.cluster.broker;
        let deadline = broker.env().monotonic().plus_millis(TIMEOUT_MS);
        let is_late = || broker.env().monotonic() >= deadline;
        let message = Some(message).filter(|message| !message.is_empty());
        let source = schemas::UserSource::new(ctx)?;
        let schema = SchemaVersion::fetch(&source, &found.subject, Some(found.version), &is_late)
            .map_err(|error| failed(source.failure(error)))?;
        schema
            .referenced()
            .try_for_each(|name| schemas::check_referenced(ctx, name))
            .map_err(failed)?;
        let encoder =
            schema.encoder(message).map_err(|error| failed(ApiError::bad_request(error)))?;
        let encoded = encoder.encode(text, &is_late).map_err(|error| {
            let is_word = text.starts_with(char::is_alphabetic);
            let hint = if is_word { " (a JSON string needs double quotes)" } else { "" };
            failed(ApiError::bad_request(format!("{error}{hint}")))
        })?;
        Ok(Encoded {
            bytes: Some(encoded.bytes),
            schema: Some(format!("{}@{}", found.subject, found.version)),
            unchecked: encoded.unchecked.iter().map(|reason| format!("{name}: {reason}")).collect(),
        })
    }
}
