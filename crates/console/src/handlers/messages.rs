//! `GET topics/{topic}/messages`: reads and searches records, from a given position or the newest.
//!
//! A search may have to scan a whole topic. Each request scans a bounded part and returns where to continue
//! and how much remains, so that the page can show progress and stop at any time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_broker::Broker;
use ottla_client::admin::offsets::{IsolationLevel, OffsetSpec};
use ottla_client::consume::{Fetcher, Next, Sink};
use ottla_client::failure::Outcome;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::{BatchView, Record, TimestampType};

use super::{Context, Handled, Request};
use crate::api::{self, Header, Payload, Records};
use crate::error::ApiError;
use crate::schemas::{Described, Registry};

/// The default number of records in a response.
const RECORDS: usize = 50;
const RECORDS_MAX: usize = 1000;
/// The maximum number of records that one request scans.
const SCANNED_MAX: usize = 100_000;
const TIME_MAX_MS: i64 = 2000;
/// The bytes shown of each key, value and header, unless the request has `whole=true`.
const PREVIEW_BYTES: usize = 4 << 10;
const WHOLE_BYTES_MAX: usize = 4 << 20;
/// The approximate size limit of a response. The response ends after the record that crosses the limit.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The overhead added to a response's estimated size for each key, value, header key and header value.
const PART_BYTES: usize = 1200;
/// The maximum number of headers shown per record.
const HEADERS_MAX: usize = 1000;
/// The size limit of a decompressed batch. It is low because the console shares the broker's memory.
const INFLATED_BYTES_MAX: u64 = 32 << 20;

type Offsets = BTreeMap<TopicPartition, i64>;

/// A substring search in records, ignoring ASCII case. Without a `needle`, every record matches.
struct Search {
    needle: Option<Vec<u8>>,
    /// `key`, `value` or `headers`; any other text means all three.
    within: String,
}

/// The offsets that a request scans.
struct Range {
    from: Offsets,
    /// The end offsets at the start of the request. Later records are left for the next request.
    ends: Offsets,
    isolation: IsolationLevel,
    /// Whether the request is for the newest `limit` records across all partitions.
    is_newest: bool,
    limit: usize,
}

pub(super) async fn read(ctx: Context<'_>, topic: &str) -> Handled<Records> {
    let (request, broker) = (ctx.request, &ctx.console.cluster.broker);
    ctx.console.authenticator.check_may_read_records(ctx.caller, request.peer)?;
    let mut kafka = ctx.kafka().await?;
    let range = range(&mut kafka, request, topic).await?;
    let Range { ends, isolation, is_newest, limit, .. } = range;
    let needle = request.param("search").map(|text| text.as_bytes().to_ascii_lowercase());
    let within = request.param("in").unwrap_or("everywhere").to_owned();
    let is_whole = request.param("whole") == Some("true");
    let mut found = Collector {
        search: Search { needle, within },
        rows: Vec::new(),
        size: 0,
        limit,
        is_newest,
        bytes: if is_whole { WHOLE_BYTES_MAX } else { PREVIEW_BYTES },
        scanned: 0,
        registry: ctx.console.registry.as_ref(),
        until: broker.env().monotonic().plus_millis(TIME_MAX_MS),
        broker,
        ends: &ends,
    };
    let mut fetcher = Fetcher::new(range.from, isolation);
    while remaining(&fetcher.positions, &ends) > 0 && !found.is_done() {
        // Stop fetching partitions that have reached their end offset.
        fetcher.remove_finished(|partition, offset| {
            ends.get(partition).is_none_or(|end| offset >= *end)
        });
        if fetcher.poll(&mut kafka, Duration::ZERO, &mut found).await? == Next::Enough {
            break;
        }
    }
    let mut next: Offsets = ends.clone();
    next.extend(fetcher.positions.iter().map(|(partition, offset)| (partition.clone(), *offset)));
    if is_newest {
        found.keep_newest();
    }
    let remaining = remaining(&next, &ends);
    let next: Vec<_> = next.iter().map(|(p, offset)| format!("{}:{offset}", p.partition)).collect();
    let records = found.rows.into_iter().map(|found| found.row).collect();
    Ok(Records { records, next: next.join(","), scanned: found.scanned, remaining })
}

