//! One-line representations of a record: JSON that preserves arbitrary bytes, or readable text.

use std::borrow::Cow;

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Record, RecordHeader, TimestampType};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::client::TopicPartition;
use crate::client::admin::validate;
use crate::client::fetched::Visibility;
use crate::client::filter::json_member;
use crate::time::show_millis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The JSON key that marks bytes which are not valid UTF-8.
const BASE64: &str = "base64";

/// The field that marks a record which `read_committed` consumers do not receive.
const TRANSACTION: &str = "transaction";

/// A record read from a line of JSON.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) partition: Option<i32>,
    /// The parsed record. Its offset is ignored.
    pub(crate) record: Record<'static>,
    /// Whether the line has a timestamp.
    pub(crate) timed: bool,
}

/// Converts a record to JSON that [`from_json`] reads back without loss, or rejects if it is not committed.
pub(crate) fn to_json(
    partition: &TopicPartition,
    record: &Record<'_>,
    visibility: Visibility,
) -> Value {
    let mut line = json!({
        "partition": partition.partition,
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": bytes_value(record.key.as_deref()),
        "value": bytes_value(record.value.as_deref()),
    });
    if let (false, Some(members)) = (record.headers.is_empty(), line.as_object_mut()) {
        members.insert("headers".into(), record.headers.iter().map(header_value).collect());
    }
    if let (Some(mark), Some(members)) = (visibility.mark(), line.as_object_mut()) {
        members.insert(TRANSACTION.into(), mark.into());
    }
    line
}

/// Formats the result of [`to_json`] as one line, in which a key or value that is a JSON object or array is not a
/// string. It copies that text, because parsing would round numbers.
pub(crate) fn with_embedded_json(line: &Value) -> String {
    let is_json = |text: &&str| {
        text.trim_start().starts_with(['{', '['])
            // Such an object would be read back as binary data.
            && !(text.contains(BASE64) && serde_json::from_str(text).is_ok_and(|it| is_base64(&it)))
            && serde_json::from_str::<IgnoredAny>(text).is_ok()
    };
    let member = |(name, value): (&String, &Value)| match value.as_str().filter(is_json) {
        Some(text) => format!("\"{name}\":{}", text.replace(['\n', '\r', '\t'], "")),
        None => format!("\"{name}\":{value}"),
    };
    let members: Vec<_> = line.as_object().into_iter().flatten().map(member).collect();
    format!("{{{}}}", members.join(","))
}

pub(crate) fn header_value(header: &RecordHeader<'_>) -> Value {
    json!({"key": bytes_value(Some(&header.key)), "value": bytes_value(header.value.as_deref())})
}

/// Converts UTF-8 to a JSON string, other bytes to `{"base64": "..."}`, and `None` to null.
pub(crate) fn bytes_value(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({BASE64: STANDARD.encode(bytes)}),
    }
}

/// Parses the output of [`to_json`]. Fields are optional; `offset` and `topic` are ignored.
pub(crate) fn from_json(line: &str) -> Result<Line, String> {
    let value: Value = serde_json::from_str(line).map_err(|error| {
        if error.is_eof() {
            "incomplete JSON object: each record must be on one line".to_owned()
        } else {
            format!("invalid JSON: {error}")
        }
    })?;
    let Value::Object(members) = value else {
        return Err("expected a JSON object, such as {\"key\":\"k\",\"value\":\"v\"}".into());
    };
    let mut parsed = Line {
        partition: None,
        record: Record {
            offset: Offset::ZERO,
            timestamp: Timestamp::NONE,
            key: None,
            value: None,
            headers: Vec::new(),
        },
        timed: false,
    };
    for (name, value) in members {
        let wrong = |what: &str| format!("{name}: expected {what}, got {value}");
        match name.as_str() {
            "key" => parsed.record.key = read_data(line, &name, &value)?.map(Cow::Owned),
            "value" => parsed.record.value = read_data(line, &name, &value)?.map(Cow::Owned),
            "headers" => parsed.record.headers = read_headers(&value)?,
            "partition" | "timestamp" if value.is_null() => {}
            "partition" => {
                let index = value.as_i64().and_then(|index| i32::try_from(index).ok());
                let index = index.filter(|index| *index >= 0);
                parsed.partition = Some(index.ok_or_else(|| wrong("a partition number"))?);
            }
            "timestamp" => {
                let millis = match &value {
                    Value::String(text) => crate::time::parse_time(text).ok(),
                    other => other.as_i64(),
                };
                let millis = millis.ok_or_else(|| wrong("a Unix timestamp in milliseconds"))?;
                parsed.record.timestamp = Timestamp(millis);
                parsed.timed = true;
            }
            "offset" | "topic" => {}
            TRANSACTION => {
                return Err(format!(
                    "the record's transaction is {value}, but its copy would be committed; export only committed \
                     records, or remove the field {TRANSACTION} to write it anyway"
                ));
            }
            _ => {
                return Err(format!(
                    "unknown record field {name}; expected key, value, headers, timestamp or \
                     partition"
                ));
            }
        }
    }
    Ok(parsed)
}

fn is_base64(value: &Value) -> bool {
    value.as_object().is_some_and(|members| members.len() == 1 && members.contains_key(BASE64))
}

/// Copies an embedded object or array from the line, because parsing rounds numbers.
fn read_data(line: &str, name: &str, value: &Value) -> Result<Option<Vec<u8>>, String> {
    let is_embedded = (value.is_object() || value.is_array()) && !is_base64(value);
    if is_embedded && let Some(text) = json_member(line.as_bytes(), name) {
        return Ok(Some(text.to_vec()));
    }
    read_bytes(name, value)
}

