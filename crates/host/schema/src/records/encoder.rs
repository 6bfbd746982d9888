//! Encodes JSON with a registered schema. It accepts what the decoders print.

use std::collections::BTreeSet;

use prost_reflect::MessageDescriptor;

use super::client::{LookupError, SchemaResponse, Source, encode_subject};
use super::load::{Loaded, context_of, load};
use super::{UnframedDecoder, protobuf_input};
use crate::budget::{Budget, exceed};
use crate::json_schema::PatternEngine;
use crate::{Error, IsLate, avro, json_schema};

/// Encodes the keys or the values of one schema.
pub struct Encoder {
    /// A zero byte, the schema's id, and any message indexes.
    prefix: Vec<u8>,
    format: Format,
}

/// An encoded key or value.
pub struct Encoded {
    /// The encoded key or value.
    pub bytes: Vec<u8>,
    /// The reasons for the checks that were skipped.
    pub unchecked: Vec<String>,
}

enum Format {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(MessageDescriptor),
}

/// A version of a subject, with its references.
pub struct SchemaVersion {
    id: i32,
    schema: Loaded,
    referenced: BTreeSet<String>,
}

impl SchemaVersion {
    /// Fetches a version, by default the latest.
    pub fn fetch(
        source: &dyn Source,
        subject: &str,
        version: Option<i32>,
        is_late: IsLate<'_>,
    ) -> Result<Self, LookupError> {
        let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        let path = format!("subjects/{}/versions/{version}", encode_subject(subject));
        let response = SchemaResponse::get(source, &path, is_late)?;
        let id =
            response.id.ok_or_else(|| LookupError::Invalid("the response has no id".to_owned()))?;
        // The subject may be an alias of one in another context.
        let context = response.subject.as_deref().map_or_else(
            || context_of(source, subject),
            |name| crate::subject::split(name).0.to_owned(),
        );
        let mut referenced = BTreeSet::new();
        let (schema, _) = load(source, &context, &response, &mut referenced, is_late)?;
        Ok(Self { id, schema, referenced })
    }

    /// The subjects that the version references, directly or not.
    pub fn referenced(&self) -> impl Iterator<Item = &str> {
        self.referenced.iter().map(String::as_str)
    }

    /// Returns a decoder for data without a prefix. Fails unless the Protobuf message is named, or is the only one.
    pub fn unframed_decoder(self, message: Option<&str>) -> Result<UnframedDecoder, String> {
        UnframedDecoder::new(self.schema, message)
    }

    /// Fails if the schema lacks the Protobuf message, which is by default the first.
    pub fn encoder(self, message: Option<&str>) -> Result<Encoder, String> {
        let mut prefix = [&[0][..], &self.id.to_be_bytes()].concat();
        let format = match (self.schema, message) {
            (Loaded::Avro(schema), None) => Format::Avro(schema),
            (Loaded::Json(schema), None) => Format::Json(schema),
            (Loaded::Protobuf(schema), _) => {
                let missing =
                    || format!("the schema has no message {:.300}", message.unwrap_or("at all"));
                Format::Protobuf(schema.select(message, &mut prefix).ok_or_else(missing)?)
            }
            (_, Some(_)) => return Err("only a Protobuf schema has messages".to_owned()),
        };
        Ok(Encoder { prefix, format })
    }
}

impl Encoder {
    /// Encodes `json` within a node's limits. Fails if it does not match the schema, or exceeds the budget.
    pub fn encode(&self, json: &str, is_late: IsLate<'_>) -> Result<Encoded, Error> {
        self.encode_within(json, None, &Budget::for_record(is_late))
    }

    /// The same for the CLI, without limits on memory and patterns.
    pub fn encode_unlimited(
        &self,
        json: &str,
        engine: &dyn PatternEngine,
        is_late: IsLate<'_>,
    ) -> Result<Encoded, Error> {
        self.encode_within(json, Some(engine), &Budget::for_record(is_late).without_memory_limit())
    }

    fn encode_within(
        &self,
        json: &str,
        engine: Option<&dyn PatternEngine>,
        budget: &Budget<'_>,
    ) -> Result<Encoded, Error> {
        let mut bytes = self.prefix.clone();
        let unchecked = match &self.format {
            Format::Avro(schema) => {
                avro::encode(schema, json, &mut bytes, budget).map(|()| Vec::new())
            }
            Format::Json(schema) => json_schema::validate(schema, json, engine, budget)
                .inspect(|_| bytes.extend_from_slice(json.as_bytes())),
            Format::Protobuf(message) => {
                protobuf_input::write(message, json, &mut bytes, budget).map(|()| Vec::new())
            }
        };
        match unchecked {
            Ok(unchecked) => Ok(Encoded { bytes, unchecked }),
            Err(Error::Late) => {
                exceed!("encoding the record takes too long; simplify it or its schema")
            }
            Err(error) => Err(error),
        }
    }
}