/// The number of offsets from `positions` to `ends`, summed over the partitions.
fn remaining(positions: &Offsets, ends: &Offsets) -> i64 {
    let count = |(partition, end): (&TopicPartition, &i64)| {
        positions.get(partition).map_or(0, |offset| (end - offset).max(0))
    };
    ends.iter().map(count).sum()
}

/// Resolves the query parameters to the offsets to scan.
async fn range(kafka: &mut Kafka, request: &Request, topic: &str) -> Handled<Range> {
    let mut partitions = kafka.partitions_of(&[topic.to_owned()]).await?;
    if let Some(only) = request.number::<i32>("partition")? {
        partitions.retain(|partition| partition.partition == only);
        if partitions.is_empty() {
            return Err(ApiError::not_found(&format!("partition {only} of topic {topic}")));
        }
    }
    let isolation = match request.param("isolation") {
        Some("committed") => IsolationLevel::ReadCommitted,
        _ => IsolationLevel::ReadUncommitted,
    };
    let starts = kafka.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let all: Vec<_> =
        partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    let ends = kafka.list_offsets(&all, isolation).await?;
    let ends: Offsets = ends.into_iter().filter_map(|(p, end)| Some((p, end?))).collect();
    let limit = request.number("limit")?.unwrap_or(RECORDS).min(RECORDS_MAX);
    let is_newest =
        request.param("at").is_none() && request.param("from").is_none_or(|from| from == "newest");
    let from = match request.param("at") {
        Some(offsets) => parse_offsets(topic, offsets)?,
        None if is_newest => before_end(&starts, &ends, limit),
        None => start_offsets(kafka, request, &partitions, &starts, &ends).await?,
    };
    let clamp = |(partition, offset): (TopicPartition, i64)| {
        let start = starts.get(&partition).copied()?;
        Some((partition, offset.max(start)))
    };
    let from = from.into_iter().filter_map(clamp).collect();
    Ok(Range { from, ends, isolation, is_newest, limit })
}

/// The offset `count` before the end of each partition, but not below its log start offset.
fn before_end(starts: &Offsets, ends: &Offsets, count: usize) -> Offsets {
    let count = i64::try_from(count).unwrap_or(i64::MAX);
    let start = |partition: &TopicPartition| starts.get(partition).copied().unwrap_or(0);
    ends.iter().map(|(p, end)| (p.clone(), end.saturating_sub(count).max(start(p)))).collect()
}

/// Resolves the `from` parameter: `start`, `end`, `offset:N` or `time:MS`.
async fn start_offsets(
    kafka: &mut Kafka,
    request: &Request,
    partitions: &[TopicPartition],
    starts: &Offsets,
    ends: &Offsets,
) -> Handled<Offsets> {
    let from = request.param("from").unwrap_or_default();
    let (kind, value) = from.split_once(':').unwrap_or((from, ""));
    let invalid =
        |expected: &str| ApiError::bad_request(format!("invalid from={from}: expected {expected}"));
    let number = || value.parse().map_err(|_| invalid(&format!("{kind}:N, where N is a number")));
    match kind {
        "start" => Ok(starts.clone()),
        "end" => Ok(ends.clone()),
        "offset" => {
            let offset = number()?;
            Ok(partitions.iter().map(|partition| (partition.clone(), offset)).collect())
        }
        "time" => {
            let found = kafka.list_offsets_at(partitions, OffsetSpec::Time(number()?)).await?;
            let mut offsets = ends.clone();
            offsets.extend(found);
            Ok(offsets)
        }
        _ => Err(invalid("newest, start, end, offset:N or time:MS")),
    }
}