fn read_bytes(name: &str, value: &Value) -> Result<Option<Vec<u8>>, String> {
    let invalid =
        || format!("{name}: expected a string, null or {{\"{BASE64}\": \"...\"}}, got {value}");
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone().into_bytes())),
        Value::Object(members) if members.len() == 1 => {
            let encoded = members.get(BASE64).and_then(Value::as_str);
            encoded.and_then(|text| STANDARD.decode(text).ok()).map(Some).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// Parses headers from `[{"key": ..., "value": ...}, ...]`, or from an object if the keys are unique.
fn read_headers(value: &Value) -> Result<Vec<RecordHeader<'static>>, String> {
    let read = |value| read_bytes("headers", value);
    let header = |key: Option<Vec<u8>>, value: Option<Vec<u8>>| {
        let key = key.ok_or("headers: a key is null or missing")?;
        Ok(RecordHeader { key: Cow::Owned(key), value: value.map(Cow::Owned) })
    };
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Object(members) => {
            let member =
                |(key, value): (&String, _)| header(Some(key.clone().into()), read(value)?);
            members.iter().map(member).collect()
        }
        Value::Array(items) => {
            let names = items.iter().filter_map(Value::as_object).flat_map(|item| item.keys());
            validate::fields("header field", names, &["key", "value"])?;
            items.iter().map(|item| header(read(&item["key"])?, read(&item["value"])?)).collect()
        }
        other => Err(format!("headers: expected an array or object, got {other}")),
    }
}

/// Formats a record as a readable line: partition, offset, timestamp, key, value and headers. The offset of a
/// record that is not committed has a mark.
pub(crate) fn to_text(
    partition: &TopicPartition,
    record: &Record<'_>,
    kind: TimestampType,
    visibility: Visibility,
) -> String {
    let state = visibility.mark().map(|mark| format!(" [{mark}]")).unwrap_or_default();
    let mark = match kind {
        TimestampType::CreateTime => "",
        TimestampType::LogAppendTime => "*",
    };
    let mut line = format!(
        "{}:{}{state}  {}{mark}  {}  {}",
        partition.partition,
        record.offset,
        show_millis(record.timestamp.0),
        show(record.key.as_deref()),
        show(record.value.as_deref())
    );
    for header in &record.headers {
        line.push_str(&format!("  {}={}", show(Some(&header.key)), show(header.value.as_deref())));
    }
    line
}

/// Formats bytes as text with control characters escaped, or `-` for null.
fn show(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "-".to_owned() };
    crate::client::text::escape(&String::from_utf8_lossy(bytes)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: Option<&[u8]>, value: Option<&[u8]>) -> Record<'static> {
        let owned = |bytes: &[u8]| Cow::Owned(bytes.to_vec());
        let header = |key: &[u8], value: Option<&[u8]>| RecordHeader {
            key: owned(key),
            value: value.map(owned),
        };
        Record {
            offset: Offset(7),
            timestamp: Timestamp(1_577_836_800_000),
            key: key.map(owned),
            value: value.map(owned),
            headers: vec![header(b"h", Some(b"1")), header(b"h", None), header(b"\xff", Some(b""))],
        }
    }

    #[test]
    fn any_bytes_survive_as_json() {
        let partition = TopicPartition::new("t", 3);
        type Bytes = Option<&'static [u8]>;
        let cases: [(Bytes, Bytes); 4] = [
            (None, None),
            (Some(b""), Some(b"\xff\x00\"\n")),
            (Some("ключ".as_bytes()), Some(b"{\"base64\":\"x\"}")),
            (Some(b"\x00\x01"), Some(b"\xed\xa0\x80")),
        ];
        for (key, value) in cases {
            let want = record(key, value);
            let line =
                from_json(&to_json(&partition, &want, Visibility::Committed).to_string()).unwrap();
            assert_eq!((line.partition, line.timed), (Some(3), true));
            assert_eq!(line.record, Record { offset: Offset::ZERO, ..want });
        }
    }

    #[test]
    fn embedded_json_is_read_back_with_its_digits() {
        for value in
            [r#"{"sum": 0.10000000000000000001,"a":"}"}"#, "[1,{}]", r#"{"base64":"eA=="}"#]
        {
            let want = record(None, Some(value.as_bytes()));
            let line = with_embedded_json(&to_json(
                &TopicPartition::new("t", 3),
                &want,
                Visibility::Committed,
            ));
            assert_eq!(from_json(&line).unwrap().record.value, want.value, "{line}");
        }
    }

    #[test]
    fn a_line_that_is_no_record_is_rejected_with_the_member_that_is_wrong() {
        for (line, part) in [
            ("x", "invalid JSON"),
            ("[]", "expected a JSON object"),
            ("{\"value\":1}", "value: expected a string, null or"),
            ("{\"value\":{\"base64\":\"*\"}}", "value: expected a string, null or"),
            ("{\"vlaue\":\"1\"}", "unknown record field vlaue"),
            (r#"{"headers":[{"key":"k","Value":"1"}]}"#, "unknown header field \"Value\""),
            (r#"{"value":"1","transaction":"aborted"}"#, "its copy would be committed"),
            ("{\"partition\":-1}", "partition: expected a partition number"),
            ("{\"headers\":[{\"value\":\"1\"}]}", "a key is null or missing"),
        ] {
            let error = from_json(line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }

    #[test]
    fn a_line_for_people_stays_a_line() {
        let partition = TopicPartition::new("t", 3);
        let record = Record { headers: Vec::new(), ..record(None, Some(b"a\tb\nc")) };
        let want = "3:7  2020-01-01T00:00:00.000Z  -  a\\tb\\nc";
        assert_eq!(
            to_text(&partition, &record, TimestampType::CreateTime, Visibility::Committed),
            want
        );
    }
}
