//! Formats records as Kafka's message formatters do.

mod internal;

use ottla_protocol::records::{Record, TimestampType};

use self::internal::{FORMATTERS, InternalFormatter};
use super::options::Options;
use super::terminal::is_terminal;
use crate::client::TopicPartition;
use crate::client::text::escape_json;
use crate::failure::{Failure, Outcome};
use crate::io::fields::Fields;

/// The Java package of Kafka's formatters.
const PACKAGE: &str = "org.apache.kafka.tools.consumer.";

/// The console consumers' `--formatter`.
#[derive(Debug)]
pub(super) struct Formatter {
    class: Class,
    is_for_terminal: bool,
}

#[derive(Debug)]
enum Class {
    Default(Fields),
    Internal(&'static InternalFormatter),
    NoOp,
}

impl Formatter {
    pub(super) fn new(options: &Options) -> Outcome<Self> {
        let formatter = |class| Self { class, is_for_terminal: is_terminal() };
        let class = options.value("formatter").unwrap_or("DefaultMessageFormatter");
        if class.ends_with("DefaultMessageFormatter") {
            return fields(options).map(Class::Default).map(formatter);
        }
        let name = class.trim_start_matches(PACKAGE);
        match FORMATTERS.iter().find(|known| known.0 == name) {
            Some(known) => Ok(formatter(Class::Internal(known))),
            None if name == "NoOpMessageFormatter" => Ok(formatter(Class::NoOp)),
            None => Err(Failure::Usage(format!(
                "unsupported formatter {class}: expected {PACKAGE}NAME, where NAME is one of \
                 DefaultMessageFormatter, NoOpMessageFormatter, {}",
                super::join_with(FORMATTERS.iter().map(|known| known.0), ", ")
            ))),
        }
    }

    /// Formats a record, which is escaped for a terminal. Only a share group has a `delivery_count`.
    pub(super) fn line(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
        delivery_count: Option<i16>,
    ) -> Outcome<Vec<u8>> {
        match &self.class {
            Class::Default(fields) => {
                let escaped = self.is_for_terminal.then(|| fields.escaped(record));
                fields.line(partition, escaped.as_ref().unwrap_or(record), kind, delivery_count)
            }
            Class::Internal(formatter) => {
                let line = formatter.line(record)?;
                if !self.is_for_terminal {
                    return Ok(line);
                }
                Ok(escape_json(&String::from_utf8_lossy(&line)).into_owned().into_bytes())
            }
            Class::NoOp => Ok(Vec::new()),
        }
    }
}

fn fields(options: &Options) -> Outcome<Fields> {
    let mut pairs = options.properties("formatter-config", &["property", "formatter-property"])?;
    for name in ["key-deserializer", "value-deserializer"] {
        let class = options.value(name).map(str::to_owned);
        pairs.extend(class.map(|class| (name.replace('-', "."), class)));
    }
    Fields::new(&pairs)
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use ottla_protocol::ids::{Offset, Timestamp};

    use super::super::console_consumer::SPEC;
    use super::*;

    fn line(properties: &[&str], value: Option<&'static [u8]>) -> Outcome<String> {
        line_for(false, properties, value)
    }

    fn line_for(
        is_for_terminal: bool,
        properties: &[&str],
        value: Option<&'static [u8]>,
    ) -> Outcome<String> {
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
        let line = Formatter { is_for_terminal, ..formatter }.line(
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
    fn a_terminal_gets_escaped_data_between_the_users_separators() {
        let (properties, value) = (["print.key=true", "line.separator=\n\n"], b"a\x1b[2J\nb");
        assert_eq!(line(&properties, Some(value)).unwrap(), "null\ta\x1b[2J\nb\n\n");
        assert_eq!(line_for(true, &properties, Some(value)).unwrap(), "null\ta\\u{1b}[2J\\nb\n\n");
        let short = ["value.deserializer=ShortDeserializer"];
        assert_eq!(line_for(true, &short, Some(&[0, 10])).unwrap(), "10\n");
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
