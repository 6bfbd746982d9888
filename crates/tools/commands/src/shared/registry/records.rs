//! Encodes the records of `topic produce`, and decodes those of `topic consume`, with a schema registry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fancy_regex::Regex;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::Record;
use ottla_schema::records::{
    Client, Encoder, LookupError, PatternEngine, Reader, Registry, SchemaVersion, UnframedDecoder,
    encode_subject,
};

use super::connection::{RegistryArgs, call, registry_option};
use super::file::split_version;
use super::plain::{SubjectCheck, has_plain_value, has_value_subject};
use super::unframed::UnframedArgs;
use crate::client::advice::OTTLA;
use crate::client::filter::Part;
use crate::client::{Target, TopicPartition};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::properties::Properties;
use crate::time::now_millis;

const PARTS: [&str; 2] = ["key", "value"];
const ID_HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];
/// The time limit for encoding or decoding one key or value.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Each reference of a schema takes a request.
const LOOKUP_TIME_MAX_MS: i64 = 60_000;
const COMPILED_PATTERNS_MAX: usize = 8;
const WARNINGS_MAX: u64 = 10;

#[derive(Debug, clap::Args)]
pub(crate) struct EncodeArgs {
    /// Encode each value, given as JSON, with this registered schema; MESSAGE selects a Protobuf message
    #[arg(long, value_name = "SUBJECT[@VERSION][#MESSAGE]")]
    value_schema: Option<String>,
    /// The same for each key
    #[arg(long, value_name = "SUBJECT[@VERSION][#MESSAGE]")]
    key_schema: Option<String>,
    /// Write the values as they are, even if the subject TOPIC-value exists
    #[arg(long, conflicts_with = "value_schema")]
    plain: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DecodeArgs {
    /// Decode the keys and values that carry a schema ID, and print them as JSON
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    unframed: UnframedArgs,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The schemas that the options of [`DecodeArgs`] select.
pub(crate) struct Schemas {
    /// Set with `--decode`.
    registry: Option<Registry>,
    unframed: [Option<UnframedDecoder>; 2],
}

/// The encoders of the keys and the values.
#[derive(Default)]
pub(crate) struct Encoders([Option<Encoder>; 2]);

/// Matches the patterns of one record with only the library's limits, which are too loose for a node.
#[derive(Default)]
struct CompiledPatterns(RefCell<BTreeMap<String, Regex>>);

pub(crate) struct Decoder<'a> {
    parts: [PartDecoder<'a>; 2],
    failures: u64,
    /// The registry, unless the user has named a schema for plain values.
    subjects: Option<&'a Registry>,
    /// Whether each topic with a plain value has a subject for its values.
    has_subject: BTreeMap<String, bool>,
    plain_values: u64,
}

struct PartDecoder<'a> {
    framed: Option<Reader<'a>>,
    unframed: Option<&'a UnframedDecoder>,
    has_reported_fallback: bool,
}

impl EncodeArgs {
    pub(crate) const fn is_enabled(&self) -> bool {
        self.key_schema.is_some() || self.value_schema.is_some()
    }

    pub(crate) const fn encodes_values(&self) -> bool {
        self.value_schema.is_some()
    }

    pub(crate) async fn subject_check(
        &self,
        settings: &Properties,
        target: &Target,
    ) -> SubjectCheck {
        if self.encodes_values() || self.plain {
            SubjectCheck(None)
        } else {
            SubjectCheck(self.registry.connect_if_known(settings, target).await)
        }
    }

