//! Emits the enums over many messages: API keys and the records of the internal logs.
//!
//! A released enum cannot gain a variant. Each therefore has a successor, which also has the later messages.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::schema::{Kind, Message};

const ALLOW_LONG: &str = r#"#[allow(clippy::too_many_lines, reason = "one arm per API")]"#;

/// The names of a released enum and of its successor.
#[derive(Debug, Clone, Copy)]
pub struct Names<'a> {
    pub released: &'a str,
    pub successor: &'a str,
}

/// The name of a request's API, which is that of the first request with its key.
pub(crate) fn api_name<'a>(request: &'a Message, all: &'a [Message]) -> &'a str {
    let first = of_kind(all, Kind::Request).find(|other| other.key == request.key);
    first.unwrap_or(request).name.trim_end_matches("Request")
}

/// `enum ApiKeys` and the table behind its methods.
pub fn api_keys(messages: &[Message]) -> String {
    // A successor replaces the earlier request with its key.
    let requests: BTreeMap<_, _> = of_kind(messages, Kind::Request)
        .map(|message| (message.key.unwrap_or(-1), message))
        .collect();
    let (mut variants, mut rows, mut by_key) = (String::new(), String::new(), String::new());
    for (key, message) in &requests {
        let name = api_name(message, messages);
        let (min, max) = message.valid.map_or((0, -1), |valid| (valid.min, valid.max));
        let _ = writeln!(variants, "/// Key {key}.\n{name},");
        let _ = writeln!(by_key, "{key} => Some(Self::{name}),");
        let _ = writeln!(
            rows,
            "ApiRow {{ api: ApiKeys::{name}, key: {key}, name: {name:?}, min: {min}, max: {max}, \
             flexible_from: {:?}, broker: {}, controller: {}, latest_unstable: {} }},",
            message.flexible,
            message.listeners.iter().any(|listener| listener == "broker"),
            message.listeners.iter().any(|listener| listener == "controller"),
            message.latest_unstable,
        );
    }
    format!(
        "/// An API of the protocol. [`ApiKeys::key`] returns its number on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ApiKeys {{
{variants}}}

impl ApiKeys {{
/// The API with this number.
#[must_use]
#[inline]
{ALLOW_LONG}
pub const fn from_key(key: i16) -> Option<Self> {{
match key {{
{by_key}_ => None,
}} }} }}

/// In the order of the variants.
static ROWS: [ApiRow; {}] = [
{rows}];
",
        requests.len()
    )
}

/// The released `enum ApiKey`, and its conversions.
pub fn released_api_keys(messages: &[Message]) -> String {
    let (mut variants, mut up, mut down) = (String::new(), String::new(), String::new());
    for message in of_kind(messages, Kind::Request).filter(|message| message.is_released()) {
        let (name, key) = (api_name(message, messages), message.key.unwrap_or(-1));
        let _ = writeln!(variants, "/// Key {key}.\n{name} = {key},");
        let _ = writeln!(up, "Self::{name} => ApiKeys::{name},");
        let _ = writeln!(down, "{key} => Some(Self::{name}),");
    }
    format!(
        "/// An API of Kafka 4.4. [`ApiKeys`] also has the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i16)]
pub enum ApiKey {{
{variants}}}

impl ApiKey {{
/// The same API among all APIs.
#[must_use]
{ALLOW_LONG}
pub const fn api(self) -> ApiKeys {{
match self {{
{up}}} }}

/// The API with this number.
#[must_use]
{ALLOW_LONG}
pub const fn from_key(key: i16) -> Option<Self> {{
match key {{
{down}_ => None,
}} }} }}
"
    )
}

