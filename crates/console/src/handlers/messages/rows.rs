//! Filters records, and formats those that match for a response.

use memchr::memmem;
use ottla_protocol::records::{BatchHeader, Record, RecordHeader, TimestampType};

use super::decoders::{Decoded, FieldDecoder, Shown};
use super::export::{self, Format};
use super::query::Query;
use crate::api::{self, Header, Payload};
use crate::schemas::{Clock, Registry};

/// The bytes shown of each key, value and header, unless the request has `whole=true`.
const PREVIEW_BYTES: usize = 4 << 10;
const WHOLE_BYTES_MAX: usize = 4 << 20;
/// The overhead in a row's estimated size, for the row and for each key, value, header key and header value.
const PART_BYTES: usize = 1200;
/// The maximum number of headers shown per record.
const HEADERS_MAX: usize = 1000;
/// JavaScript may round an integer of this magnitude or more.
const INEXACT_INTEGER_MIN: u64 = 1 << 53;

/// A record in a response.
pub(super) struct Row {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// The estimated size in the response.
    pub(super) bytes: usize,
    pub(super) content: Content,
}

pub(super) enum Content {
    Record(Box<api::Record>),
    /// A line of an export.
    Line(String),
}

pub(super) struct RowBuilder<'a> {
    filter: Option<Filter>,
    keys: FieldDecoder<'a>,
    values: FieldDecoder<'a>,
    export: Option<Format>,
    bytes_max: usize,
    /// The number of records that did not match, but had a key or value that failed to decode.
    pub(super) undecoded: usize,
}

/// A substring search in the decoded text, ignoring ASCII case.
struct Filter {
    text: Vec<u8>,
    /// `text` without the space that the page adds after a JSON key; `None` if it has no such space.
    compact_json: Option<Vec<u8>>,
    /// The bytes that `text` spells in hexadecimal, if it does.
    bytes: Option<Vec<u8>>,
    in_key: bool,
    in_value: bool,
    in_headers: bool,
}

