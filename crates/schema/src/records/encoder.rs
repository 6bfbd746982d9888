//! Encodes JSON with a registered schema. It accepts what the decoders print.

use prost_reflect::MessageDescriptor;

use super::client::{LookupError, SchemaResponse, Source, encode_subject};
use super::protobuf;
use super::registry::References;
use crate::budget::Budget;
use crate::{Error, IsLate, Origin, Sources, avro, json_schema, subject};

/// Encodes the keys or the values of one schema.
pub struct Encoder {
    /// A zero byte, the schema's id, and any message indexes.
    prefix: Vec<u8>,
    format: Format,
}

enum Format {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(MessageDescriptor),
}

impl Encoder {
    /// Fetches a version of a subject, by default the latest. `message` selects a Protobuf message.
    pub fn new(
        source: &dyn Source,
        subject: &str,
        version: Option<i32>,
        message: Option<&str>,
    ) -> Result<Self, LookupError> {
        let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        let response = SchemaResponse::get(
            source,
            &format!("subjects/{}/versions/{version}", encode_subject(subject)),
            &|| false,
        )?;
        Self::load(source, subject, response, message).map_err(LookupError::Invalid)
    }

    fn load(
        source: &dyn Source,
        subject: &str,
        response: SchemaResponse,
        message: Option<&str>,
    ) -> Result<Self, String> {
        let (kind, budget) =
            (response.schema_type.as_deref().unwrap_or("AVRO"), &Budget::new(&|| false));
        let mut prefix =
            [&[0][..], &response.id.ok_or("the response has no id")?.to_be_bytes()].concat();
        let mut references = References::new(source, kind, &|| false);
        references.add(subject::split(subject).0, &response.schema, response.references)?;
        let parts: Vec<_> =
            references.parts.iter().map(|(name, text)| (&**name, &**text)).collect();
        let sources =
            Sources { text: &response.schema, references: &parts, origin: Origin::Stored };
        let format = match (kind, message) {
            ("AVRO", None) => {
                Format::Avro(avro::parse(sources, budget).map_err(|error| error.to_string())?)
            }
            ("JSON", None) => Format::Json(
                json_schema::parse(sources, budget).map_err(|error| error.to_string())?,
            ),
            ("PROTOBUF", _) => {
                let found = protobuf::Schema::new(&response.schema, &references.parts)?
                    .select(message, &mut prefix);
                Format::Protobuf(found.ok_or_else(|| {
                    format!("the schema has no message {}", message.unwrap_or("at all"))
                })?)
            }
            (_, Some(_)) => return Err(format!("a schema of type {kind:.100} has no messages")),
            (_, None) => return Err(format!("the schema type {kind:.100} is not supported")),
        };
        Ok(Self { prefix, format })
    }

    /// Fails unless `json` matches the schema.
    pub fn encode(&self, json: &str, is_late: IsLate<'_>) -> Result<Vec<u8>, Error> {
        let (mut out, budget) = (self.prefix.clone(), &Budget::new(is_late));
        match &self.format {
            Format::Avro(schema) => avro::encode(schema, json, &mut out, budget)?,
            Format::Json(schema) => {
                json_schema::validate(schema, json, budget).map(|()| out.extend(json.bytes()))?
            }
            Format::Protobuf(message) => protobuf::write(message, json, &mut out)
                .map_err(|error| Error::Invalid(error.to_string()))?,
        }
        Ok(out)
    }
}
