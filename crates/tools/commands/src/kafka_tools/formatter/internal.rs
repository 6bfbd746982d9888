//! Formats the records of internal topics as JSON, like `OffsetsMessageFormatter` and its siblings.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_protocol::log_record::key_type;
use ottla_protocol::records::Record;
use serde_json::{Value, json};

use crate::failure::{Outcome, failed};
use crate::logdump::{Decode, decode};

/// A formatter class, its topic's encoding, and the record types that it prints.
#[derive(Debug)]
pub(super) struct InternalFormatter(pub(super) &'static str, Decode, RangeInclusive<i16>);

pub(super) static FORMATTERS: [InternalFormatter; 5] = [
    InternalFormatter("OffsetsMessageFormatter", Decode::Offsets, 0..=1),
    InternalFormatter("GroupMetadataMessageFormatter", Decode::Offsets, 2..=2),
    InternalFormatter("ShareGroupMessageFormatter", Decode::Offsets, 10..=15),
    InternalFormatter("TransactionLogMessageFormatter", Decode::Transactions, 0..=0),
    InternalFormatter("group.share.ShareGroupStateMessageFormatter", Decode::ShareState, 0..=1),
];

impl InternalFormatter {
    /// Formats a record. The result is empty for other record types.
    pub(super) fn line(&self, record: &Record<'_>) -> Outcome<Vec<u8>> {
        let Self(_, encoding, types) = self;
        let [key, value] =
            [&record.key, &record.value].map(|part| part.as_deref().map(Bytes::copy_from_slice));
        let number = key.as_ref().map_or(-1, |key| key_type(key).unwrap_or(-1));
        if !types.contains(&number) {
            return Ok(Vec::new());
        }
        let (key, mut value) = decode::record(*encoding, key, value);
        if let Some(why) = key.get("unreadable").or(value.get("unreadable")) {
            let offset = record.offset;
            return Err(failed(format_args!(
                "failed to decode the record at offset {offset}: {why}"
            )));
        }
        // Only version 1 of an offset commit has this field.
        if value.get("version") != Some(&json!(1))
            && let Some(Value::Object(data)) = value.get_mut("data")
        {
            data.shift_remove("expireTimestamp");
        }
        let value = match value {
            Value::Null => Value::Null,
            value => json!({"version": value.get("version"), "data": value.get("data")}),
        };
        let key = json!({"type": number, "data": key.get("data")});
        Ok(format!("{}\n", json!({"key": key, "value": value})).into_bytes())
    }
}
