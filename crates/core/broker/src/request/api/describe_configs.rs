//! DescribeConfigs (KIP-133, 226, 569): lists configuration values and their sources.
//!
//! A resource of five bytes in the request takes kilobytes in the response. The handler therefore encodes one
//! resource at a time, and resources with the same settings share their encoded entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use bytestring::ByteString;
use ottla_config::{Entry, Settings, Source, keys};
use ottla_metadata::ConfigResource;
use ottla_metadata::names::validate_topic_name;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{EncodeError, Encoder, Message};
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use ottla_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse, ResponseHeader};
use ottla_tiered::StoreFingerprint;

use super::config_resource::{self, ResourceError};
use super::{ErasedReply, Operation, Row, Rule};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;
use crate::share::FALLBACK_KEY;

/// Once a response has this many bytes, further resources get INVALID_REQUEST.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Once a response holds this much memory, further resources get INVALID_REQUEST. Shared entries count once.
const MEMORY_BYTES_MAX: usize = 48 << 20;
/// The admission cost of describing one resource, in items (array elements of a typical request).
const RESOURCE_COST: usize = 200;
/// The first version with compact lengths and tagged fields.
const FLEXIBLE_FROM: i16 = 4;
/// The `ConfigType` of a string value.
const STRING_TYPE: i8 = 2;
/// The same for a boolean.
const BOOLEAN_TYPE: i8 = 1;

/// Returns the row of the DescribeConfigs API.
pub(super) const fn row() -> Row {
    let rule = Rule::EachResource(Operation::DescribeConfigs);
    Row::new::<DescribeConfigsRequest>(1..=4, rule, |ctx, body| super::run(ctx, body, cost, handle))
}

fn cost(_: &Context<'_>, request: &DescribeConfigsRequest) -> usize {
    request.resources.len().saturating_mul(RESOURCE_COST)
}

fn handle(ctx: &Context<'_>, request: DescribeConfigsRequest) -> ErasedReply {
    let builder = Builder {
        ctx,
        request: &request,
        shared: BTreeMap::new(),
        parts: Vec::new(),
        bytes: 0,
        memory: 0,
    };
    builder.build().map_or_else(|error| ErasedReply::Close(error.to_string()), ErasedReply::Ready)
}

/// Everything that a resource's entries depend on. Resources with equal keys share their encoded entries.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EntriesKey<'a> {
    kind: i8,
    /// Whether the resource is the cluster-wide broker default.
    is_default: bool,
    overrides: Option<&'a Settings>,
    /// The requested configuration keys; empty means all, as in Kafka.
    keys: BTreeSet<&'a str>,
}

struct Builder<'a> {
    ctx: &'a Context<'a>,
    request: &'a DescribeConfigsRequest,
    shared: BTreeMap<EntriesKey<'a>, Bytes>,
    parts: Vec<Part>,
    bytes: usize,
    memory: usize,
}

impl<'a> Builder<'a> {
    fn build(mut self) -> Result<Response, EncodeError> {
        let (ctx, request) = (self.ctx, self.request);
        let no_entries = self.encode_entries(&[])?;
        for resource in &request.resources {
            match self.check_size_limits().and_then(|()| entries_key(ctx, resource)) {
                Ok(entries_key) => {
                    self.push_head(resource, ErrorCode::None, Some(""))?;
                    let entries = self.entries(entries_key)?;
                    self.push(entries);
                }
                Err((error, message)) => {
                    self.push_head(resource, error, message.as_deref())?;
                    self.push(no_entries.clone());
                }
            }
        }
        if self.is_flexible() {
            self.push(Bytes::from_static(&[0])); // No tagged fields.
        }
        let head = self.encode_head()?;
        let size = u32::try_from(head.len() + self.bytes).unwrap_or(u32::MAX);
        self.parts.insert(0, Part::Bytes([&size.to_be_bytes()[..], &head].concat().into()));
        Ok(Response { parts: self.parts })
    }

    fn is_flexible(&self) -> bool {
        self.ctx.version() >= FLEXIBLE_FROM
    }

    fn check_size_limits(&self) -> Result<(), ResourceError> {
        if self.bytes < RESPONSE_BYTES_MAX && self.memory < MEMORY_BYTES_MAX {
            return Ok(());
        }
        Err((ErrorCode::InvalidRequest, Some("too many resources; split the request".to_owned())))
    }