impl<'a> RowBuilder<'a> {
    pub(super) fn new(query: &Query, registry: Option<&'a Registry>, clock: Clock<'a>) -> Self {
        Self {
            filter: query.search.as_deref().map(|text| Filter::new(text, &query.within)),
            keys: FieldDecoder::new(query.key_decoder, registry, clock),
            values: FieldDecoder::new(query.value_decoder, registry, clock),
            export: query.export,
            bytes_max: if query.is_whole { WHOLE_BYTES_MAX } else { PREVIEW_BYTES },
            undecoded: 0,
        }
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// The row of a record; `None` if it does not match the filter.
    pub(super) fn record(
        &mut self,
        partition: i32,
        record: &Record<'_>,
        batch: &BatchHeader,
    ) -> Option<Row> {
        let mut key =
            || Some(self.keys.decode(record.key.as_deref()?, header(record, "__key_schema_id")));
        let mut value = || {
            Some(self.values.decode(record.value.as_deref()?, header(record, "__value_schema_id")))
        };
        // Decode only what the filter needs: most records do not match.
        let (mut searched_key, mut searched_value) = (None, None);
        if let Some(filter) = &self.filter {
            searched_key = filter.in_key.then(&mut key).flatten();
            searched_value = filter.in_value.then(&mut value).flatten();
            let searched = || searched_key.iter().chain(&searched_value);
            if !searched().any(|field| filter.matches(field)) && !filter.matches_headers(record) {
                self.undecoded += usize::from(searched().any(|field| field.error.is_some()));
                return None;
            }
        }
        let content = if self.export == Some(Format::JsonLines) {
            Content::Line(export::json_line(partition, record))
        } else {
            let fields = [searched_key.or_else(key), searched_value.or_else(value)];
            match self.export {
                Some(_) => Content::Line(export::csv_line(partition, record, &fields)),
                None => {
                    let mut row =
                        empty_record(partition, record.offset.0, record.timestamp.0, batch);
                    [row.key, row.value] = fields.map(|field| Some(field?.payload(self.bytes_max)));
                    let headers = record.headers.iter().take(HEADERS_MAX);
                    row.headers =
                        headers.map(|header| show_header(header, self.bytes_max)).collect();
                    row.headers_omitted = record.headers.len().saturating_sub(HEADERS_MAX);
                    Content::Record(Box::new(row))
                }
            }
        };
        let bytes = content.bytes();
        Some(Row { offset: record.offset.0, timestamp: record.timestamp.0, bytes, content })
    }
}

/// The placeholder for the rest of a batch that is too large to decompress. A search also returns it, because
/// the skipped records might have matched.
pub(super) fn too_large(partition: i32, offset: i64, batch: &BatchHeader) -> Row {
    let timestamp = batch.max_timestamp.0;
    let mut record = empty_record(partition, offset, timestamp, batch);
    record.too_large_until = Some(batch.last_offset().0);
    Row { offset, timestamp, bytes: PART_BYTES, content: Content::Record(Box::new(record)) }
}

fn empty_record(partition: i32, offset: i64, timestamp: i64, batch: &BatchHeader) -> api::Record {
    api::Record {
        partition,
        offset,
        timestamp,
        timestamp_text: (timestamp.unsigned_abs() >= INEXACT_INTEGER_MIN)
            .then(|| timestamp.to_string()),
        is_log_append_time: batch.timestamp_type() == TimestampType::LogAppendTime,
        ..Default::default()
    }
}

/// The value of the last header with a name.
fn header<'r>(record: &'r Record<'_>, name: &str) -> Option<&'r [u8]> {
    record.headers.iter().rfind(|header| *header.key == *name.as_bytes())?.value.as_deref()
}

fn show_header(header: &RecordHeader<'_>, bytes_max: usize) -> Header {
    let show = |data: &[u8]| Decoded::guess(data).payload(bytes_max);
    Header { key: show(&header.key), value: header.value.as_deref().map(show) }
}

impl Content {
    fn bytes(&self) -> usize {
        let record = match self {
            Self::Line(line) => return line.len() + PART_BYTES,
            Self::Record(record) => record,
        };
        let headers = record.headers.iter().flat_map(|h| h.value.iter().chain([&h.key]));
        let size = |part: &Payload| {
            let texts = [&part.text, &part.base64, &part.decode_error];
            texts.into_iter().flatten().map(String::len).sum::<usize>() + PART_BYTES
        };
        record.key.iter().chain(&record.value).chain(headers).map(size).sum::<usize>() + PART_BYTES
    }
}

impl Filter {
    fn new(text: &str, within: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let digits = text.chars().filter(|c| *c != ' ').map(|c| c.to_digit(16));
        let digits = digits.collect::<Option<Vec<_>>>().unwrap_or_default();
        let bytes = match digits.as_chunks() {
            (pairs @ [_, ..], []) => {
                Some(pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
            }
            _ => None,
        };
        let is_everywhere = !["key", "value", "headers"].contains(&within);
        Self {
            compact_json: text.contains("\": ").then(|| text.replace("\": ", "\":").into_bytes()),
            text: text.into_bytes(),
            bytes,
            in_key: is_everywhere || within == "key",
            in_value: is_everywhere || within == "value",
            in_headers: is_everywhere || within == "headers",
        }
    }

    fn matches(&self, field: &Decoded<'_>) -> bool {
        let has = |haystack: &[u8], needle: &[u8]| memmem::find(haystack, needle).is_some();
        let has_bytes = || self.bytes.as_ref().is_some_and(|bytes| has(field.data, bytes));
        match field.shown {
            Shown::Hex => has_bytes(),
            Shown::Binary => has_bytes() || has(&field.data.to_ascii_lowercase(), &self.text),
            Shown::Text(..) | Shown::Base64 => {
                let text = field.text().as_bytes().to_ascii_lowercase();
                let compact = self.compact_json.as_ref();
                let compact = compact.filter(|_| matches!(text.first(), Some(b'{' | b'[')));
                has(&text, &self.text) || compact.is_some_and(|compact| has(&text, compact))
            }
        }
    }

    fn matches_headers(&self, record: &Record<'_>) -> bool {
        let mut parts = record.headers.iter().flat_map(|h| h.value.iter().chain([&h.key]));
        self.in_headers && parts.any(|part| self.matches(&Decoded::guess(part)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Monotonic;

    use super::*;
    use crate::handlers::messages::decoders::Decoder;

    #[test]
    fn the_filter_matches_what_is_shown() {
        let long = 49_000_i64.to_be_bytes();
        for (decoder, data, text, want) in [
            (Decoder::Auto, &b"Hello"[..], "ELL", true),
            (Decoder::Auto, b"Hello", "48", false),
            (Decoder::Auto, br#"{"id":7}"#, r#""id": 7"#, true),
            (Decoder::Auto, b"\xffword", "WORD", true),
            (Decoder::Auto, &long, "BF 68", true),
            (Decoder::Auto, &long, "49000", false),
            (Decoder::Long, &long, "49000", true),
            (Decoder::Long, &long, "h", false),
            (Decoder::Long, b"text", "text", true),
            (Decoder::Hex, b"abc", "6263", true),
            (Decoder::Hex, b"abc", "abc", false),
            (Decoder::Base64, b"abc", "YWJj", true),
        ] {
            let field = FieldDecoder::new(decoder, None, &|| Monotonic::NEVER).decode(data, None);
            assert_eq!(Filter::new(text, "").matches(&field), want, "{decoder:?} {text}");
        }
    }

    #[test]
    fn decoded_text_counts_towards_the_size_of_a_response() {
        let value = Payload { text: Some("x".repeat(5000)), size: 4, ..Default::default() };
        let record = api::Record { value: Some(value), ..Default::default() };
        assert_eq!(Content::Record(Box::new(record)).bytes(), 5000 + 2 * PART_BYTES);
    }
}
