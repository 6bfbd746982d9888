//! Filters records, and formats those that match for a response.

use std::borrow::Cow;

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::fetched::Batch;
use ottla_client::filter::{Part, RecordFilter};
use ottla_protocol::records::{Record, TimestampType};
use ottla_schema::json_size::encoded_len;
use ottla_schema::records::{Clock, Permissions, Registry};

use super::decoders::{Decoded, FieldDecoder, Shown};
use super::export::{self, Format};
use super::filter::Filter;
use super::query::Query;
use crate::api::{self, Header};

/// The bytes shown of each key, value and header, unless the request has `whole=true`.
const PREVIEW_BYTES: usize = 4 << 10;
const WHOLE_BYTES_MAX: usize = 4 << 20;
/// The memory of a row or a header, apart from its text.
const PART_BYTES: usize = 256;
/// The maximum number of headers shown per record.
const HEADERS_MAX: usize = 1000;
/// JavaScript may round an integer of this magnitude or more.
const INEXACT_INTEGER_MIN: u64 = 1 << 53;

/// A record in a response.
pub(super) struct Row {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// The size as JSON, plus [`PART_BYTES`] for the row and each header.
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
    conditions: Option<RecordFilter>,
    keys: FieldDecoder<'a>,
    values: FieldDecoder<'a>,
    export: Option<Format>,
    isolation: IsolationLevel,
    field_bytes_max: usize,
    /// The size limit of a row as JSON.
    row_bytes_max: usize,
    /// The number of records that did not match, but had a key or value that failed to decode.
    pub(super) undecoded: usize,
}

impl<'a> RowBuilder<'a> {
    pub(super) fn new(
        query: &Query,
        registry: Option<&'a Registry>,
        clock: Clock<'a>,
        row_bytes_max: usize,
    ) -> Self {
        Self {
            filter: query.search.as_deref().map(|text| Filter::new(text, &query.within)),
            conditions: query.conditions.clone(),
            keys: FieldDecoder::new(query.key_decoder, registry, clock),
            values: FieldDecoder::new(query.value_decoder, registry, clock),
            export: query.export,
            isolation: query.isolation,
            row_bytes_max,
            field_bytes_max: if query.is_whole { WHOLE_BYTES_MAX } else { PREVIEW_BYTES },
            undecoded: 0,
        }
    }

    /// The topic's subjects select the context of a schema id.
    pub(super) fn for_topic(mut self, topic: &str, permissions: Permissions<'a>) -> Self {
        self.keys.set_topic(topic, "key", permissions);
        self.values.set_topic(topic, "value", permissions);
        self
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter.is_some() || self.conditions.is_some()
    }

    /// A low estimate of a record's size in an export, without formatting it; 0 if this is not an export.
    pub(super) fn exported_bytes(&self, record: &Record<'_>) -> usize {
        self.export.and(record.value.as_deref()).map_or(0, <[u8]>::len)
    }

    /// The row of a record; `None` if it does not match the filter.
    pub(super) fn record(
        &mut self,
        partition: i32,
        record: &Record<'_>,
        batch: &Batch<'_>,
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
        if let Some(conditions) = &self.conditions {
            searched_key = searched_key.or_else(|| conditions.reads(Part::Key).then(&mut key)?);
            searched_value =
                searched_value.or_else(|| conditions.reads(Part::Value).then(&mut value)?);
            let is_met =
                meets(conditions, [searched_key.as_ref(), searched_value.as_ref()], record);
            self.undecoded += usize::from(is_met.is_none());
            if is_met != Some(true) {
                return None;
            }
        }
        let (offset, timestamp) = (record.offset.0, record.timestamp.0);
        let empty = || Box::new(empty_record(partition, offset, timestamp, batch));
        let bytes_max = self.row_bytes_max;
        let measure = |content: Content| {
            Some(Row { offset, timestamp, bytes: content.bytes(bytes_max)?, content })
        };
        let fields = || [searched_key.or_else(key), searched_value.or_else(value)];
        let row = match self.export {
            Some(format) => {
                let line = match format {
                    Format::JsonLines => {
                        export::json_line(partition, record, batch.visibility, bytes_max)
                    }
                    Format::Csv => {
                        export::csv_line(partition, record, &fields(), bytes_max).map(|line| {
                            export::with_transaction(line, self.isolation, batch.visibility)
                        })
                    }
                };
                line.map(Content::Line).and_then(measure)
            }
            None => {
                // JSON takes six bytes for a control character, so a row may fit only with shorter fields.
                let fields = fields();
                [1, 4, 16].into_iter().find_map(|divisor| {
                    let (mut row, shown) = (empty(), self.field_bytes_max / divisor);
                    [row.key, row.value] =
                        fields.each_ref().map(|field| Some(field.as_ref()?.payload(shown)));
                    row.headers = show_headers(record, shown, WHOLE_BYTES_MAX / divisor);
                    row.headers_omitted = record.headers.len().saturating_sub(HEADERS_MAX);
                    measure(Content::Record(row))
                })
            }
        };
        Some(row.unwrap_or_else(|| placeholder(*empty(), offset)))
    }
}