/// Parses the `at` parameter, which is the `next` value of an earlier response.
fn parse_offsets(topic: &str, text: &str) -> Handled<Offsets> {
    let one = |part: &str| {
        let (partition, offset) = part.split_once(':')?;
        Some((TopicPartition::new(topic, partition.parse().ok()?), offset.parse().ok()?))
    };
    let offsets: Option<Offsets> = text.split(',').map(one).collect();
    offsets.ok_or_else(|| {
        ApiError::bad_request(format!("invalid at={text}: expected the `next` value of a response"))
    })
}

/// A matching record, with its estimated size in the response.
struct Match {
    row: api::Record,
    size: usize,
}

struct Collector<'a> {
    search: Search,
    rows: Vec<Match>,
    /// The estimated size of all `rows`.
    size: usize,
    limit: usize,
    /// Whether to keep the newest `limit` rows across partitions, instead of stopping after `limit` rows.
    is_newest: bool,
    bytes: usize,
    scanned: usize,
    registry: Option<&'a Registry>,
    until: Monotonic,
    broker: &'a Broker,
    /// The end offsets of the scan; later records are skipped.
    ends: &'a Offsets,
}

impl Collector<'_> {
    fn is_done(&self) -> bool {
        (self.rows.len() >= self.limit && !self.is_newest)
            || self.size >= RESPONSE_BYTES_MAX
            || self.scanned >= SCANNED_MAX
            || self.broker.env().monotonic() >= self.until
    }

    fn render(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        timestamp_type: TimestampType,
    ) -> api::Record {
        let raw = |data: &[u8]| raw_payload(data, self.bytes);
        let decode = |data: &[u8]| {
            let now = || self.broker.env().monotonic();
            match self.registry.and_then(|registry| registry.describe(data, now())) {
                Some(described) => with_schema(data, described, self.bytes),
                None => raw(data),
            }
        };
        let headers = record.headers.iter().take(HEADERS_MAX);
        let headers =
            headers.map(|h| Header { key: raw(&h.key), value: h.value.as_deref().map(raw) });
        api::Record {
            partition: partition.partition,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            is_log_append_time: timestamp_type == TimestampType::LogAppendTime,
            key: record.key.as_deref().map(decode),
            value: record.value.as_deref().map(decode),
            headers: headers.collect(),
            headers_omitted: record.headers.len().saturating_sub(HEADERS_MAX),
            too_large_until: None,
        }
    }

    fn keep_newest(&mut self) {
        self.rows
            .sort_by_key(|Match { row, .. }| Reverse((row.timestamp, row.offset, row.partition)));
        self.rows.truncate(self.limit);
        self.size = self.rows.iter().map(|found| found.size).sum();
    }
}

