//! `kafka-console-producer`.

use std::borrow::Cow;
use std::io::{IsTerminal, Write};

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Record, RecordHeader};

use super::client_config::{Client, ClientConfig};
use super::options::{BOOTSTRAP_SERVER, BROKER_LIST, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, exit, parse, usage, validate};
use crate::client::Cluster;
use crate::client::produce::Producer;
use crate::failure::{Failure, Outcome, failed, print_tool_error};
use crate::io::input::{Lines, find_bytes};
use crate::pattern::Separator;
use crate::time::now_millis;

/// Options that set a producer property.
const PROPERTY_OPTIONS: [(&str, &str); 11] = [
    ("batch-size", "batch.size"),
    ("max-block-ms", "max.block.ms"),
    ("max-memory-bytes", "buffer.memory"),
    ("max-partition-memory-bytes", "batch.size"),
    ("message-send-max-retries", "retries"),
    ("metadata-expiry-ms", "metadata.max.age.ms"),
    ("request-required-acks", "acks"),
    ("request-timeout-ms", "request.timeout.ms"),
    ("retry-backoff-ms", "retry.backoff.ms"),
    ("socket-buffer-size", "send.buffer.bytes"),
    ("timeout", "linger.ms"),
];

pub(super) const SPEC: Spec = Spec {
    about: "Writes lines of standard input to a topic.",
    flags: &[("sync", "Send one record at a time, and exit at the first error")],
    values: &[
        ("batch-size", "Sets the producer's batch.size"),
        BOOTSTRAP_SERVER,
        BROKER_LIST,
        COMMAND_CONFIG,
        ("command-property", "A producer property, name=value; may be repeated"),
        ("line-reader", "The reader class; only Kafka's LineMessageReader is supported"),
        ("max-block-ms", "Sets the producer's max.block.ms"),
        ("max-memory-bytes", "Ignored: the Java producer's buffer.memory"),
        ("max-partition-memory-bytes", "Sets the producer's batch.size"),
        ("message-send-max-retries", "Sets the producer's retries"),
        ("metadata-expiry-ms", "Sets the producer's metadata.max.age.ms"),
        ("producer-property", "Deprecated: use --command-property"),
        ("producer.config", "Deprecated: use --command-config"),
        ("property", "Deprecated: use --reader-property"),
        ("reader-config", "A file of reader properties"),
        (
            "reader-property",
            "A reader property, name=value: parse.key, parse.headers, ignore.error (true or \
             false), key.separator, headers.delimiter, headers.separator, \
             headers.key.separator, null.marker",
        ),
        ("request-required-acks", "The required acknowledgements: all or -1 (the default), 1 or 0"),
        ("request-timeout-ms", "Sets the producer's request.timeout.ms"),
        ("retry-backoff-ms", "Sets the producer's retry.backoff.ms"),
        ("socket-buffer-size", "Ignored: the Java producer's send.buffer.bytes"),
        ("timeout", "Ignored: the Java producer's linger.ms"),
        ("topic", "The topic to write to; required"),
    ],
    optional: &[("compression-codec", "none, gzip, snappy, lz4 or zstd; gzip without a value")],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, options.missing(&["topic"]))?;
    if !options.has("bootstrap-server") {
        return usage(&SPEC, "Error while validating the bootstrap address\n");
    }
    if options
        .value("line-reader")
        .is_some_and(|class| class != "org.apache.kafka.tools.LineMessageReader")
    {
        return usage(&SPEC, "--line-reader supports only Kafka's LineMessageReader");
    }
    let lists = ["command-property", "producer-property", "property", "reader-property"];
    validate(&SPEC, options.repeated(&lists))?;
    exit(run(&options))
}

