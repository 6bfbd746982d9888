//! Formats records as Kafka's message formatters do.

mod internal;

use ottla_protocol::records::{Record, TimestampType};

use self::internal::{FORMATTERS, InternalFormatter};
use super::options::Options;
use crate::client::TopicPartition;
use crate::failed;
use crate::failure::{Failure, Outcome};

/// The Java package of Kafka's formatters.
const PACKAGE: &str = "org.apache.kafka.tools.consumer.";

/// The console consumers' `--formatter`.
#[derive(Debug)]
pub(super) struct Formatter(Class);

#[derive(Debug)]
enum Class {
    Default(Fields),
    Internal(&'static InternalFormatter),
    NoOp,
}

/// Prints selected fields of a record, like Kafka's `DefaultMessageFormatter`.
#[derive(Debug)]
struct Fields {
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

impl Formatter {
    pub(super) fn new(options: &Options) -> Outcome<Self> {
        let class = options.value("formatter").unwrap_or("DefaultMessageFormatter");
        if class.ends_with("DefaultMessageFormatter") {
            return Fields::new(options).map(Class::Default).map(Self);
        }
        let name = class.trim_start_matches(PACKAGE);
        match FORMATTERS.iter().find(|known| known.0 == name) {
            Some(known) => Ok(Self(Class::Internal(known))),
            None if name == "NoOpMessageFormatter" => Ok(Self(Class::NoOp)),
            None => Err(Failure::Usage(format!(
                "unsupported formatter {class}: expected {PACKAGE}NAME, where NAME is one of \
                 DefaultMessageFormatter, NoOpMessageFormatter, {}",
                super::join_with(FORMATTERS.iter().map(|known| known.0), ", ")
            ))),
        }
    }

    /// Formats a record. Only a share group has a `delivery_count`.
    pub(super) fn line(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
        delivery_count: Option<i16>,
    ) -> Outcome<Vec<u8>> {
        match &self.0 {
            Class::Default(fields) => fields.line(partition, record, kind, delivery_count),
            Class::Internal(formatter) => formatter.line(record),
            Class::NoOp => Ok(Vec::new()),
        }
    }
}

impl Fields {
    fn new(options: &Options) -> Outcome<Self> {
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

    /// Formats a record with its separators. The result is empty if no field is selected.
    fn line(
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
    fn floats_have_javas_notation() {
        let all = [0.0, -2.5, 0.001, 1e7, 1.25e-4, f64::NAN, f64::NEG_INFINITY].map(java_float);
        assert_eq!(all.join(" "), "0.0 -2.5 0.001 1.0E7 1.25E-4 NaN -Infinity");
        assert_eq!(java_float(0.1_f32), "0.1");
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