/// Whether a record with this key and value meets the conditions; `None` if they need data that is not decoded.
fn meets(
    conditions: &RecordFilter,
    fields: [Option<&Decoded<'_>>; 2],
    record: &Record<'_>,
) -> Option<bool> {
    let mut compared = [None, None];
    for ((part, field), data) in [Part::Key, Part::Value].into_iter().zip(fields).zip(&mut compared)
    {
        let Some(field) = field else { continue };
        if !conditions.reads(part) {
            continue;
        }
        let is_text = matches!(field.shown, Shown::Text(..));
        if !is_text && (field.error.is_some() || conditions.reads_fields(part)) {
            return None;
        }
        *data = Some(match &field.shown {
            Shown::Text(_, text) => Cow::Borrowed(text.as_bytes()),
            Shown::Binary => Cow::Borrowed(field.data),
            Shown::Hex | Shown::Base64 if field.data.len() > WHOLE_BYTES_MAX => return None,
            Shown::Hex | Shown::Base64 => Cow::Owned(field.text().into_owned().into_bytes()),
        });
    }
    Some(conditions.matches(compared.each_ref().map(Option::as_deref), &record.headers))
}

/// The placeholder for the rest of a batch that is too large to decompress. A search also returns it, because
/// the skipped records might have matched.
pub(super) fn too_large(partition: i32, offset: i64, batch: &Batch<'_>) -> Row {
    let header = batch.view.header();
    placeholder(
        empty_record(partition, offset, header.max_timestamp.0, batch),
        header.last_offset().0,
    )
}

/// The row that stands in for the records from `record` to `last_offset`.
fn placeholder(mut record: api::Record, last_offset: i64) -> Row {
    record.too_large_until = Some(last_offset);
    let (offset, timestamp) = (record.offset, record.timestamp);
    Row { offset, timestamp, bytes: PART_BYTES, content: Content::Record(Box::new(record)) }
}

fn empty_record(partition: i32, offset: i64, timestamp: i64, batch: &Batch<'_>) -> api::Record {
    api::Record {
        partition,
        offset,
        timestamp,
        timestamp_text: (timestamp.unsigned_abs() >= INEXACT_INTEGER_MIN)
            .then(|| timestamp.to_string()),
        is_log_append_time: batch.view.header().timestamp_type() == TimestampType::LogAppendTime,
        transaction: batch.visibility.mark(),
        ..Default::default()
    }
}

/// The value of the last header with a name.
fn header<'r>(record: &'r Record<'_>, name: &str) -> Option<&'r [u8]> {
    record.headers.iter().rfind(|header| *header.key == *name.as_bytes())?.value.as_deref()
}

/// The first headers, with up to `bytes_max` of each key and value. After `bytes_left` in total, the remaining
/// ones are truncated to [`PART_BYTES`].
fn show_headers(record: &Record<'_>, bytes_max: usize, mut bytes_left: usize) -> Vec<Header> {
    let mut show = |data: &[u8]| {
        let shown = bytes_max.min(bytes_left.max(PART_BYTES));
        bytes_left = bytes_left.saturating_sub(shown.min(data.len()));
        Decoded::guess(data).payload(shown)
    };
    let headers = record.headers.iter().take(HEADERS_MAX);
    headers
        .map(|h| Header { key: show(&h.key), value: h.value.as_deref().map(&mut show) })
        .collect()
}

impl Content {
    /// The value for [`Row::bytes`]; `None` if the JSON exceeds `bytes_max`.
    fn bytes(&self, bytes_max: usize) -> Option<usize> {
        Some(match self {
            Self::Line(line) => encoded_len(line, bytes_max)? + PART_BYTES,
            Self::Record(record) => {
                encoded_len(record, bytes_max)? + (1 + record.headers.len()) * PART_BYTES
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoded_text_counts_towards_the_size_of_a_response_with_its_escapes() {
        let value = api::Payload { text: Some("\0".repeat(5000)), size: 4, ..Default::default() };
        let record = api::Record { value: Some(value), ..Default::default() };
        let size = serde_json::to_string(&record).unwrap().len();
        let content = Content::Record(Box::new(record));
        assert_eq!((content.bytes(size), content.bytes(size - 1)), (Some(size + PART_BYTES), None));
    }
}
