//! Formats records as the lines of a file to download.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::fetched::Visibility;
use ottla_client::time::show_millis;
use ottla_protocol::records::{Record, RecordHeader};
use ottla_schema::json_size::Limited;
use serde::{Serialize, Serializer};

use super::decoders::{Decoded, Shown};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The exact bytes, as `ottla topic produce -i json` reads them.
    JsonLines,
    /// The decoded text, for spreadsheets.
    Csv,
}

impl Format {
    pub(super) const NAMES: [(&'static str, Self); 2] =
        [("jsonl", Self::JsonLines), ("csv", Self::Csv)];

    /// The line that precedes the records.
    pub(super) fn heading(self, isolation: IsolationLevel) -> Option<&'static str> {
        (self == Self::Csv).then_some(match isolation {
            IsolationLevel::ReadCommitted => {
                "partition,offset,timestamp,key,key_encoding,value,value_encoding,headers"
            }
            IsolationLevel::ReadUncommitted => {
                "partition,offset,timestamp,key,key_encoding,value,value_encoding,headers,transaction"
            }
        })
    }
}

#[derive(Serialize)]
struct Line<'a> {
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<Data<'a>>,
    value: Option<Data<'a>>,
    #[serde(skip_serializing_if = "Headers::is_empty")]
    headers: Headers<'a>,
    /// `ottla topic produce` rejects a line with this mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<&'static str>,
}

/// Serializes headers one at a time, because a record can have half a million.
struct Headers<'a>(&'a [RecordHeader<'a>]);

#[derive(Serialize)]
struct Header<'a> {
    key: Data<'a>,
    value: Option<Data<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Text(&'a str),
    Binary {
        #[serde(serialize_with = "serialize_base64")]
        base64: &'a [u8],
    },
}

impl<'a> Data<'a> {
    /// Uses base64 for control characters too, because JSON would take six bytes for each.
    fn new(bytes: &'a [u8]) -> Self {
        let is_printable = |byte: &u8| *byte >= b' ' || b"\t\r\n".contains(byte);
        match std::str::from_utf8(bytes) {
            Ok(text) if bytes.iter().all(is_printable) => Self::Text(text),
            _ => Self::Binary { base64: bytes },
        }
    }
}

impl Headers<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|header| Header {
            key: Data::new(&header.key),
            value: header.value.as_deref().map(Data::new),
        }))
    }
}

fn serialize_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

/// `None` if the line exceeds `bytes_max`.
pub(super) fn json_line(
    partition: i32,
    record: &Record<'_>,
    visibility: Visibility,
    bytes_max: usize,
) -> Option<String> {
    let line = Line {
        partition,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: record.key.as_deref().map(Data::new),
        value: record.value.as_deref().map(Data::new),
        headers: Headers(&record.headers),
        transaction: visibility.mark(),
    };
    to_json(&line, bytes_max)
}