    pub(crate) async fn load(&self, settings: &Properties, target: &Target) -> Outcome<Encoders> {
        if !self.is_enabled() {
            return Ok(Encoders::default());
        }
        let client = self.registry.connect(settings, target).await?;
        let load = |text: &str| load_subject(&client, text, SchemaVersion::encoder);
        Ok(Encoders([
            self.key_schema.as_deref().map(load).transpose()?,
            self.value_schema.as_deref().map(load).transpose()?,
        ]))
    }
}

/// Fetches `SUBJECT[@VERSION][#MESSAGE]`, and passes the schema and the message to `build`.
pub(crate) fn load_subject<T>(
    client: &Client,
    text: &str,
    build: impl FnOnce(SchemaVersion, Option<&str>) -> Result<T, String>,
) -> Outcome<T> {
    let (rest, message) = text.rsplit_once('#').unwrap_or((text, ""));
    let (subject, version) = split_version(rest);
    let message = Some(message).filter(|name| !name.is_empty());
    SchemaVersion::fetch(client, subject, version, &|| false)
        .and_then(|schema| build(schema, message).map_err(LookupError::Invalid))
        .map_err(|error| {
            let message = |why: String| format!("failed to load the schema {text}: {why}");
            match error {
                LookupError::Unknown(why) => {
                    Failure::NotFound(message(why_unknown(client, subject, version).unwrap_or(why)))
                }
                other => Failure::Failed(message(other.into_message())),
            }
        })
}

/// The registry's own reason for not serving a version.
fn why_unknown(client: &Client, subject: &str, version: Option<i32>) -> Option<String> {
    let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    let path = format!("subjects/{}/versions/{version}", encode_subject(subject));
    match call(client, "GET", &path, &serde_json::Value::Null) {
        Err(Failure::NotFound(why)) => {
            let registry = registry_option();
            Some(format!("{}; run `{OTTLA} schema list{registry}`", why.trim_end_matches('.')))
        }
        Err(Failure::Access(why)) => Some(why),
        _ => None,
    }
}

impl Encoders {
    /// Null keys and values stay null.
    pub(crate) fn encode<'a>(&self, mut record: Record<'a>) -> Result<Record<'a>, String> {
        for ((encoder, data), (part, header)) in self
            .0
            .iter()
            .zip([&mut record.key, &mut record.value])
            .zip(PARTS.iter().zip(ID_HEADERS))
        {
            let (Some(encoder), Some(data)) = (encoder, data) else { continue };
            let json = str::from_utf8(data).map_err(|_| format!("the {part} is not in UTF-8"))?;
            let begun = Instant::now();
            let is_late = || begun.elapsed() > RECORD_TIMEOUT;
            let encoded = encoder.encode_unlimited(json, &CompiledPatterns::default(), &is_late);
            let encoded =
                encoded.map_err(|error| format!("failed to encode the {part}: {error}"))?;
            *data = encoded.bytes.into();
            // Deserializers would prefer a copied header to the new prefix.
            record.headers.retain(|other| *other.key != *header);
        }
        Ok(record)
    }
}

impl PatternEngine for CompiledPatterns {
    fn is_match(&self, pattern: &str, text: &str) -> Result<bool, String> {
        let mut compiled = self.0.borrow_mut();
        let is_match = |regex: &Regex| regex.is_match(text).map_err(|error| error.to_string());
        if let Some(regex) = compiled.get(pattern) {
            return is_match(regex);
        }
        if compiled.len() >= COMPILED_PATTERNS_MAX {
            compiled.pop_last();
        }
        let regex = Regex::new(pattern).map_err(|error| error.to_string())?;
        is_match(compiled.entry(pattern.to_owned()).or_insert(regex))
    }
}

impl DecodeArgs {
    pub(crate) const fn needs_registry(&self) -> bool {
        self.decode || self.unframed.needs_registry()
    }

    /// The options as a text that differs if they may decode a record differently.
    pub(crate) fn summary(&self) -> String {
        let [key, value] = self.unframed.names().map(Option::unwrap_or_default);
        format!("{}\n{key}\n{value}", self.decode)
    }

    pub(crate) async fn load(&self, settings: &Properties, target: &Target) -> Outcome<Schemas> {
        let client = if self.needs_registry() {
            Some(self.registry.connect(settings, target).await?)
        } else {
            None
        };
        let unframed = self.unframed.load(client.as_ref())?;
        let registry = match client {
            Some(client) if self.decode => {
                Some(Registry::new(Box::new(client)).with_lookup_time_max_ms(LOOKUP_TIME_MAX_MS))
            }
            _ => None,
        };
        Ok(Schemas { registry, unframed })
    }
}

impl Schemas {
    /// Returns `None` if the options decode nothing.
    pub(crate) fn decoder(&self) -> Option<Decoder<'_>> {
        let [key, value] = self.unframed.each_ref().map(Option::as_ref);
        if self.registry.is_none() && key.is_none() && value.is_none() {
            return None;
        }
        let reader = |is_guessing| {
            let reader = Reader::new(
                self.registry.as_ref()?,
                &|| Monotonic(0).plus_millis(now_millis()),
                is_guessing,
            );
            Some(reader.naming_branches())
        };
        // Keys are often numbers, which may look like the prefix with an id, so only their reader guesses.
        let parts = [
            PartDecoder { framed: reader(true), unframed: key, has_reported_fallback: false },
            PartDecoder { framed: reader(false), unframed: value, has_reported_fallback: false },
        ];
        Some(Decoder {
            parts,
            failures: 0,
            subjects: if value.is_none() { self.registry.as_ref() } else { None },
            has_subject: BTreeMap::new(),
            plain_values: 0,
        })
    }
}

impl PartDecoder<'_> {
    /// Returns the data as JSON, or the reason why decoding failed; `None` if it has no schema. A schema that the
    /// data names (`framed`) takes precedence over the one that the options give (`unframed`).
    fn decode(&mut self, data: &[u8], header: Option<&[u8]>) -> Option<Result<String, String>> {
        let framed = self.framed.as_mut().and_then(|reader| reader.describe(data, header));
        let framed = framed.map(|described| described.value.map(|(_, json)| json));
        if matches!(framed, Some(Ok(_))) {
            return framed;
        }
        let Some(decoder) = self.unframed else { return framed };
        let begun = Instant::now();
        let decoded = decoder.decode(data, &|| begun.elapsed() > RECORD_TIMEOUT);
        Some(match (framed, decoded) {
            (Some(Err(first)), Err(second)) => {
                Err(format!("{first}; and with the given schema: {second}"))
            }
            (Some(Err(first)), Ok(json)) => {
                if !std::mem::replace(&mut self.has_reported_fallback, true) {
                    print_error(format_args!(
                        "ottla: warning: a record seems to carry a schema ID, but {first}; it and any further such \
                         records are decoded with the given schema"
                    ));
                }
                Ok(json)
            }
            (_, Err(reason)) if self.framed.is_none() && has_prefix(data) => {
                Err(format!("{reason}; it seems to carry a schema ID, so pass --decode"))
            }
            (_, decoded) => decoded,
        })
    }
}

