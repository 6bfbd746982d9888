//! `kafka-console-share-consumer`.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use super::client_config::{Client, ClientConfig};
use super::console_consumer::{check_group, idle_max};
use super::formatter::Formatter;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, parse, validate};
use crate::client::consume::Next;
use crate::client::share::{AcknowledgeType, Delivery, ShareConsumer, ShareSink};
use crate::client::{Cluster, is_retriable};
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::io::output::Out;
use crate::runtime::until_signal;

/// The default of both `group.id` and `client.id`.
const DEFAULT_NAME: &str = "console-share-consumer";
/// How long the consumer may take to acknowledge and leave after a signal.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between polls during an outage that has outlasted the request timeout.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
/// Options that may be repeated.
const PROPERTIES: [&str; 4] =
    ["command-property", "consumer-property", "formatter-property", "property"];

pub(super) const SPEC: Spec = Spec {
    about: "Prints records of a topic as a member of a share group.",
    flags: &[
        ("enable-systest-events", "Print shutdown_complete after closing"),
        ("reject", "Reject the records instead of accepting them"),
        ("reject-message-on-error", "Reject a record that cannot be deserialized, and continue"),
        ("release", "Release the records instead of accepting them"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("command-property", "A consumer setting, name=value; may be repeated"),
        ("consumer-config", "Deprecated: use --command-config"),
        ("consumer-property", "Deprecated: use --command-property"),
        ("formatter", "One of Kafka's formatter classes; DefaultMessageFormatter by default"),
        ("formatter-config", "A properties file with formatter properties"),
        (
            "formatter-property",
            "A formatter property as in kafka-console-consumer, such as print.delivery=true",
        ),
        ("group", "The share group; console-share-consumer by default"),
        ("key-deserializer", "One of Kafka's deserializer classes, for keys"),
        ("max-messages", "Exit after this many records"),
        ("property", "Deprecated: use --formatter-property"),
        ("timeout-ms", "Exit when no record arrives for this many milliseconds"),
        ("topic", "The topic to consume"),
        ("value-deserializer", "One of Kafka's deserializer classes, for values"),
    ],
    optional: &[],
};

struct Printer<'a> {
    out: &'a mut Out,
    formatter: Formatter,
    acknowledgement: AcknowledgeType,
    should_reject_on_error: bool,
    count: u64,
    count_max: Option<u64>,
    idle_max: Option<Duration>,
    last_record: Instant,
}

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, usage_error(&options))?;
    exit(run(&options))
}

fn usage_error(options: &Options) -> Option<String> {
    if !options.has("topic") {
        return Some("--topic is a required argument".to_owned());
    }
    if options.has("reject") && options.has("release") {
        return Some("At most one of --reject and --release may be specified.".to_owned());
    }
    let renamed = [
        ("consumer-property", "command-property"),
        ("consumer-config", "command-config"),
        ("property", "formatter-property"),
    ];
    if let Some((old, new)) = renamed.iter().find(|(old, new)| options.has(old) && options.has(new))
    {
        return Some(format!("Options --{old} and --{new} cannot be specified together."));
    }
    (options.missing(&["bootstrap-server"])).or_else(|| options.repeated(&PROPERTIES))
}

fn run(options: &Options) -> Outcome {
    check_group(options)?;
    let mut config = ClientConfig::new(options, Client::Share, &[])?;
    let idle_max = idle_max(options)?;
    config.broker_wait = idle_max.unwrap_or(Duration::MAX);
    config.default_id = Some(DEFAULT_NAME);
    let consumer = ShareConsumer::new(config.share_consumer(options))?;
    let formatter = Formatter::new(options)?;
    // -1 means no limit; other negative numbers mean zero.
    let count_max = options.number::<i32>("max-messages")?.filter(|max| *max != -1);
    config.run(options, async |cluster, out| {
        let mut printer = Printer {
            out,
            formatter,
            acknowledgement: if options.has("reject") {
                AcknowledgeType::Reject
            } else if options.has("release") {
                AcknowledgeType::Release
            } else {
                AcknowledgeType::Accept
            },
            should_reject_on_error: options.has("reject-message-on-error"),
            count: 0,
            count_max: count_max.map(|max| u64::try_from(max).unwrap_or(0)),
            idle_max,
            last_record: Instant::now(),
        };
        let done = consume(consumer, cluster, &mut printer).await;
        print_tool_error(format_args!("Processed a total of {} messages", printer.count));
        if options.has("enable-systest-events") {
            out.line("shutdown_complete")?;
        }
        done
    })
}

/// Consumes until a limit or a signal. After a signal, the current poll finishes, so that its records are
/// acknowledged; a second signal ends that wait.
async fn consume(
    mut consumer: ShareConsumer,
    cluster: &mut Cluster,
    printer: &mut Printer<'_>,
) -> Outcome {
    let should_stop = Cell::new(false);
    let mut work = pin!(async {
        let mut done = Ok(());
        while !should_stop.get() && !printer.is_done() {
            done = consumer.poll(cluster, printer).await.map(drop);
            match &done {
                Ok(()) => {}
                Err(failure) if is_retriable(failure) => tokio::time::sleep(OUTAGE_PAUSE).await,
                Err(_) => break,
            }
        }
        if let Err(failure) = consumer.close(cluster).await {
            printer.warn(&failure);
        }
        done
    });
    let done = until_signal(&mut work).await;
    if matches!(done, Err(Failure::Signal(_))) {
        should_stop.set(true);
        // A failure of the last poll, or a second signal, takes the place of the first signal as the result.
        let remaining_work =
            async { tokio::time::timeout(CLOSE_TIMEOUT, work).await.unwrap_or(Ok(())) };
        until_signal(remaining_work).await?;
    }
    done
}

impl Printer<'_> {
    fn has_enough(&self) -> bool {
        self.count_max.is_some_and(|max| self.count >= max)
    }

    fn is_done(&self) -> bool {
        self.has_enough() || self.idle_max.is_some_and(|max| self.last_record.elapsed() >= max)
    }
}

impl ShareSink for Printer<'_> {
    fn record(&mut self, delivery: &Delivery<'_>) -> Outcome<(AcknowledgeType, Next)> {
        self.count += 1;
        let Delivery { partition, record, timestamp_type, count, .. } = *delivery;
        let line = self.formatter.line(partition, record, timestamp_type, Some(count));
        let acknowledgement = match line {
            Ok(line) => {
                self.out.raw(&line)?;
                self.out.end_line()?;
                self.acknowledgement
            }
            Err(failure) if self.should_reject_on_error => {
                let offset = record.offset;
                print_tool_error(format_args!("ERROR Rejecting {partition}@{offset}: {failure}"));
                AcknowledgeType::Reject
            }
            Err(failure) => return Err(failure),
        };
        self.last_record = Instant::now();
        Ok((acknowledgement, if self.has_enough() { Next::Enough } else { Next::More }))
    }

    fn flush(&mut self) -> Outcome {
        self.out.flush()
    }

    fn warn(&mut self, failure: &Failure) {
        print_tool_error(format_args!("WARN {failure}"));
    }
}
