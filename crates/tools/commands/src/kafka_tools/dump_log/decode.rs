//! Decodes record keys and values as `kafka-dump-log` prints them.

use std::borrow::Cow;

use bytes::Bytes;
use ottla_protocol::records::Record;
use serde_json::{Value, json};

use super::super::options::Options;
use crate::failure::{Failure, Outcome};
use crate::logdump::{Decode, decode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decoder {
    Text,
    /// Decodes the records of a coordinator's internal topic.
    Coordinator(Decode),
    /// Decodes the records of `__cluster_metadata`.
    Metadata,
    /// Decodes the records of `__remote_log_metadata`.
    RemoteLog,
}

/// Transaction state names, indexed by their code in `__transaction_state`.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

impl Decoder {
    /// The decoder that the options select. At most one may be given.
    pub(super) fn of(options: &Options) -> Result<Self, String> {
        let known = [
            ("offsets-decoder", Self::Coordinator(Decode::Offsets)),
            ("transaction-log-decoder", Self::Coordinator(Decode::Transactions)),
            ("share-group-state-decoder", Self::Coordinator(Decode::ShareState)),
            ("cluster-metadata-decoder", Self::Metadata),
            ("remote-log-metadata-decoder", Self::RemoteLog),
        ];
        let given = known.iter().find(|(name, _)| options.has(name));
        let decoder = given.map_or(Self::Text, |(_, decoder)| *decoder);
        options.exclusive(&known.map(|(name, _)| name)).map_or(Ok(decoder), Err)
    }

    /// Formats ` key: K payload: V`, omitting absent parts.
    pub(super) fn contents(self, record: &Record<'_>) -> Outcome<String> {
        match self {
            Self::Text => {
                Ok(part("key", record.key.as_deref()) + &part("payload", record.value.as_deref()))
            }
            Self::Coordinator(decode) => coordinator(decode, record),
            Self::Metadata => Ok(format!(" payload: {}", metadata(own(&record.value)))),
            Self::RemoteLog => Ok(format!(" payload: {}", super::remote::payload(record))),
        }
    }
}

fn part(name: &str, bytes: Option<&[u8]>) -> String {
    bytes.map_or(String::new(), |bytes| format!(" {name}: {}", String::from_utf8_lossy(bytes)))
}

fn own(bytes: &Option<Cow<'_, [u8]>>) -> Option<Bytes> {
    bytes.as_ref().map(|bytes| Bytes::copy_from_slice(bytes))
}

/// Reads the leading `i16`, which is a key's type or a value's version.
fn number(bytes: &Bytes) -> i16 {
    bytes.first_chunk().map_or(-1, |bytes| i16::from_be_bytes(*bytes))
}

fn coordinator(kind: Decode, record: &Record<'_>) -> Outcome<String> {
    let Some(key) = own(&record.key) else {
        return Err(Failure::Failed(format!(
            "Failed to decode message at offset {} using the specified decoder (message had a missing key)",
            record.offset
        )));
    };
    let (shown, value) = decode::record(kind, Some(key.clone()), own(&record.value));
    let Some(data) = shown.get("data") else {
        let (number, offset) = (number(&key), record.offset);
        return Ok(format!(" key: Unknown record type {number} at offset {offset}, skipping."));
    };
    let key = json!({"type": number(&key).to_string(), "data": data});
    let Some(bytes) = own(&record.value) else {
        return Ok(format!(" key: {key} payload: <DELETE>"));
    };
    let mut data = value.get("data").cloned().unwrap_or(value);
    if let Some(status) = data.get_mut("transactionStatus")
        && let Some(state) = status.as_u64().and_then(|at| STATES.get(usize::try_from(at).ok()?))
    {
        *status = (*state).into();
    }
    let value = json!({"version": number(&bytes).to_string(), "data": data});
    Ok(format!(" key: {key} payload: {value}"))
}

fn metadata(value: Option<Bytes>) -> Value {
    let (_, mut shown) = decode::record(Decode::Metadata, None, value);
    let name = shown.get("type").and_then(Value::as_str).map(constant);
    if let (Some(name), Some(members)) = (name, shown.as_object_mut()) {
        members.insert("type".to_owned(), name.into());
    }
    shown
}

/// Converts `RegisterBrokerRecord` to `REGISTER_BROKER_RECORD`.
fn constant(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_uppercase());
    }
    text
}

/// Formats a control record.
pub(super) fn control(record: &Record<'_>) -> String {
    let (name, value) = decode::control(own(&record.key), own(&record.value));
    let epoch = value.get("coordinatorEpoch").cloned().unwrap_or_default();
    match name.as_str() {
        Some(kind @ ("Commit" | "Abort")) => {
            format!(" endTxnMarker: {} coordinatorEpoch: {epoch}", kind.to_uppercase())
        }
        Some("LeaderChange") => format!(" LeaderChange: {}", leader_change(value)),
        Some(other) => format!(" {other} {value}"),
        None => String::new(),
    }
}

/// Removes the voters' directory IDs from a version 0 message, which has none.
fn leader_change(mut value: Value) -> Value {
    if value.get("version") == Some(&json!(0)) {
        for name in ["voters", "grantingVoters"] {
            let voters = value.get_mut(name).and_then(Value::as_array_mut);
            let voters = voters.into_iter().flatten().filter_map(Value::as_object_mut);
            voters.for_each(|voter| drop(voter.shift_remove("voterDirectoryId")));
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_of_metadata_records_are_named_as_constants() {
        assert_eq!(constant("RegisterBrokerRecord"), "REGISTER_BROKER_RECORD");
        assert_eq!(constant("NoOpRecord"), "NO_OP_RECORD");
    }

    #[test]
    fn a_leader_change_has_the_fields_of_its_version() {
        let value = |version| {
            let voter = json!([{"voterId": 1, "voterDirectoryId": "A"}]);
            json!({"version": version, "voters": voter, "grantingVoters": voter})
        };
        let without = json!([{"voterId": 1}]);
        let want = json!({"version": 0, "voters": without, "grantingVoters": without});
        assert_eq!(leader_change(value(0)), want);
        assert_eq!(leader_change(value(1)), value(1));
    }
}