/// The enums over the metadata records, and the conversions between them.
pub fn metadata_records(messages: &[Message], names: Names<'_>) -> String {
    let Names { released, successor } = names;
    let (mut up, mut down) = (String::new(), String::new());
    for message in of_kind(messages, Kind::Metadata) {
        let variant = message.name.trim_end_matches("Record");
        if message.is_released() {
            let _ = writeln!(up, "{released}::{variant}(record) => Self::{variant}(record),");
            let _ = writeln!(down, "Self::{variant}(record) => Some(record.into()),");
        } else {
            let _ = writeln!(down, "Self::{variant}(_) => None,");
        }
    }
    let enums = record_enums(names, "A record of `__cluster_metadata`", messages, Kind::Metadata);
    format!(
        "{enums}
#[doc(hidden)]
impl From<{released}> for {successor} {{
fn from(record: {released}) -> Self {{
match record {{
{up}}} }} }}

impl {successor} {{
/// Returns `None` for a record type that the released enum lacks.
#[must_use]
pub fn into_released(self) -> Option<{released}> {{
match self {{
{down}}} }} }}
"
    )
}

/// The enums `<name>Key` and `<name>Value` over the records of a coordinator's log.
pub fn coordinator_records(messages: &[Message], names: Names<'_>, topic: &str) -> String {
    let enums = |kind, what| {
        let [released, successor] =
            [names.released, names.successor].map(|name| format!("{name}{}", suffix(kind)));
        let names = Names { released: &released, successor: &successor };
        record_enums(names, &format!("A {what} of `{topic}`"), messages, kind)
    };
    enums(Kind::CoordinatorKey, "key") + &enums(Kind::CoordinatorValue, "value")
}

fn of_kind(messages: &[Message], kind: Kind) -> impl Iterator<Item = &Message> {
    messages.iter().filter(move |message| message.kind == kind)
}

/// The end of a record's name, which its variant omits.
fn suffix(kind: Kind) -> &'static str {
    match kind {
        Kind::CoordinatorKey => "Key",
        Kind::CoordinatorValue => "Value",
        _ => "Record",
    }
}

fn record_enums(names: Names<'_>, doc: &str, messages: &[Message], kind: Kind) -> String {
    let released = of_kind(messages, kind).filter(|message| message.is_released());
    format!(
        "/// {doc}, of a type that Kafka 4.4 has.\n{}/// {doc}.\n#[doc(hidden)]\n{}",
        record_enum(names.released, released),
        record_enum(names.successor, of_kind(messages, kind))
    )
}

fn record_enum<'a>(name: &str, messages: impl Iterator<Item = &'a Message>) -> String {
    let mut variants = String::new();
    let mut types = String::new();
    let mut decode = String::new();
    let mut encode = String::new();
    let mut from = String::new();
    let mut inspect = String::new();
    let mut names = String::new();
    for message in messages {
        let (record, key) = (&message.name, message.key.unwrap_or(-1));
        let variant = record.trim_end_matches(suffix(message.kind));
        let _ = writeln!(variants, "/// Type {key}.\n{variant}({record}),");
        let _ = writeln!(types, "Self::{variant}(_) => ({key}, {record}::VERSIONS),");
        let _ = writeln!(decode, "{key} => {record}::decode(d, version)?.into(),");
        let _ = writeln!(encode, "Self::{variant}(record) => record.encode(e, version),");
        let _ = writeln!(inspect, "Self::{variant}(record) => record.show(to),");
        let _ = writeln!(names, "Self::{variant}(_) => {record}::NAME,");
        let _ = writeln!(
            from,
            "impl From<{record}> for {name} {{ fn from(record: {record}) -> Self {{ Self::{variant}(record) }} }}"
        );
    }
    format!(
        "#[derive(Debug, Clone, PartialEq)]
pub enum {name} {{
{variants}}}

impl {name} {{
/// The type number, and the versions that exist.
#[must_use]
pub fn type_and_versions(&self) -> (i16, RangeInclusive<i16>) {{
match self {{
{types}}}
}}

/// The schema's name of the record.
#[must_use]
pub fn name(&self) -> &'static str {{
match self {{
{names}}}
}}

/// `None`: no such type.
fn decode_body(record_type: i16, d: &mut Decoder, version: i16) -> Result<Option<Self>, DecodeError> {{
Ok(Some(match record_type {{
{decode}_ => return Ok(None),
}}))
}}

fn encode_body(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {{
match self {{
{encode}}}
}}
}}

impl Inspect for {name} {{
fn show(&self, to: &mut dyn Inspector) {{
match self {{
{inspect}}}
}}
}}

{from}"
    )
}
