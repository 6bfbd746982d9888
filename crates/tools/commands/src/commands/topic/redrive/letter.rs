//! Reads the origin from a dead letter's headers, and builds the record to write back.

use std::borrow::Cow;
use std::str::FromStr;

use ottla_protocol::records::{Record, RecordHeader};

use crate::client::TopicPartition;

/// Counts how often a record has been written back, in decimal digits.
const COUNT_HEADER: &str = "ottla.redrive.count";

/// The prefixes of the headers `topic`, `partition` and `offset`.
const CONVENTIONS: [(&str, Writer); 5] = [
    ("__dlq.errors.", Writer::ShareGroup),
    ("__streams.errors.", Writer::Streams),
    ("__connect.errors.", Writer::Connect),
    ("kafka_dlt-original-", Writer::Spring),
    // Spring's retry topics use these names.
    ("kafka_original-", Writer::Spring),
];

/// The prefixes of the other headers that describe a failure. A copy would mislead the next failure's handler.
const FAILURE_PREFIXES: [&str; 4] =
    ["kafka_dlt-", "kafka_exception-", "kafka_key-exception-", "retry_topic-"];

const TOPIC_LENGTH_MAX: usize = 249;

/// The program that has written a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// KIP-1191. The dead letter lacks the application's headers, and may lack the key and the value.
    ShareGroup,
    /// KIP-1034. The dead letter lacks the key and the value if Streams no longer had their bytes.
    Streams,
    Connect,
    /// The numbers in its headers are big-endian, not decimal. It serializes the listener's key and value again.
    Spring,
}

/// Where a dead letter claims to come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) writer: Writer,
    pub(super) topic: String,
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    /// The original's timestamp, which only Spring names.
    pub(super) timestamp: Option<i64>,
    /// The share group that failed to process the record.
    pub(super) group: Option<String>,
}

impl Writer {
    /// Whether a dead letter always has a key and a value if its original had them.
    pub(super) const fn copies_whole_record(self) -> bool {
        matches!(self, Self::Connect | Self::Spring)
    }
}

impl Origin {
    pub(super) fn position(&self) -> Option<(TopicPartition, i64)> {
        Some((TopicPartition::new(&self.topic, self.partition?), self.offset?))
    }

    /// The position for a message.
    pub(super) fn place(&self) -> String {
        let place = |(partition, offset)| format!("offset {offset} of {partition}");
        self.position().map_or_else(|| self.topic.clone(), place)
    }
}

/// Returns the origin that the last header with a topic names; `None` if there is no such header.
pub(super) fn origin(letter: &Record<'_>) -> Result<Option<Origin>, String> {
    let Some((prefix, writer)) = convention(letter) else { return Ok(None) };
    let value = |name: &str| last_value(letter, &format!("{prefix}{name}"));
    let invalid = |name: &str| format!("its header {prefix}{name} is missing or invalid");
    let long = |name: &str| match writer {
        Writer::Spring => value(name)?.try_into().ok().map(i64::from_be_bytes),
        Writer::ShareGroup | Writer::Streams | Writer::Connect => parse(value(name)?),
    };
    let topic = value("topic").and_then(parse::<String>).filter(|name| is_topic_name(name));
    let topic = topic.ok_or_else(|| invalid("topic"))?;
    let partition = value("partition").and_then(|bytes| match writer {
        Writer::Spring => bytes.try_into().ok().map(i32::from_be_bytes),
        Writer::ShareGroup | Writer::Streams | Writer::Connect => parse(bytes),
    });
    let needs_position = !writer.copies_whole_record();
    let expects_partition = needs_position || value("partition").is_some();
    let has_valid_partition = partition.is_some_and(|index| index >= 0);
    if expects_partition && !has_valid_partition {
        return Err(invalid("partition"));
    }
    let offset = long("offset").filter(|offset| *offset >= 0);
    if needs_position && offset.is_none() {
        return Err(invalid("offset"));
    }
    let timestamp = long("timestamp").filter(|time| writer == Writer::Spring && *time >= 0);
    let group = if writer == Writer::ShareGroup { value("group").and_then(parse) } else { None };
    Ok(Some(Origin { writer, topic, partition, offset, timestamp, group }))
}

fn convention(letter: &Record<'_>) -> Option<(&'static str, Writer)> {
    let of_topic = |header: &RecordHeader<'_>| {
        let prefix = header.key.strip_suffix(b"topic")?;
        CONVENTIONS.into_iter().find(|(known, _)| known.as_bytes() == prefix)
    };
    // Such a dead letter is no complete record, so it must not count as one without an origin.
    let lacks_topic = |(prefix, writer): &(&str, Writer)| {
        !writer.copies_whole_record()
            && letter.headers.iter().any(|it| it.key.starts_with(prefix.as_bytes()))
    };
    letter
        .headers
        .iter()
        .rev()
        .find_map(of_topic)
        .or_else(|| CONVENTIONS.into_iter().find(lacks_topic))
}

/// Whether the dead letters of share groups or of Streams have this header themselves.
pub(super) fn is_own_header(name: &str) -> bool {
    CONVENTIONS
        .iter()
        .any(|(prefix, writer)| !writer.copies_whole_record() && name.starts_with(prefix))
}