/// `fields` are the decoded key and value. `None` if the line exceeds `bytes_max`.
pub(super) fn csv_line(
    partition: i32,
    record: &Record<'_>,
    fields: &[Option<Decoded<'_>>; 2],
    bytes_max: usize,
) -> Option<String> {
    let time = if record.timestamp.0 < 0 { String::new() } else { show_millis(record.timestamp.0) };
    let mut line = Limited { inner: Vec::new(), bytes_left: bytes_max };
    write!(line, "{partition},{},{time}", record.offset.0).ok()?;
    for field in fields {
        // Check the size before `text` encodes the bytes.
        let encoded_bytes = field.as_ref().map_or(0, |field| match field.shown {
            Shown::Text(..) => 0,
            Shown::Base64 => field.data.len() / 3 * 4,
            Shown::Hex | Shown::Binary => field.data.len() * 2,
        });
        if encoded_bytes > line.bytes_left {
            return None;
        }
        push_cell(&mut line, &field.as_ref().map(Decoded::text).unwrap_or_default()).ok()?;
        push_cell(&mut line, field.as_ref().map_or("null", Decoded::encoding)).ok()?;
    }
    let headers = to_json(&Headers(&record.headers), line.bytes_left)?;
    push_cell(&mut line, &headers).ok()?;
    into_text(line.inner)
}

/// Completes a line of CSV with the column that only a `read_uncommitted` export has.
pub(super) fn with_transaction(
    mut line: String,
    isolation: IsolationLevel,
    visibility: Visibility,
) -> String {
    if isolation == IsolationLevel::ReadUncommitted {
        let mark = visibility.mark().unwrap_or_default();
        // A line may have megabytes, so its capacity must not double.
        line.reserve_exact(mark.len() + 1);
        line.push(',');
        line.push_str(mark);
    }
    line
}

fn to_json(value: &impl Serialize, bytes_max: usize) -> Option<String> {
    let mut text = Limited { inner: Vec::new(), bytes_left: bytes_max };
    serde_json::to_writer(&mut text, value).ok()?;
    into_text(text.inner)
}

/// Frees the spare capacity, which the size of a row does not count.
fn into_text(mut bytes: Vec<u8>) -> Option<String> {
    bytes.shrink_to_fit();
    String::from_utf8(bytes).ok()
}

/// Appends a quoted cell. An apostrophe precedes text that a spreadsheet could run as a formula.
///
/// A spreadsheet that splits at semicolons or tabs ignores these quotes, so a cell can also start after one of
/// those or after a line break.
fn push_cell(line: &mut impl Write, text: &str) -> io::Result<()> {
    let is_number = text.strip_prefix('-').is_some_and(|digits| {
        digits.starts_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok()
    });
    line.write_all(if starts_formula(text) && !is_number { b",\"'" } else { b",\"" })?;
    for (index, piece) in text.split_inclusive([';', '\t', '\r', '\n']).enumerate() {
        if index > 0 && starts_formula(piece.trim_start_matches('"')) {
            line.write_all(b"'")?;
        }
        for part in piece.as_bytes().split_inclusive(|byte| *byte == b'"') {
            line.write_all(part)?;
            if part.ends_with(b"\"") {
                line.write_all(b"\"")?;
            }
        }
    }
    line.write_all(b"\"")
}

fn starts_formula(text: &str) -> bool {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control());
    start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};

    use super::*;

    #[test]
    fn a_record_is_exported_with_its_bytes_or_its_decoded_text() {
        let record = Record {
            offset: Offset(7),
            timestamp: Timestamp(1500),
            key: None,
            value: Some(b"\0\x07"[..].into()),
            headers: vec![RecordHeader { key: b"h\n"[..].into(), value: None }],
        };
        assert_eq!(
            json_line(1, &record, Visibility::Committed, 200).unwrap(),
            r#"{"partition":1,"offset":7,"timestamp":1500,"key":null,"value":{"base64":"AAc="},"headers":[{"key":"h\n","value":null}]}"#
        );
        assert_eq!(
            csv_line(1, &record, &[None, Some(Decoded::guess(b"\0\x07"))], 200).unwrap(),
            r#"1,7,1970-01-01T00:00:01.500Z,"","null","0007","binary","[{""key"":""h\n"",""value"":null}]""#
        );
    }

    #[test]
    fn no_cell_is_a_formula() {
        for (text, want) in [
            ("=1+1", "'=1+1"),
            ("\t @A1", "'\t' @A1"),
            ("a;=2+2;b", "a;'=2+2;b"),
            ("a;\"=1", "a;'\"\"=1"),
            ("a\r\n+1\t@b", "a\r\n'+1\t'@b"),
            ("a=1; b=2", "a=1; b=2"),
            ("+1", "'+1"),
            ("-1+A1", "'-1+A1"),
            ("-inf", "'-inf"),
            ("＝1", "'＝1"),
            ("-1.5e3", "-1.5e3"),
            ("a\",=1", "a\"\",=1"),
        ] {
            let mut line = Vec::new();
            push_cell(&mut line, text).unwrap();
            assert_eq!(into_text(line).unwrap(), format!(",\"{want}\""));
        }
    }
}
