//! `kafka-console-producer`.

use std::io::{IsTerminal, Write};

use super::client_config::{Client, ClientConfig};
use super::options::{BOOTSTRAP_SERVER, BROKER_LIST, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, exit, parse, usage, validate};
use crate::client::Cluster;
use crate::client::produce::Producer;
use crate::failure::{Failure, Outcome, failed, print_tool_error};
use crate::io::input::Lines;
use crate::io::line_reader::Reader;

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
        settings.buffer_bytes = 0;
    } else {
        settings.on_rejected = Some(print_rejection);
    }
    let reader = line_reader(options)?;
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

fn line_reader(options: &Options) -> Outcome<Reader> {
    Reader::new(&options.properties("reader-config", &["property", "reader-property"])?)
        .map_err(parse_error)
}

/// A parse error in the format of Kafka's tool.
fn parse_error(failure: Failure) -> Failure {
    match failure {
        Failure::Failed(text) => {
            failed(format_args!("org.apache.kafka.common.KafkaException: {text}"))
        }
        other => other,
    }
}

async fn lines(
    reader: &Reader,
    topic: &str,
    cluster: &mut Cluster,
    producer: &mut Producer,
) -> Outcome {
    let stdin = std::io::stdin();
    let prompt = stdin.is_terminal();
    let mut input = Lines::new(stdin);
    let mut number = 0;
    loop {
        if prompt {
            print!(">");
            let _ = std::io::stdout().flush();
        }
        if input.has_to_wait() {
            let mut line = std::pin::pin!(input.await_line());
            input = match producer.flush_until(cluster, line.as_mut()).await? {
                Some(input) => input?,
                None => line.await?,
            };
        }
        let Some(line) = input.next()? else { return Ok(()) };
        // Java also treats a lone CR as a line ending.
        for text in line.text.split(|byte| *byte == b'\r') {
            number += 1;
            producer
                .append(cluster, topic, None, reader.record(number, text).map_err(parse_error)?)
                .await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::RecordHeader;

    use super::*;

    fn reader(line: &str) -> Reader {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        line_reader(&Options::parse(&SPEC, &words).unwrap()).unwrap()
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
            line_reader(&Options::parse(&SPEC, &words).unwrap()).map(|_| ())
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
