//! Emits the enums over many messages: API keys and the records of the internal logs.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::schema::{Kind, Message};

const ALLOW_LONG: &str = r#"#[allow(clippy::too_many_lines, reason = "one arm per API")]"#;

/// The name of a request's API.
pub(crate) fn api_name(request: &Message) -> &str {
    request.name.trim_end_matches("Request")
}

/// `enum ApiKey` and the table behind its methods.
pub fn api_keys(messages: &[Message]) -> String {
    let requests: BTreeMap<_, _> = of_kind(messages, Kind::Request)
        .map(|message| (message.key.unwrap_or(-1), message))
        .collect();
    let (mut variants, mut rows, mut by_key) = (String::new(), String::new(), String::new());
    for (key, message) in &requests {
        let name = api_name(message);
        let (min, max) = message.valid.map_or((0, -1), |valid| (valid.min, valid.max));
        let _ = writeln!(variants, "/// Key {key}.\n{name},");
        let _ = writeln!(by_key, "{key} => Some(Self::{name}),");
        let _ = writeln!(
            rows,
            "ApiRow {{ api: ApiKey::{name}, key: {key}, name: {name:?}, min: {min}, max: {max}, \
             flexible_from: {:?}, broker: {}, controller: {}, latest_unstable: {} }},",
            message.flexible,
            message.listeners.iter().any(|listener| listener == "broker"),
            message.listeners.iter().any(|listener| listener == "controller"),
            message.latest_unstable,
        );
    }
    format!(
        "/// An API of the protocol. [`ApiKey::key`] returns its number on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ApiKey {{
{variants}}}

impl ApiKey {{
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

/// `enum MetadataRecord`.
pub fn metadata_records(messages: &[Message]) -> String {
    let records = record_enum("MetadataRecord", of_kind(messages, Kind::Metadata));
    format!("/// A record of `__cluster_metadata`.\n{records}")
}

/// The enums `<name>Key` and `<name>Value` over the records of a coordinator's log.
pub fn coordinator_records(messages: &[Message], name: &str, topic: &str) -> String {
    let keys = record_enum(&format!("{name}Key"), of_kind(messages, Kind::CoordinatorKey));
    let values = record_enum(&format!("{name}Value"), of_kind(messages, Kind::CoordinatorValue));
    format!("/// A key of `{topic}`.\n{keys}/// A value of `{topic}`.\n{values}")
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