fn run(options: &Options) -> Outcome {
    let mut overrides =
        PROPERTY_OPTIONS.map(|(option, name)| (name, options.value(option))).to_vec();
    let codec = options.value("compression-codec").filter(|c| !c.is_empty()).unwrap_or("gzip");
    overrides.push(("compression.type", options.has("compression-codec").then_some(codec)));
    let mut config = ClientConfig::new(options, Client::Producer, &overrides)?;
    config.default_id = Some("console-producer");
    let (producer_config, mut settings) = config.producer()?;
    if options.has("sync") {
        settings.batch_bytes = Some(0);
    } else {
        settings.on_rejected = Some(print_rejection);
    }
    let reader = Reader::new(options)?;
    config.run(options, async |cluster, _| {
        let topic = options.value("topic").unwrap_or_default();
        let mut producer = Producer::with_settings(cluster, producer_config, settings).await?;
        let done = lines(&reader, topic, cluster, &mut producer).await;
        // Flush even after an invalid line, so that the records before it are sent.
        producer.flush(cluster).await.and(done)?;
        match (producer.rejected, producer.sent) {
            (0, _) => Ok(()),
            (rejected, sent) => {
                Err(failed(format_args!("{rejected} record(s) rejected, {sent} written")))
            }
        }
    })
}

fn print_rejection(failure: &Failure) {
    print_tool_error(format_args!(
        "ERROR Error when sending message: {}",
        error::with_class(failure)
    ));
}

