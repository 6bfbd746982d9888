//! Formats a record according to the console consumer's formatter properties.

use std::borrow::Cow;

use ottla_protocol::records::{Record, TimestampType};

use crate::client::TopicPartition;
use crate::client::text::escape;
use crate::failure::{Failure, Outcome, failed};
use crate::properties::Properties;

/// Prints selected fields of a record, like Kafka's `DefaultMessageFormatter`.
#[derive(Debug)]
pub(crate) struct Fields {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null: String,
    key_as: Deserializer,
    value_as: Deserializer,
    headers_as: Deserializer,
}

/// How to interpret the bytes of a key, value or header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deserializer {
    /// Prints the bytes unchanged.
    Bytes,
    Short,
    Integer,
    Long,
    Float,
    Double,
}

impl Fields {
    /// The properties that are true or false.
    pub(crate) const FLAGS: &[&str] = &[
        "print.timestamp",
        "print.partition",
        "print.offset",
        "print.delivery",
        "print.epoch",
        "print.headers",
        "print.key",
        "print.value",
    ];
    /// The other properties.
    pub(crate) const TEXTS: &[&str] = &[
        "key.separator",
        "line.separator",
        "headers.separator",
        "null.literal",
        "key.deserializer",
        "value.deserializer",
        "headers.deserializer",
    ];

    pub(crate) fn new(pairs: &Properties) -> Outcome<Self> {
        let get = |name: &str, default: &str| pairs.get(name).unwrap_or(default).to_owned();
        let yes = |name: &str, default| get(name, default).trim().eq_ignore_ascii_case("true");
        let bytes_as = |name: &str| Deserializer::of(&get(name, "StringDeserializer"));
        Ok(Self {
            timestamp: yes("print.timestamp", "false"),
            partition: yes("print.partition", "false"),
            offset: yes("print.offset", "false"),
            delivery: yes("print.delivery", "false"),
            epoch: yes("print.epoch", "false"),
            headers: yes("print.headers", "false"),
            key: yes("print.key", "false"),
            value: yes("print.value", "true"),
            key_separator: get("key.separator", "\t"),
            line_separator: get("line.separator", "\n"),
            headers_separator: get("headers.separator", ","),
            null: get("null.literal", "null"),
            key_as: bytes_as("key.deserializer")?,
            value_as: bytes_as("value.deserializer")?,
            headers_as: bytes_as("headers.deserializer")?,
        })
    }

    /// Copies a record for a terminal, with the control characters escaped in each part that is printed as text.
    pub(crate) fn escaped<'a>(&self, record: &Record<'a>) -> Record<'a> {
        let mut record = record.clone();
        let escape_as = |how: Deserializer, data: Option<&mut Cow<'a, [u8]>>| {
            if let (Deserializer::Bytes, Some(data)) = (how, data) {
                *data = escape(&String::from_utf8_lossy(data)).into_owned().into_bytes().into();
            }
        };
        escape_as(self.key_as, record.key.as_mut());
        escape_as(self.value_as, record.value.as_mut());
        for header in &mut record.headers {
            escape_as(Deserializer::Bytes, Some(&mut header.key));
            escape_as(self.headers_as, header.value.as_mut());
        }
        record
    }

    /// Formats a record with its separators. The result is empty if no field is selected.
    pub(crate) fn line(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
        delivery_count: Option<i16>,
    ) -> Outcome<Vec<u8>> {
        let mut parts: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = if record.timestamp.0 < 0 {
                "NO_TIMESTAMP".to_owned()
            } else {
                match kind {
                    TimestampType::CreateTime => format!("CreateTime:{}", record.timestamp),
                    TimestampType::LogAppendTime => format!("LogAppendTime:{}", record.timestamp),
                }
            };
            parts.push(kind.into_bytes());
        }
        if self.partition {
            parts.push(format!("Partition:{}", partition.partition).into_bytes());
        }
        if self.offset {
            parts.push(format!("Offset:{}", record.offset).into_bytes());
        }
        if self.delivery {
            let count = delivery_count.map_or_else(|| "NOT_PRESENT".to_owned(), |n| n.to_string());
            parts.push(format!("Delivery:{count}").into_bytes());
        }
        // Kafka's console consumers print `NOT_PRESENT`, whatever the batch contains.
        if self.epoch {
            parts.push(b"Epoch:NOT_PRESENT".to_vec());
        }
        let text = |bytes: Option<&[u8]>, how: Deserializer| match bytes {
            Some(bytes) => how.text(bytes),
            None => Ok(self.null.clone().into_bytes()),
        };
        if self.headers {
            let mut all = Vec::new();
            for header in &record.headers {
                let value = text(header.value.as_deref(), self.headers_as)?;
                all.push([&header.key, &b":"[..], &value].concat());
            }
            parts.push(if all.is_empty() {
                b"NO_HEADERS".to_vec()
            } else {
                all.join(self.headers_separator.as_bytes())
            });
        }
        if self.key {
            parts.push(text(record.key.as_deref(), self.key_as)?);
        }
        if self.value {
            parts.push(text(record.value.as_deref(), self.value_as)?);
        }
        let mut line = parts.join(self.key_separator.as_bytes());
        if !parts.is_empty() {
            line.extend_from_slice(self.line_separator.as_bytes());
        }
        Ok(line)
    }
}

impl Deserializer {
    /// Selects a deserializer by its Java class name.
    fn of(class: &str) -> Outcome<Self> {
        let name = class.strip_prefix("org.apache.kafka.common.serialization.").unwrap_or(class);
        match name {
            "StringDeserializer" | "ByteArrayDeserializer" | "UUIDDeserializer" => Ok(Self::Bytes),
            "ShortDeserializer" => Ok(Self::Short),
            "IntegerDeserializer" => Ok(Self::Integer),
            "LongDeserializer" => Ok(Self::Long),
            "FloatDeserializer" => Ok(Self::Float),
            "DoubleDeserializer" => Ok(Self::Double),
            _ => Err(Failure::Usage(format!(
                "unsupported deserializer {class}: expected Kafka's String, ByteArray, UUID, \
                 Short, Integer, Long, Float or DoubleDeserializer"
            ))),
        }
    }

    fn text(self, bytes: &[u8]) -> Outcome<Vec<u8>> {
        let number = match self {
            Self::Bytes => return Ok(bytes.to_vec()),
            Self::Short => bytes.try_into().map(|all| i16::from_be_bytes(all).to_string()),
            Self::Integer => bytes.try_into().map(|all| i32::from_be_bytes(all).to_string()),
            Self::Long => bytes.try_into().map(|all| i64::from_be_bytes(all).to_string()),
            Self::Float => bytes.try_into().map(f32::from_be_bytes).map(java_float),
            Self::Double => bytes.try_into().map(f64::from_be_bytes).map(java_float),
        };
        let count = bytes.len();
        let wrong = |_| failed(format!("{self:?}Deserializer cannot deserialize {count} bytes"));
        number.map(String::into_bytes).map_err(wrong)
    }
}

/// Formats a number like Java's `Double.toString`.
fn java_float<T: Into<f64> + Copy + std::fmt::Debug + std::fmt::UpperExp>(number: T) -> String {
    let size = number.into().abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}").replace("inf", "Infinity");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_have_javas_notation() {
        let all = [0.0, -2.5, 0.001, 1e7, 1.25e-4, f64::NAN, f64::NEG_INFINITY].map(java_float);
        assert_eq!(all.join(" "), "0.0 -2.5 0.001 1.0E7 1.25E-4 NaN -Infinity");
        assert_eq!(java_float(0.1_f32), "0.1");
    }
}
