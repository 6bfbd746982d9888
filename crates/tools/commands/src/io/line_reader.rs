//! Parses a line according to the console producer's reader properties.

use std::borrow::Cow;

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Record, RecordHeader};

use super::input::find_bytes;
use crate::failure::{Outcome, failed};
use crate::pattern::Separator;
use crate::properties::Properties;
use crate::time::now_millis;

/// Parses lines into records, like Kafka's `LineMessageReader`.
pub(crate) struct Reader {
    parse_key: bool,
    parse_headers: bool,
    ignore_error: bool,
    key_separator: String,
    headers_delimiter: String,
    headers_separator: Separator,
    headers_key_separator: String,
    null_marker: Option<String>,
}

impl Reader {
    /// The properties that are true or false.
    pub(crate) const FLAGS: &[&str] = &["parse.key", "parse.headers", "ignore.error"];
    /// The other properties.
    pub(crate) const TEXTS: &[&str] = &[
        "key.separator",
        "headers.delimiter",
        "headers.separator",
        "headers.key.separator",
        "null.marker",
    ];

    pub(crate) fn new(pairs: &Properties) -> Outcome<Self> {
        let get = |name: &str, default: &str| pairs.get(name).unwrap_or(default).to_owned();
        let yes = |name: &str| get(name, "false").trim().eq_ignore_ascii_case("true");
        let separators = [
            ("headers.delimiter", unescape(get("headers.delimiter", "\t"))),
            ("headers.separator", unescape(get("headers.separator", ","))),
            ("headers.key.separator", unescape(get("headers.key.separator", ":"))),
            ("key.separator", unescape(get("key.separator", "\t"))),
        ];
        let null_marker = pairs.get("null.marker").map(str::to_owned);
        if let Some((one, other)) = equal_settings(&separators, null_marker.as_deref()) {
            return Err(failed(format!("{one} and {other} may not be equal")));
        }
        let [headers_delimiter, headers_separator, headers_key_separator, key_separator] =
            separators.map(|(_, value)| value);
        Ok(Self {
            parse_key: yes("parse.key"),
            parse_headers: yes("parse.headers"),
            ignore_error: yes("ignore.error"),
            key_separator,
            headers_delimiter,
            headers_separator: Separator::new(&headers_separator)?,
            headers_key_separator,
            null_marker,
        })
    }

    pub(crate) fn record(&self, number: u64, line: &[u8]) -> Outcome<Record<'static>> {
        let mut rest = line;
        let mut headers = Vec::new();
        if self.parse_headers {
            let part =
                self.part(&mut rest, "headers delimiter", &self.headers_delimiter, number)?;
            if let Some(part) = part {
                headers = self.headers(part, number)?;
            }
        }
        let key = if self.parse_key {
            self.part(&mut rest, "key separator", &self.key_separator, number)?
        } else {
            None
        };
        let marked = |bytes: &[u8]| self.null_marker.as_deref().map(str::as_bytes) == Some(bytes);
        let owned = |bytes: &[u8]| (!marked(bytes)).then(|| Cow::Owned(bytes.to_vec()));
        Ok(Record {
            offset: Offset::ZERO,
            timestamp: Timestamp(now_millis()),
            key: key.and_then(owned),
            value: owned(rest),
            headers,
        })
    }

    /// Splits off the bytes of `rest` before `separator`; `None` if there is none and `ignore.error` is set.
    fn part<'a>(
        &self,
        rest: &mut &'a [u8],
        what: &str,
        separator: &str,
        number: u64,
    ) -> Outcome<Option<&'a [u8]>> {
        // An empty separator matches at the start.
        let at =
            if separator.is_empty() { Some(0) } else { find_bytes(rest, separator.as_bytes()) };
        match at {
            Some(at) => {
                let (part, tail) = rest.split_at(at);
                *rest = tail.get(separator.len()..).unwrap_or_default();
                Ok(Some(part))
            }
            None if self.ignore_error => Ok(None),
            None => {
                let rest = String::from_utf8_lossy(rest);
                Err(failed(format!("No {what} found on line number {number}: '{rest}'")))
            }
        }
    }

    fn headers(&self, part: &[u8], number: u64) -> Outcome<Vec<RecordHeader<'static>>> {
        let text = String::from_utf8_lossy(part);
        if self.null_marker.as_deref() == Some(&*text) {
            return Ok(Vec::new());
        }
        let header = |pair: &str| {
            let (key, value) = match pair.split_once(&self.headers_key_separator) {
                Some((key, value)) => (key, Some(value)),
                None if self.ignore_error => (pair, None),
                None => {
                    return Err(failed(format!(
                        "No header key separator found in pair '{pair}' on line number {number}"
                    )));
                }
            };
            let marked = |text: &str| self.null_marker.as_deref() == Some(text);
            if value.is_some() && marked(key) {
                return Err(failed(format!(
                    "Header keys should not be equal to the null marker '{key}' as they can't be null"
                )));
            }
            let value = value.filter(|value| !marked(value));
            Ok(RecordHeader {
                key: Cow::Owned(key.as_bytes().to_vec()),
                value: value.map(|value| Cow::Owned(value.as_bytes().to_vec())),
            })
        };
        self.headers_separator.split(&text)?.into_iter().map(header).collect()
    }
}

/// Returns the names of two settings with the same value, which would make a line ambiguous. The last
/// separator, the key's, may equal a header separator but not the null marker.
fn equal_settings<'a>(
    separators: &[(&'a str, String); 4],
    null_marker: Option<&str>,
) -> Option<(&'a str, &'a str)> {
    let [of_headers @ .., _] = separators;
    for (at, (name, text)) in of_headers.iter().enumerate() {
        for (other_name, other_text) in of_headers.iter().skip(at + 1) {
            if text == other_text {
                return Some((*name, *other_name));
            }
        }
    }
    let marker = null_marker?;
    let (name, _) = separators.iter().find(|(_, text)| text == marker)?;
    Some(("null.marker", *name))
}

/// Converts the two characters `\t` to a tab. Users expect this, although the shell and Kafka's tool do not.
fn unescape(text: String) -> String {
    if text == "\\t" { "\t".to_owned() } else { text }
}
