//! The record filter of `topic consume --where` and of the console: conditions joined by `and`.
//!
//! A condition takes time linear in the size of a record, builds no tree, and copies at most one JSON string.

mod json;
mod number;
mod parse;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use chrono::{DateTime, FixedOffset};
use ottla_protocol::records::RecordHeader;

use self::number::Number;

/// Conditions that a record must all meet.
#[derive(Debug, Clone)]
pub struct RecordFilter(Vec<Condition>);

/// A part of a record that may need decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The record's key.
    Key,
    /// The record's value.
    Value,
}

#[derive(Debug, Clone)]
struct Condition {
    subject: Subject,
    operator: Operator,
    is_negated: bool,
    operand: Operand,
}

#[derive(Debug, Clone)]
enum Subject {
    /// The JSON field at a path, or the whole part if the path is empty.
    Data(Part, Vec<String>),
    Header(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Contains,
    /// Holds if the comparison has one of these results.
    Compares(&'static [Ordering]),
}

#[derive(Debug, Clone)]
enum Operand {
    Null,
    Number(Number),
    Text(String),
    /// Text in RFC 3339, which is compared as a time with data in that format.
    Time(DateTime<FixedOffset>, String),
}

/// The text of a member of a JSON object, without parsing it.
pub fn json_member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    json::find(object, &[name.to_owned()])
}

/// Returns the value of a header in which Spring for Apache Kafka writes a big-endian number.
fn spring_number(name: &str, value: &[u8]) -> Option<i64> {
    let field = name.strip_prefix("kafka_dlt-original-").or(name.strip_prefix("kafka_original-"))?;
    match field {
        "partition" => Some(i32::from_be_bytes(value.try_into().ok()?).into()),
        "offset" | "timestamp" => Some(i64::from_be_bytes(value.try_into().ok()?)),
        _ => None,
    }
}

fn parse_time(text: &[u8]) -> Option<DateTime<FixedOffset>> {
    DateTime::parse_from_rfc3339(str::from_utf8(text).ok()?).ok()
}

impl RecordFilter {
    /// Whether a condition needs this part.
    pub fn reads(&self, part: Part) -> bool {
        self.paths(part).next().is_some()
    }

    /// Whether a condition needs this part as JSON.
    pub fn reads_fields(&self, part: Part) -> bool {
        self.paths(part).any(|path| !path.is_empty())
    }

    /// The names of the headers that the conditions need.
    pub fn header_names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|condition| match &condition.subject {
            Subject::Header(name) => Some(name.as_str()),
            Subject::Data(..) => None,
        })
    }

    /// Whether a condition on one of the headers that `is_known` selects fails, whatever the rest of the record is.
    pub fn excludes(&self, headers: &[RecordHeader<'_>], is_known: impl Fn(&str) -> bool) -> bool {
        self.0.iter().any(|condition| match &condition.subject {
            Subject::Header(name) => {
                let is_met = || condition.holds_for_header(headers, name) != condition.is_negated;
                is_known(name) && !is_met()
            }
            Subject::Data(..) => false,
        })
    }

    /// Whether a record with this decoded key and value meets all conditions.
    pub fn matches(&self, [key, value]: [Option<&[u8]>; 2], headers: &[RecordHeader<'_>]) -> bool {
        self.0.iter().all(|condition| {
            let holds = match &condition.subject {
                Subject::Data(Part::Key, path) => condition.holds_at(key, path),
                Subject::Data(Part::Value, path) => condition.holds_at(value, path),
                Subject::Header(name) => condition.holds_for_header(headers, name),
            };
            holds != condition.is_negated
        })
    }

    fn paths(&self, part: Part) -> impl Iterator<Item = &[String]> {
        self.0.iter().filter_map(move |condition| match &condition.subject {
            Subject::Data(own, path) if *own == part => Some(path.as_slice()),
            _ => None,
        })
    }
}

impl Condition {
    fn holds_at(&self, data: Option<&[u8]>, path: &[String]) -> bool {
        let field = match path {
            [] => data,
            _ => data.and_then(|data| json::find(data, path)).filter(|field| *field != b"null"),
        };
        self.holds(field.map(json::unquote).as_deref())
    }

    fn holds_for_header(&self, headers: &[RecordHeader<'_>], name: &str) -> bool {
        let mut named = headers.iter().filter(|header| *header.key == *name.as_bytes()).peekable();
        if named.peek().is_none() {
            return self.holds(None);
        }
        named.any(|header| {
            let value = header.value.as_deref();
            match value.and_then(|value| spring_number(name, value)) {
                Some(number) => self.holds(Some(number.to_string().as_bytes())),
                None => self.holds_at(value, &[]),
            }
        })
    }

    /// Whether the comparison holds, before any negation. `data` is `None` if it is absent or null.
    fn holds(&self, data: Option<&[u8]>) -> bool {
        match (data, self.operator, &self.operand) {
            (None, _, Operand::Null) => true,
            (Some(data), Operator::Contains, Operand::Text(text)) => {
                // Starting a search takes time linear in the operand, so short chunks are skipped.
                let mut chunks = data.utf8_chunks().map(|chunk| chunk.valid());
                text.is_empty()
                    || chunks.any(|chunk| chunk.len() >= text.len() && chunk.contains(text))
            }
            (Some(data), Operator::Compares(results), Operand::Text(text)) => {
                results.contains(&data.cmp(text.as_bytes()))
            }
            (Some(data), Operator::Compares(results), Operand::Time(time, text)) => results
                .contains(
                    &parse_time(data)
                        .map_or_else(|| data.cmp(text.as_bytes()), |own| own.cmp(time)),
                ),
            (Some(data), Operator::Compares(results), Operand::Number(number)) => {
                Number::parse(data).is_some_and(|own| results.contains(&own.compare(number)))
            }
            _ => false,
        }
    }
}
