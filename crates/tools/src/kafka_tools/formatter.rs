//! Formats records as Kafka's `DefaultMessageFormatter` does.

use ottla_protocol::records::{Record, TimestampType};

use super::options::Options;
use crate::client::TopicPartition;
use crate::failed;
use crate::failure::{Failure, Outcome};

/// Formats records for the console consumer, like Kafka's `DefaultMessageFormatter`.
#[derive(Debug)]
pub(super) struct Formatter {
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
}

impl Deserializer {
    /// Selects a deserializer by its Java class name.
    fn of(class: &str) -> Outcome<Self> {
        let name = class.strip_prefix("org.apache.kafka.common.serialization.").unwrap_or(class);
        match name {
            "StringDeserializer" | "ByteArrayDeserializer" => Ok(Self::Bytes),
            "ShortDeserializer" => Ok(Self::Short),
            "IntegerDeserializer" => Ok(Self::Integer),
            "LongDeserializer" => Ok(Self::Long),
            _ => Err(Failure::Usage(format!(
                "{class} is not there: String, ByteArray, Short, Integer and LongDeserializer are"
            ))),
        }
    }

    fn text(self, bytes: &[u8]) -> Outcome<Vec<u8>> {
        let number = match self {
            Self::Bytes => return Ok(bytes.to_vec()),
            Self::Short => bytes.try_into().ok().map(i16::from_be_bytes).map(i64::from),
            Self::Integer => bytes.try_into().ok().map(i32::from_be_bytes).map(i64::from),
            Self::Long => bytes.try_into().ok().map(i64::from_be_bytes),
        };
        let count = bytes.len();
        let wrong = || failed(format!("{count} bytes are no number for {self:?}Deserializer"));
        Ok(number.ok_or_else(wrong)?.to_string().into_bytes())
    }
}

impl Formatter {
    pub(super) fn new(options: &Options) -> Outcome<Self> {
        let mut pairs =
            options.properties("formatter-config", &["property", "formatter-property"])?;
        for name in ["key-deserializer", "value-deserializer"] {
            let class = options.value(name).map(str::to_owned);
            pairs.extend(class.map(|class| (name.replace('-', "."), class)));
        }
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

    /// Formats a record with its separators. The result is empty if no field is selected. Only a share group
    /// has a `delivery_count`.
    pub(super) fn line(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
        delivery_count: Option<i16>,
    ) -> Outcome<Vec<u8>> {
        let mut parts: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = match kind {
                _ if record.timestamp.0 < 0 => "NO_TIMESTAMP".to_owned(),
                TimestampType::CreateTime => format!("CreateTime:{}", record.timestamp),
                TimestampType::LogAppendTime => format!("LogAppendTime:{}", record.timestamp),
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
            parts.push(match all.is_empty() {
                true => b"NO_HEADERS".to_vec(),
                false => all.join(self.headers_separator.as_bytes()),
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

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use ottla_protocol::ids::{Offset, Timestamp};

    use super::super::console_consumer::SPEC;
    use super::*;

    fn line(properties: &[&str], value: Option<&'static [u8]>) -> Outcome<String> {
        let words = properties.iter().flat_map(|pair| ["--formatter-property", pair]);
        let words: Vec<_> = words.map(str::to_owned).collect();
        let record = Record {
            offset: Offset(5),
            timestamp: Timestamp(7),
            key: None,
            value: value.map(Cow::Borrowed),
            headers: Vec::new(),
        };
        let formatter = Formatter::new(&Options::parse(&SPEC, &words).unwrap())?;
        let line = formatter.line(
            &TopicPartition::new("t", 0),
            &record,
            TimestampType::CreateTime,
            None,
        )?;
        Ok(String::from_utf8(line).unwrap())
    }

    #[test]
    fn a_line_has_what_was_asked_for() {
        for (properties, want) in [
            (&[][..], "v\n"),
            (&["print.value=false"], ""),
            (&["print.value=false", "print.key=true"], "null\n"),
            (&["print.key= TRUE", "key.separator=:", "null.literal=-", "line.separator=;"], "-:v;"),
            (
                &[
                    "print.timestamp=true",
                    "print.offset=true",
                    "print.epoch=true",
                    "print.headers=true",
                ],
                "CreateTime:7\tOffset:5\tEpoch:NOT_PRESENT\tNO_HEADERS\tv\n",
            ),
        ] {
            assert_eq!(line(properties, Some(b"v")).unwrap(), want, "{properties:?}");
        }
    }

    #[test]
    fn numbers_are_read_as_java_wrote_them() {
        let long = "value.deserializer=org.apache.kafka.common.serialization.LongDeserializer";
        assert_eq!(line(&[long], Some(&[255; 8])).unwrap(), "-1\n");
        assert_eq!(line(&[long], None).unwrap(), "null\n");
        assert!(line(&[long], Some(b"text")).is_err());
        assert_eq!(
            line(&["value.deserializer=ShortDeserializer"], Some(&[1, 0])).unwrap(),
            "256\n"
        );
        assert!(line(&["value.deserializer=com.example.Avro"], None).is_err());
    }
}
