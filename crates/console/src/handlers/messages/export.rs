//! Formats records as the lines of a file to download.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_client::time::show_millis;
use ottla_protocol::records::Record;
use serde::Serialize;

use super::decoders::Decoded;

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
    pub(super) fn heading(self) -> Option<&'static str> {
        (self == Self::Csv)
            .then_some("partition,offset,timestamp,key,key_encoding,value,value_encoding,headers")
    }
}

#[derive(Serialize)]
struct Line<'a> {
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<Data<'a>>,
    value: Option<Data<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header<'a>>,
}

#[derive(Serialize)]
struct Header<'a> {
    key: Data<'a>,
    value: Option<Data<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Text(&'a str),
    Binary { base64: String },
}

impl<'a> Data<'a> {
    /// Uses base64 for control characters too, because JSON would take six bytes for each.
    fn new(bytes: &'a [u8]) -> Self {
        let is_printable = |byte: &u8| *byte >= b' ' || b"\t\r\n".contains(byte);
        match std::str::from_utf8(bytes) {
            Ok(text) if bytes.iter().all(is_printable) => Self::Text(text),
            _ => Self::Binary { base64: STANDARD.encode(bytes) },
        }
    }
}

pub(super) fn json_line(partition: i32, record: &Record<'_>) -> String {
    let line = Line {
        partition,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: record.key.as_deref().map(Data::new),
        value: record.value.as_deref().map(Data::new),
        headers: headers(record),
    };
    serde_json::to_string(&line).unwrap_or_default()
}

/// `fields` are the decoded key and value.
pub(super) fn csv_line(
    partition: i32,
    record: &Record<'_>,
    fields: &[Option<Decoded<'_>>; 2],
) -> String {
    let time = if record.timestamp.0 < 0 { String::new() } else { show_millis(record.timestamp.0) };
    let mut line = format!("{partition},{},{time}", record.offset.0);
    for field in fields {
        push_cell(&mut line, &field.as_ref().map(Decoded::text).unwrap_or_default());
        push_cell(&mut line, field.as_ref().map_or("null", Decoded::encoding));
    }
    push_cell(&mut line, &serde_json::to_string(&headers(record)).unwrap_or_default());
    line
}

fn headers<'a>(record: &'a Record<'_>) -> Vec<Header<'a>> {
    let headers = record.headers.iter();
    headers
        .map(|h| Header { key: Data::new(&h.key), value: h.value.as_deref().map(Data::new) })
        .collect()
}

/// Appends a quoted cell. An apostrophe precedes text that a spreadsheet could run as a formula.
fn push_cell(line: &mut String, text: &str) {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control());
    let is_number = text.strip_prefix('-').is_some_and(|digits| {
        digits.starts_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok()
    });
    let is_formula = start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_number;
    line.push_str(if is_formula { ",\"'" } else { ",\"" });
    line.push_str(&text.replace('"', "\"\""));
    line.push('"');
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};
    use ottla_protocol::records::RecordHeader;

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
            json_line(1, &record),
            r#"{"partition":1,"offset":7,"timestamp":1500,"key":null,"value":{"base64":"AAc="},"headers":[{"key":"h\n","value":null}]}"#
        );
        assert_eq!(
            csv_line(1, &record, &[None, Some(Decoded::guess(b"\0\x07"))]),
            r#"1,7,1970-01-01T00:00:01.500Z,"","null","0007","binary","[{""key"":""h\n"",""value"":null}]""#
        );
    }

    #[test]
    fn no_cell_is_a_formula() {
        for (text, want) in [
            ("=1+1", "'=1+1"),
            ("\t @A1", "'\t @A1"),
            ("+1", "'+1"),
            ("-1+A1", "'-1+A1"),
            ("-inf", "'-inf"),
            ("＝1", "'＝1"),
            ("-1.5e3", "-1.5e3"),
            ("a\",=1", "a\"\",=1"),
        ] {
            let mut line = String::new();
            push_cell(&mut line, text);
            assert_eq!(line, format!(",\"{want}\""));
        }
    }
}