impl Decoder<'_> {
    /// Whether the options apply to this part of a record.
    pub(crate) fn decodes(&self, part: Part) -> bool {
        let [key, value] = &self.parts;
        let decoder = if part == Part::Key { key } else { value };
        decoder.framed.is_some() || decoder.unframed.is_some()
    }

    /// Decodes a record, and returns the reason for each part that stays as it is.
    pub(crate) fn try_decode<'r>(
        &mut self,
        topic: &str,
        mut record: Record<'r>,
    ) -> (Record<'r>, Vec<(Part, String)>) {
        let mut failures = Vec::new();
        let parts = [(Part::Key, &mut record.key), (Part::Value, &mut record.value)];
        for ((decoder, (part, data)), (label, name)) in
            self.parts.iter_mut().zip(parts).zip(PARTS.iter().zip(ID_HEADERS))
        {
            if let Some(reader) = &mut decoder.framed {
                reader.set_topic(topic, label);
            }
            let header = record.headers.iter().rfind(|header| *header.key == *name);
            let header = header.and_then(|header| header.value.as_deref());
            match data.as_deref().and_then(|data| decoder.decode(data, header)) {
                Some(Ok(json)) => *data = Some(json.into_bytes().into()),
                Some(Err(reason)) => failures.push((
                    part,
                    format!("failed to decode the {label} at offset {}: {reason}", record.offset),
                )),
                None => {}
            }
        }
        (record, failures)
    }

    /// Data that fails to decode stays as it is.
    pub(crate) fn decode<'r>(
        &mut self,
        partition: &TopicPartition,
        record: Record<'r>,
    ) -> Record<'r> {
        // A value that begins with 0 or 1 may have the prefix of a schema ID or a GUID, so it is not reported.
        let is_plain = has_plain_value(&record)
            && record.value.as_deref().is_some_and(|value| !matches!(value, [0 | 1, ..]));
        if is_plain {
            self.report_plain_value(partition, record.offset);
        }
        let (record, failures) = self.try_decode(&partition.topic, record);
        for (_, failure) in failures {
            self.failures += 1;
            if self.failures <= WARNINGS_MAX {
                print_error(format_args!("ottla: {partition}: {failure}"));
            }
        }
        record
    }

    /// Plain JSON is printed exactly like a decoded value, so the user cannot tell them apart.
    fn report_plain_value(&mut self, partition: &TopicPartition, offset: Offset) {
        let Some(registry) = self.subjects else { return };
        if self.plain_values >= WARNINGS_MAX {
            return;
        }
        let topic = &partition.topic;
        let has_subject = *self
            .has_subject
            .entry(topic.clone())
            .or_insert_with(|| has_value_subject(registry.source(), topic));
        if has_subject {
            self.plain_values += 1;
            let rest = if self.plain_values == WARNINGS_MAX {
                "; further ones are not reported"
            } else {
                ""
            };
            print_error(format_args!(
                "ottla: warning: {partition}: the value at offset {offset} carries no schema ID, although the \
                 subject {topic}-value exists{rest}"
            ));
        }
    }

    pub(crate) fn finish(self) -> Outcome {
        match self.failures {
            0 => Ok(()),
            count => Err(failed(format!(
                "failed to decode {count} key(s) or value(s), which were left as they are"
            ))),
        }
    }
}

/// The parts of a record that seem to name a schema, in a header or with a zero byte and a small id.
pub(crate) fn encoded_parts(record: &Record<'_>) -> impl Iterator<Item = Part> {
    let parts = [(Part::Key, record.key.as_deref()), (Part::Value, record.value.as_deref())];
    parts.into_iter().zip(ID_HEADERS).filter_map(|((part, data), name)| {
        let data = data?;
        let may_be_long = part == Part::Key && data.len() == 8;
        let has_id_in_prefix = has_prefix(data) && !may_be_long;
        let names_schema =
            has_id_in_prefix || record.headers.iter().any(|header| *header.key == *name);
        names_schema.then_some(part)
    })
}

/// Whether the data begins with a zero byte and a schema id from 1 to 2^24 - 1, and has a payload.
fn has_prefix(data: &[u8]) -> bool {
    matches!(data, [0, 0, high, middle, low, _, ..] if (high | middle | low) != 0)
}