    fn push(&mut self, bytes: Bytes) {
        self.bytes += bytes.len();
        self.parts.push(Part::Bytes(bytes));
    }

    /// Encodes the response header and the fields before the first result.
    fn encode_head(&self) -> Result<Bytes, EncodeError> {
        let request = self.ctx.request;
        let mut throttled = DescribeConfigsResponse::default();
        self.ctx.count_response(&mut throttled);
        let header =
            ResponseHeader { correlation_id: request.correlation_id, ..Default::default() };
        let count = i32::try_from(self.request.resources.len()).unwrap_or(i32::MAX);
        let encoded = Encoder::run(&|e| {
            header.encode(e, request.row.api.response_header_version(request.version))?;
            e.i32(throttled.throttle_time_ms);
            if self.is_flexible() {
                e.uvarint(count.unsigned_abs() + 1)
            } else {
                e.i32(count)
            }
            Ok(())
        });
        Ok(encoded?.bytes)
    }

    /// Appends the fields of a result that precede its entries.
    fn push_head(
        &mut self,
        resource: &DescribeConfigsResource,
        error: ErrorCode,
        message: Option<&str>,
    ) -> Result<(), EncodeError> {
        let flexible = self.is_flexible();
        let encoded = Encoder::run(&|e| {
            e.i16(error.code());
            match message {
                Some(message) => e.string(flexible, message, "ErrorMessage")?,
                None => e.null_string(flexible),
            }
            e.i8(resource.resource_type);
            e.string(flexible, &resource.resource_name, "ResourceName")
        })?;
        self.memory += encoded.bytes.len();
        self.push(encoded.bytes);
        Ok(())
    }

    fn entries(&mut self, entries_key: EntriesKey<'a>) -> Result<Bytes, EncodeError> {
        if let Some(shared) = self.shared.get(&entries_key) {
            return Ok(shared.clone());
        }
        let (synonyms, docs) = (self.request.include_synonyms, self.request.include_documentation);
        let mut entries = describe(self.ctx, &entries_key);
        entries
            .retain(|entry| entries_key.keys.is_empty() || entries_key.keys.contains(&*entry.name));
        let entries: Vec<_> =
            entries.into_iter().map(|entry| value(entry, synonyms, docs)).collect();
        let encoded = self.encode_entries(&entries)?;
        // Count at least 1 KiB: computing the entries takes time even if none matches the requested keys.
        self.memory += encoded.len().max(1024);
        self.shared.insert(entries_key, encoded.clone());
        Ok(encoded)
    }

    /// Encodes a result's entries and its trailing tagged fields.
    fn encode_entries(
        &self,
        entries: &[DescribeConfigsResourceResult],
    ) -> Result<Bytes, EncodeError> {
        let encoded = Encoder::run(&|e| {
            e.vec(self.ctx.version(), self.is_flexible(), entries, "Configs")?;
            if self.is_flexible() {
                e.uvarint(0);
            }
            Ok(())
        });
        Ok(encoded?.bytes)
    }
}

/// Authorizes and validates a resource, and returns the key under which its encoded entries are shared.
fn entries_key<'a>(
    ctx: &'a Context<'_>,
    resource: &'a DescribeConfigsResource,
) -> Result<EntriesKey<'a>, ResourceError> {
    let (kind, name) = (resource.resource_type, &*resource.resource_name);
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, Some(message)));
    config_resource::check(ctx, Operation::DescribeConfigs, kind, name)?;
    match kind {
        ConfigResource::TOPIC => {
            if let Err(error) = validate_topic_name(name) {
                return Err((ErrorCode::InvalidTopicException, Some(error.to_string())));
            }
            if ctx.image.topic(name).is_none() {
                return Err((ErrorCode::UnknownTopicOrPartition, None));
            }
        }
        ConfigResource::BROKER if name.is_empty() => {}
        ConfigResource::BROKER | config_resource::BROKER_LOGGER => {
            config_resource::is_this_broker(ctx, name)?;
        }
        ConfigResource::GROUP if name.is_empty() => {
            return invalid("a group id cannot be empty".to_owned());
        }
        ConfigResource::CLIENT_METRICS if name.is_empty() => {
            return invalid("a client metrics subscription name cannot be empty".to_owned());
        }
        ConfigResource::GROUP | ConfigResource::CLIENT_METRICS => {}
        other => {
            return invalid(format!(
                "unsupported resource type {other}; expected 2 (topic), 4 (broker), 8 (broker \
                 logger), 16 (client metrics) or 32 (group)"
            ));
        }
    }
    Ok(EntriesKey {
        kind,
        is_default: name.is_empty(),
        overrides: ctx.image.config(&ConfigResource::new(kind, name)),
        keys: resource.configuration_keys.iter().flatten().map(|key| &**key).collect(),
    })
}

