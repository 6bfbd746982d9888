//! Encodes the records of `topic produce`, and decodes those of `topic consume`, with a schema registry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fancy_regex::Regex;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::records::Record;
use ottla_schema::records::{Encoder, LookupError, PatternEngine, Reader, Registry, SchemaVersion};

use super::connection::RegistryArgs;
use super::file::split_version;
use crate::client::filter::Part;
use crate::client::{Target, TopicPartition};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::properties::Properties;
use crate::time::now_millis;

const PARTS: [&str; 2] = ["key", "value"];
const ID_HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];
const ENCODING_TIMEOUT: Duration = Duration::from_secs(10);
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
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DecodeArgs {
    /// Print the keys and values that name a schema as JSON
    #[arg(long)]
    pub(crate) decode: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The encoders of the keys and the values.
#[derive(Default)]
pub(crate) struct Encoders([Option<Encoder>; 2]);

/// Matches the patterns of one record with only the library's limits, which are too loose for a node.
#[derive(Default)]
struct CompiledPatterns(RefCell<BTreeMap<String, Regex>>);

pub(crate) struct Decoder<'a> {
    readers: [Reader<'a>; 2],
    failures: u64,
}

impl EncodeArgs {
    pub(crate) const fn is_enabled(&self) -> bool {
        self.key_schema.is_some() || self.value_schema.is_some()
    }

    pub(crate) const fn encodes_values(&self) -> bool {
        self.value_schema.is_some()
    }

    pub(crate) async fn load(&self, settings: &Properties, target: &Target) -> Outcome<Encoders> {
        if !self.is_enabled() {
            return Ok(Encoders::default());
        }
        let client = self.registry.connect(settings, target).await?;
        let load = |text: &str| {
            let (rest, message) = text.rsplit_once('#').unwrap_or((text, ""));
            let (subject, version) = split_version(rest);
            let message = Some(message).filter(|name| !name.is_empty());
            SchemaVersion::fetch(&client, subject, version, &|| false)
                .and_then(|schema| schema.encoder(message).map_err(LookupError::Invalid))
                .map_err(|error| {
                    let failure = if matches!(error, LookupError::Unknown(_)) {
                        Failure::NotFound
                    } else {
                        Failure::Failed
                    };
                    failure(format!("failed to load the schema {text}: {}", error.into_message()))
                })
        };
        Ok(Encoders([
            self.key_schema.as_deref().map(load).transpose()?,
            self.value_schema.as_deref().map(load).transpose()?,
        ]))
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
            let (json, begun) = (
                str::from_utf8(data).map_err(|_| format!("the {part} is not in UTF-8"))?,
                Instant::now(),
            );
            let is_late = || begun.elapsed() > ENCODING_TIMEOUT;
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
    pub(crate) async fn connect(
        &self,
        settings: &Properties,
        target: &Target,
    ) -> Outcome<Option<Registry>> {
        Ok(if self.decode {
            let client = self.registry.connect(settings, target).await?;
            Some(Registry::new(Box::new(client)).with_lookup_time_max_ms(LOOKUP_TIME_MAX_MS))
        } else {
            None
        })
    }
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(registry: &'a Registry) -> Self {
        // Keys are often numbers, which may look like the prefix with an id.
        let reader = |is_guessing| {
            Reader::new(registry, &|| Monotonic(0).plus_millis(now_millis()), is_guessing)
                .naming_branches()
        };
        Self { readers: [reader(true), reader(false)], failures: 0 }
    }

    /// Data that fails to decode stays as it is.
    pub(crate) fn decode<'r>(
        &mut self,
        partition: &TopicPartition,
        mut record: Record<'r>,
    ) -> Record<'r> {
        for ((reader, data), (part, name)) in self
            .readers
            .iter_mut()
            .zip([&mut record.key, &mut record.value])
            .zip(PARTS.iter().zip(ID_HEADERS))
        {
            reader.set_topic(&partition.topic, part);
            let header = record
                .headers
                .iter()
                .rfind(|header| *header.key == *name)
                .and_then(|header| header.value.as_deref());
            match data
                .as_deref()
                .and_then(|data| reader.describe(data, header))
                .map(|described| described.value)
            {
                Some(Ok((_, json))) => *data = Some(json.into_bytes().into()),
                Some(Err(reason)) => {
                    self.failures += 1;
                    if self.failures <= WARNINGS_MAX {
                        print_error(format_args!(
                            "ottla: {partition}: failed to decode the {part} at offset {}: {reason}",
                            record.offset
                        ));
                    }
                }
                None => {}
            }
        }
        record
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
        let has_prefix =
            matches!(data, [0, 0, high, middle, low, _, ..] if (high | middle | low) != 0);
        let may_be_long = part == Part::Key && data.len() == 8;
        ((has_prefix && !may_be_long) || record.headers.iter().any(|header| *header.key == *name))
            .then_some(part)
    })
}