impl Sink for Collector<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        timestamp_type: TimestampType,
    ) -> Outcome<Next> {
        if self.ends.get(partition).is_some_and(|end| record.offset.0 >= *end) {
            return Ok(Next::More);
        }
        self.scanned += 1;
        if self.search.matches(record) {
            let row = self.render(partition, record, timestamp_type);
            let size = shown_bytes(record, self.bytes) + decoded_bytes(&row);
            self.size += size;
            self.rows.push(Match { row, size });
            if self.is_newest && self.rows.len() >= 2 * self.limit {
                self.keep_newest();
            }
        }
        Ok(if self.is_done() { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn inflated_bytes_max(&self) -> u64 {
        INFLATED_BYTES_MAX
    }

    /// Adds one placeholder row for the rest of the batch. A search also shows the placeholder, because the
    /// skipped records might have matched.
    fn skips_large_batch(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        batch: &BatchView<'_>,
    ) -> bool {
        let (header, offset) = (batch.header(), Offset(offset));
        let timestamp = header.max_timestamp;
        let record = Record { offset, timestamp, key: None, value: None, headers: Vec::new() };
        let mut row = self.render(partition, &record, header.timestamp_type());
        row.too_large_until = Some(header.next_offset().0 - 1);
        self.size += PART_BYTES;
        self.rows.push(Match { row, size: PART_BYTES });
        true
    }
}

impl Search {
    fn matches(&self, record: &Record<'_>) -> bool {
        let Some(needle) = &self.needle else { return true };
        let has = |bytes: Option<&[u8]>| {
            let mut windows = bytes.unwrap_or_default().windows(needle.len().max(1));
            windows.any(|window| window.eq_ignore_ascii_case(needle))
        };
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let in_headers =
            || record.headers.iter().any(|h| has(Some(&h.key)) || has(h.value.as_deref()));
        match self.within.as_str() {
            "key" => has(key),
            "value" => has(value),
            "headers" => in_headers(),
            _ => has(key) || has(value) || in_headers(),
        }
    }
}

/// The estimated size of a record in a response, with its key, value and headers each truncated to `bytes`.
fn shown_bytes(record: &Record<'_>, bytes: usize) -> usize {
    let part = |data: Option<&[u8]>| data.map_or(0, |data| data.len().min(bytes)) + PART_BYTES;
    let headers = record.headers.iter().take(HEADERS_MAX);
    let headers = headers.map(|header| part(Some(&header.key)) + part(header.value.as_deref()));
    part(record.key.as_deref()) + part(record.value.as_deref()) + headers.sum::<usize>()
}

/// The size of a row's key and value as decoded with a schema, which may far exceed the record's size.
fn decoded_bytes(row: &api::Record) -> usize {
    let decoded = row.key.iter().chain(&row.value).filter(|payload| payload.schema.is_some());
    decoded.filter_map(|payload| payload.text.as_deref()).map(str::len).sum()
}

/// Builds a payload with both the raw data in base64 and its decoded JSON, each truncated to `bytes`.
fn with_schema(data: &[u8], described: Described, bytes: usize) -> Payload {
    let base64 = Some(STANDARD.encode(data.get(..bytes).unwrap_or(data)));
    let (text, decode_error) = match described.value {
        Ok(mut text) => {
            text.truncate(text.floor_char_boundary(bytes));
            // Free the excess capacity: the response's size limit counts only the truncated text.
            text.shrink_to_fit();
            (Some(text), None)
        }
        Err(error) => (None, Some(error)),
    };
    Payload { text, base64, size: data.len(), schema: Some(described.schema), decode_error }
}

/// The first `bytes` of the data: as text if they are UTF-8, otherwise in base64.
fn raw_payload(data: &[u8], bytes: usize) -> Payload {
    let prefix = data.get(..bytes).unwrap_or(data);
    let text = match std::str::from_utf8(prefix) {
        Ok(text) => Some(text),
        // The truncation split a UTF-8 character, so drop the incomplete character.
        Err(error) if error.error_len().is_none() && prefix.len() < data.len() => {
            std::str::from_utf8(prefix.get(..error.valid_up_to()).unwrap_or_default()).ok()
        }
        Err(_) => None,
    };
    let base64 = text.is_none().then(|| STANDARD.encode(prefix));
    Payload { text: text.map(str::to_owned), base64, size: data.len(), ..Payload::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn utf8_is_shown_as_text_and_other_bytes_as_base64() {
        let part = |data: Option<&[u8]>, bytes| json!(data.map(|data| raw_payload(data, bytes)));
        assert_eq!(part(None, 9), Value::Null);
        assert_eq!(part(Some(b"ab"), 9), json!({"text": "ab", "size": 2}));
        assert_eq!(part(Some("aä".as_bytes()), 2), json!({"text": "a", "size": 3}));
        assert_eq!(part(Some(b"\xff"), 9), json!({"base64": "/w==", "size": 1}));
    }

    #[test]
    fn decoded_text_counts_towards_the_size_of_a_response() {
        let described = Described { schema: 1, value: Ok("x".repeat(5000)) };
        let (key, value) = (raw_payload(b"k", 9), with_schema(b"tiny", described, 4096));
        let row = api::Record { key: Some(key), value: Some(value), ..Default::default() };
        assert_eq!(decoded_bytes(&row), 4096);
    }

    #[test]
    fn the_next_value_of_a_response_is_parsed() {
        let offsets = parse_offsets("t", "0:5,3:7").unwrap();
        assert_eq!(offsets.get(&TopicPartition::new("t", 3)), Some(&7));
        assert!(parse_offsets("t", "0").is_err());
    }
}