fn describe(ctx: &Context<'_>, entries_key: &EntriesKey<'_>) -> Vec<Entry> {
    let (config, none) = (ctx.cache.config(), Settings::new());
    let overrides = entries_key.overrides.unwrap_or(&none);
    match entries_key.kind {
        ConfigResource::TOPIC => ottla_config::describe_topic(overrides, &config),
        ConfigResource::BROKER if entries_key.is_default => {
            ottla_config::describe_broker_defaults(&config)
        }
        ConfigResource::BROKER => {
            let mut entries = ottla_config::describe_broker(&config);
            if entries_key.keys.contains(StoreFingerprint::KEY) {
                entries.push(store_fingerprint(ctx));
            }
            entries
        }
        ConfigResource::GROUP => {
            let mut entries = ottla_config::describe_group(overrides, &config);
            let is_listed = entries.iter().any(|entry| entry.name == FALLBACK_KEY);
            if entries_key.keys.contains(FALLBACK_KEY) && !is_listed {
                entries.push(default_fallback());
            }
            entries
        }
        ConfigResource::CLIENT_METRICS => ottla_config::describe_client_metrics(overrides),
        _ => loggers(ctx),
    }
}

/// Tells a client that asks for it by name that the dead-letter fallback exists, although nobody has set it.
fn default_fallback() -> Entry {
    Entry {
        name: FALLBACK_KEY.to_owned(),
        value: Some("true".to_owned()),
        source: Source::Default,
        read_only: false,
        sensitive: false,
        ty: BOOLEAN_TYPE,
        doc: "Whether exhausted records get pointers in the internal dead-letter topic.",
        synonyms: Vec::new(),
    }
}

/// Tells `ottla remote` which object store this process uses, without revealing the settings that select it.
fn store_fingerprint(ctx: &Context<'_>) -> Entry {
    Entry {
        name: StoreFingerprint::KEY.to_owned(),
        value: ctx.remote.and_then(|it| it.store_fingerprint()).map(|it| it.to_string()),
        source: Source::StaticBroker,
        read_only: true,
        sensitive: false,
        ty: STRING_TYPE,
        doc: "Hashes of the address and the key prefix of the broker's object store.",
        synonyms: Vec::new(),
    }
}

/// Returns this process's log levels as configuration entries.
fn loggers(ctx: &Context<'_>) -> Vec<Entry> {
    let config = ctx.cache.config();
    let levels = ctx.loggers.describe(config.get(keys::OTTLA_LOG_LEVEL));
    let entry = |(name, level): (&str, &str)| Entry {
        name: name.to_owned(),
        value: Some(level.to_owned()),
        source: Source::DynamicBrokerLogger,
        read_only: false,
        sensitive: false,
        ty: STRING_TYPE,
        doc: "The minimum level of messages to log.",
        synonyms: Vec::new(),
    };
    levels.into_iter().map(entry).collect()
}

fn value(entry: Entry, synonyms: bool, docs: bool) -> DescribeConfigsResourceResult {
    let synonym = |synonym: ottla_config::Synonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(ByteString::from),
        source: synonym.source as i8,
        ..DescribeConfigsSynonym::default()
    };
    DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(ByteString::from),
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive: entry.sensitive,
        synonyms: if synonyms {
            entry.synonyms.into_iter().map(synonym).collect()
        } else {
            Vec::new()
        },
        config_type: entry.ty,
        documentation: docs.then(|| ByteString::from_static(entry.doc)),
        ..DescribeConfigsResourceResult::default()
    }
}