/// Parses lines into records, like Kafka's `LineMessageReader`.
struct Reader {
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
    fn new(options: &Options) -> Outcome<Self> {
        let pairs = options.properties("reader-config", &["property", "reader-property"])?;
        let get = |name: &str, default: &str| pairs.get(name).unwrap_or(default).to_owned();
        let yes = |name: &str| get(name, "false").trim().eq_ignore_ascii_case("true");
        let separators = [
            ("headers.delimiter", unescape(get("headers.delimiter", "\t"))),
            ("headers.separator", unescape(get("headers.separator", ","))),
            ("headers.key.separator", unescape(get("headers.key.separator", ":"))),
            ("key.separator", unescape(get("key.separator", "\t"))),
        ];
        let null_marker = pairs.get("null.marker").map(str::to_owned);
        if let Some((one, other)) = equal(&separators, null_marker.as_ref()) {
            return Err(parse_error(&format!("{one} and {other} may not be equal")));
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

    fn record(&self, number: u64, line: &[u8]) -> Outcome<Record<'static>> {
        let mut rest = line;
        let mut headers = Vec::new();
        if self.parse_headers {
            let part =
                self.part(&mut rest, "headers delimiter", &self.headers_delimiter, number)?;
            if let Some(part) = part {
                headers = self.headers(part, number)?;
            }
        }
        let key = match self.parse_key {
            true => self.part(&mut rest, "key separator", &self.key_separator, number)?,
            false => None,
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
                Err(parse_error(&format!("No {what} found on line number {number}: '{rest}'")))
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
                    return Err(parse_error(&format!(
                        "No header key separator found in pair '{pair}' on line number {number}"
                    )));
                }
            };
            let marked = |text: &str| self.null_marker.as_deref() == Some(text);
            if value.is_some() && marked(key) {
                return Err(parse_error(&format!(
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

/// A parse error in the format of Kafka's tool.
fn parse_error(text: &str) -> Failure {
    Failure::Failed(format!("org.apache.kafka.common.KafkaException: {text}"))
}

/// Returns the names of two settings with the same value, which would make a line ambiguous. The last
/// separator, the key's, may equal a header separator but not the null marker.
fn equal<'a>(
    separators: &'a [(&'a str, String); 4],
    null_marker: Option<&'a String>,
) -> Option<(&'a str, &'a str)> {
    let [of_headers @ .., _] = separators;
    let marker = null_marker.map(|marker| ("null.marker", marker));
    let with_marker = marker
        .into_iter()
        .flat_map(|marker| separators.iter().map(move |(name, text)| (marker, (*name, text))));
    let pairs = of_headers.iter().enumerate().flat_map(|(at, (name, text))| {
        of_headers.iter().skip(at + 1).map(move |(other, its)| ((*name, text), (*other, its)))
    });
    let mut same = pairs.chain(with_marker).filter(|((_, text), (_, other))| text == other);
    same.next().map(|((one, _), (other, _))| (one, other))
}

/// Converts the two characters `\t` to a tab. Users expect this, although the shell and Kafka's tool do not.
fn unescape(text: String) -> String {
    if text == "\\t" { "\t".to_owned() } else { text }
}

async fn lines(
    reader: &Reader,
    topic: &str,
    cluster: &mut Cluster,
    producer: &mut Producer,
) -> Outcome {
    let stdin = std::io::stdin();
    let prompt = stdin.is_terminal();
    let mut input = Lines::new(stdin.lock());
    let mut number = 0;
    loop {
        if prompt {
            print!(">");
            let _ = std::io::stdout().flush();
        }
        let Some(line) = input.next()? else { return Ok(()) };
        // Java also treats a lone CR as a line ending.
        for text in line.text.split(|byte| *byte == b'\r') {
            number += 1;
            producer.append(cluster, topic, None, reader.record(number, text)?).await?;
        }
        if input.has_to_wait() {
            producer.flush(cluster).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(line: &str) -> Reader {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        Reader::new(&Options::parse(&SPEC, &words).unwrap()).unwrap()
    }

    #[test]
    fn headers_key_and_value_are_parted() {
        let reader = reader("--property parse.key=true --reader-property parse.headers=true");
        let record = reader.record(1, b"h:1,g:2\tk\tv\tw").unwrap();
        assert_eq!(record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(record.value.as_deref(), Some(&b"v\tw"[..]));
        assert_eq!(record.headers.len(), 2);
        let error = reader.record(2, b"h:1\tnokey").unwrap_err().to_string();
        assert!(error.ends_with("No key separator found on line number 2: 'nokey'"), "{error}");
    }

    #[test]
    fn the_marker_stands_for_null() {
        let reader = reader("--property parse.key=true --property null.marker=NIL");
        let record = reader.record(1, b"NIL\tNIL").unwrap();
        assert_eq!((record.key, record.value), (None, None));
    }

    #[test]
    fn headers_are_parted_as_by_kafkas_reader() {
        let read = |options: &str, line: &str| {
            let reader = reader(&format!("--reader-property parse.headers=true {options}"));
            let headers =
                reader.record(1, line.as_bytes()).map_err(|error| error.to_string())?.headers;
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let pair = |header: RecordHeader<'_>| {
                text(&header.key)
                    + &header.value.map_or("".to_owned(), |value| ":".to_owned() + &text(&value))
            };
            Ok::<_, String>(headers.into_iter().map(pair).collect::<Vec<_>>().join(" "))
        };
        let lenient = "--reader-property ignore.error=true";
        let marker = "--reader-property null.marker=NIL";
        for (options, line, want) in [
            ("", "a:1,b:2:3\tv", Ok("a:1 b:2:3")),
            ("", "a:1,,\tv", Ok("a:1")),
            ("", ",a:1\tv", Err("No header key separator found in pair '' on line number 1")),
            ("", "\tv", Err("No header key separator found in pair '' on line number 1")),
            (lenient, "a,b:2\tv", Ok("a b:2")),
            (lenient, "a:1", Ok("")),
            (marker, "NIL\tv", Ok("")),
            (marker, "a:NIL\tv", Ok("a")),
            (marker, "NIL:1\tv", Err("Header keys should not be equal to the null marker 'NIL'")),
            ("--reader-property headers.separator=[;.]", "a:1;b:2.c:3\tv", Ok("a:1 b:2 c:3")),
        ] {
            match (read(options, line), want) {
                (Err(error), Err(want)) => assert!(error.contains(want), "{error}"),
                (found, want) => {
                    assert_eq!(found, want.map(str::to_owned).map_err(str::to_owned), "{line}")
                }
            }
        }
    }

    #[test]
    fn equal_separators_are_rejected() {
        let made = |line: &str| {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            Reader::new(&Options::parse(&SPEC, &words).unwrap()).map(|_| ())
        };
        let property = "--reader-property";
        for (line, want) in [
            ("headers.delimiter=,", "headers.delimiter and headers.separator may not be equal"),
            ("headers.separator=:", "headers.separator and headers.key.separator may not be equal"),
            ("null.marker=,", "null.marker and headers.separator may not be equal"),
        ] {
            let error = made(&format!("{property} {line}")).unwrap_err().to_string();
            assert!(error.ends_with(want), "{error}");
        }
        assert!(
            made("--reader-property headers.delimiter=; --reader-property key.separator=;").is_ok()
        );
    }
}
