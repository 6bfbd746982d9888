//! Format strings for consumed records, with the common placeholders of rpk and kcat.

use std::str::FromStr;

use ottla_protocol::records::Record;

use crate::client::TopicPartition;
use crate::client::text::escape;

/// A parsed format string.
#[derive(Debug, Clone)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone, Copy)]
enum Part {
    Literal(char),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    KeySize,
    Value,
    ValueSize,
    Headers,
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('%') {
            return Err("expected a placeholder such as %v; for JSON, use -o json".to_owned());
        }
        let (mut letters, mut parts) = (text.chars().peekable(), Vec::new());
        while let Some(letter) = letters.next() {
            if !matches!(letter, '%' | '\\') {
                parts.push(Part::Literal(letter));
                continue;
            }
            let name =
                letters.next().ok_or_else(|| format!("nothing follows the last {letter}"))?;
            parts.push(match (letter, name) {
                ('%', '%') | ('\\', '\\') => Part::Literal(letter),
                ('\\', 'n') => Part::Literal('\n'),
                ('\\', 'r') => Part::Literal('\r'),
                ('\\', 't') => Part::Literal('\t'),
                ('%', _) if letters.peek() == Some(&'{') => {
                    return Err(format!("%{name}{{...}}: modifiers are not supported"));
                }
                ('%', 't') => Part::Topic,
                ('%', 'p') => Part::Partition,
                ('%', 'o') => Part::Offset,
                ('%', 'd') => Part::Timestamp,
                ('%', 'k') => Part::Key,
                ('%', 'K') => Part::KeySize,
                ('%', 'v' | 's') => Part::Value,
                ('%', 'V' | 'S') => Part::ValueSize,
                ('%', 'h') => Part::Headers,
                _ => {
                    return Err(format!(
                        "unknown placeholder {letter}{name}; expected %t, %p, %o, %d, %k, %K, %v, \
                         %V, %h, %%, \\n, \\r, \\t or \\\\"
                    ));
                }
            });
        }
        Ok(Self(parts))
    }
}

impl Template {
    /// Formats a record. A null key or value is empty, with size -1. The record's bytes are escaped only for
    /// a terminal.
    pub(crate) fn render(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        is_for_terminal: bool,
    ) -> Vec<u8> {
        let data = |bytes: Option<&[u8]>| match bytes.unwrap_or_default() {
            bytes if is_for_terminal => escape(&String::from_utf8_lossy(bytes)).as_bytes().to_vec(),
            bytes => bytes.to_vec(),
        };
        let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64).to_string();
        let part = |part: &Part| match part {
            Part::Literal(letter) => letter.to_string().into_bytes(),
            Part::Topic => partition.topic.clone().into_bytes(),
            Part::Partition => partition.partition.to_string().into_bytes(),
            Part::Offset => record.offset.0.to_string().into_bytes(),
            Part::Timestamp => record.timestamp.0.to_string().into_bytes(),
            Part::Key => data(record.key.as_deref()),
            Part::KeySize => size(record.key.as_deref()).into_bytes(),
            Part::Value => data(record.value.as_deref()),
            Part::ValueSize => size(record.value.as_deref()).into_bytes(),
            Part::Headers => {
                let pairs = record.headers.iter().map(|header| {
                    [data(Some(&header.key)), data(header.value.as_deref())].join(&b'=')
                });
                pairs.collect::<Vec<_>>().join(&b',')
            }
        };
        self.0.iter().flat_map(part).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};
    use ottla_protocol::records::RecordHeader;

    use super::*;

    #[test]
    fn placeholders_are_filled_and_only_a_terminal_gets_escapes() {
        let header = RecordHeader { key: b"h"[..].into(), value: Some(b"1"[..].into()) };
        let record = Record {
            offset: Offset(7),
            timestamp: Timestamp(9),
            key: None,
            value: Some(b"\x1b[2J"[..].into()),
            headers: vec![header.clone(), header],
        };
        let template: Template = r"%t/%p@%o %d [%k]%K %h 100%%\t%V:%v\n".parse().unwrap();
        let render = |is_for_terminal| {
            let bytes = template.render(&TopicPartition::new("t", 3), &record, is_for_terminal);
            String::from_utf8(bytes).unwrap()
        };
        assert_eq!(render(false), "t/3@7 9 []-1 h=1,h=1 100%\t4:\x1b[2J\n");
        assert!(render(true).ends_with("\t4:\\u{1b}[2J\n"));
        for invalid in ["json", "%", "%v\\", "%x", "%v{hex}"] {
            assert!(invalid.parse::<Template>().is_err(), "{invalid}");
        }
    }
}