fn is_about_failure(name: &[u8]) -> bool {
    let mut prefixes = CONVENTIONS.into_iter().map(|(prefix, _)| prefix).chain(FAILURE_PREFIXES);
    prefixes.any(|prefix| name.starts_with(prefix.as_bytes()))
}

/// Removes the headers that describe a dead letter's origin and failure.
pub(super) fn without_failure(mut letter: Record<'_>) -> Record<'_> {
    letter.headers.retain(|header| !is_about_failure(&header.key));
    letter
}

/// Increments the header that counts the redrives, and moves it to the end.
pub(super) fn count_redrive(record: &mut Record<'_>) {
    let count =
        last_value(record, COUNT_HEADER).and_then(parse::<u64>).unwrap_or(0).saturating_add(1);
    record.headers.retain(|header| *header.key != *COUNT_HEADER.as_bytes());
    let value = Some(Cow::Owned(count.to_string().into_bytes()));
    record.headers.push(RecordHeader { key: Cow::Borrowed(COUNT_HEADER.as_bytes()), value });
}

fn last_value<'a>(record: &'a Record<'_>, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| *header.key == *name.as_bytes())?.value.as_deref()
}

fn parse<T: FromStr>(bytes: &[u8]) -> Option<T> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn is_topic_name(name: &str) -> bool {
    (1..=TOPIC_LENGTH_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};
    use ottla_testkit::Rng;

    use super::*;

    fn letter(headers: &[(&str, &[u8])]) -> Record<'static> {
        let header = |(key, value): &(&str, &[u8])| RecordHeader {
            key: key.as_bytes().to_vec().into(),
            value: Some(value.to_vec().into()),
        };
        Record {
            offset: Offset::ZERO,
            timestamp: Timestamp(0),
            key: None,
            value: None,
            headers: headers.iter().map(header).collect(),
        }
    }

    fn read(headers: &[(&str, &[u8])]) -> String {
        match origin(&letter(headers)) {
            Ok(Some(found)) => format!("{} {:?} {:?}", found.topic, found.partition, found.offset),
            Ok(None) => "none".to_owned(),
            Err(reason) => reason,
        }
    }

    #[test]
    fn each_convention_names_its_origin_and_the_last_one_wins() {
        let share: [(&str, &[u8]); 3] = [
            ("__dlq.errors.topic", b"a"),
            ("__dlq.errors.partition", b"1"),
            ("__dlq.errors.offset", b"7"),
        ];
        let spring: [(&str, &[u8]); 2] =
            [("kafka_dlt-original-topic", b"b"), ("kafka_dlt-original-partition", &[0, 0, 1, 2])];
        assert_eq!(read(&share), "a Some(1) Some(7)");
        assert_eq!(read(&[&share[..], &spring].concat()), "b Some(258) None");
        assert_eq!(
            read(&[("__connect.errors.topic", b"c"), ("__connect.errors.partition", b"3")]),
            "c Some(3) None"
        );
        assert_eq!(read(&[("kafka_original-topic", b"d")]), "d None None");
        assert_eq!(read(&[("topic", b"e")]), "none");
    }

    #[test]
    fn a_malformed_origin_is_an_error() {
        let topic: (&str, &[u8]) = ("__dlq.errors.topic", b"a");
        for (headers, name) in [
            (vec![("__dlq.errors.offset", &b"7"[..])], "__dlq.errors.topic"),
            (vec![("__connect.errors.topic", b"a; rm -rf")], "__connect.errors.topic"),
            (vec![topic, ("__dlq.errors.partition", b"-1")], "__dlq.errors.partition"),
            (vec![topic, ("__dlq.errors.partition", b"0")], "__dlq.errors.offset"),
            (
                vec![("kafka_original-topic", b"a"), ("kafka_original-partition", b"1")],
                "kafka_original-partition",
            ),
        ] {
            assert_eq!(read(&headers), format!("its header {name} is missing or invalid"));
        }
    }

    #[test]
    fn a_redriven_record_names_no_origin_and_keeps_the_applications_headers() {
        let names = CONVENTIONS.map(|(prefix, _)| prefix);
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let pairs: Vec<_> = (0..rng.below(8))
                .map(|_| {
                    let prefix = if rng.chance(1, 3) { "app." } else { *rng.pick(&names) };
                    let name = format!("{prefix}{}", rng.pick(&["topic", "partition", "offset"]));
                    let length = rng.below(6) as usize;
                    (
                        name,
                        if rng.chance(1, 2) {
                            rng.bytes(length)
                        } else {
                            length.to_string().into_bytes()
                        },
                    )
                })
                .collect();
            let mut headers: Vec<_> =
                pairs.iter().map(|(name, value)| (name.as_str(), &value[..])).collect();
            let mut record = letter(&headers);
            if let Ok(Some(found)) = origin(&record) {
                assert!(
                    is_topic_name(&found.topic) && found.partition.unwrap_or(0) >= 0,
                    "seed {seed}"
                );
            }
            record = without_failure(record);
            count_redrive(&mut record);
            count_redrive(&mut record);
            headers.retain(|(name, _)| name.starts_with("app."));
            headers.push((COUNT_HEADER, b"2"));
            assert_eq!((origin(&record), record), (Ok(None), letter(&headers)), "seed {seed}");
        }
    }
}
