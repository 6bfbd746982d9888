//! `kafka-consumer-perf-test`.

use std::time::{Duration, Instant};

use ottla_protocol::records::{Record, TimestampType};

use super::client_config::{Client, ClientConfig};
use super::options::{BOOTSTRAP_SERVER, BROKER_LIST, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, invalid, parse, usage};
use crate::client::TopicPartition;
use crate::client::consume::{Next, Sink};
use crate::failure::{Failure, Outcome};
use crate::io::consume::{ReadOptions, Stop, read_topics};
use crate::io::output::Out;
use crate::time::{now_millis, show_millis};

pub(super) const SPEC: Spec = Spec {
    about: "Measures the throughput of a consumer.",
    flags: &[
        ("from-latest", "Start at the latest offset if there is no committed offset"),
        ("hide-header", "Omit the header line"),
        ("print-metrics", "Ignored: the tool has no client metrics"),
        ("show-detailed-stats", "Report after each --reporting-interval instead of at the end"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        BROKER_LIST,
        COMMAND_CONFIG,
        ("command-property", "A consumer property, name=value; may be repeated"),
        ("consumer.config", "Deprecated: use --command-config"),
        ("date-format", "Unsupported: times are yyyy-MM-dd HH:mm:ss:SSS, in UTC"),
        ("fetch-size", "Sets the consumer's max.partition.fetch.bytes"),
        ("group", "The consumer group to join"),
        ("include", "A regular expression for the topics to consume"),
        ("messages", "Deprecated: use --num-records"),
        ("num-records", "The number of records to consume; required"),
        ("reporting-interval", "The interval of --show-detailed-stats, in milliseconds"),
        ("socket-buffer-size", "Ignored: the Java consumer's receive.buffer.bytes"),
        ("threads", "Ignored, as in Kafka 3"),
        ("topic", "The topic to consume"),
    ],
    optional: &[(
        "timeout",
        "Exit when no record arrives for this many milliseconds; 10000 by default",
    )],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let (config, reading, meter) = match plan(&options) {
        Ok(plan) => plan,
        Err(Failure::Usage(error)) => return usage(&SPEC, &error),
        Err(failure) => return exit(Err(failure)),
    };
    exit(config.run(&options, async |cluster, out| {
        let mut meter = Meter { out: Some(out), ..meter };
        meter.header(options.has("hide-header"))?;
        read_topics(cluster, &reading, &mut meter).await?;
        meter.finish(options.value("timeout").unwrap_or("10000"))
    }))
}

fn plan<'a>(options: &Options) -> Outcome<(ClientConfig, ReadOptions, Meter<'a>)> {
    let wrong = |text: &str| Err(invalid(text));
    if let Some(error) = options.missing(&["bootstrap-server"]) {
        return wrong(&error);
    }
    if options.has("messages") == options.has("num-records") {
        return wrong(
            "Exactly one of the following arguments is required: [messages], [num-records]",
        );
    }
    if options.has("topic") == options.has("include") {
        return wrong("Exactly one of the following arguments is required: [topic], [include]");
    }
    if options.has("date-format") {
        return wrong("--date-format is unsupported: times are yyyy-MM-dd HH:mm:ss:SSS, in UTC");
    }
    let overrides = [
        ("auto.offset.reset", Some(if options.has("from-latest") { "latest" } else { "earliest" })),
        ("max.partition.fetch.bytes", options.value("fetch-size")),
        // Like Kafka's tool, never join the group of an application's properties file.
        ("group.id", Some("")),
    ];
    let mut config = ClientConfig::new(options, Client::Consumer, &overrides)?;
    config.broker_wait = Duration::from_millis(options.number("timeout")?.unwrap_or(10_000));
    config.default_id = Some("perf-consumer-client");
    let reading = config.consumer(options, Stop::Idle(config.broker_wait))?;
    let wanted = options.number("num-records")?.or(options.number("messages")?).unwrap_or(0);
    let interval = options.number("reporting-interval")?.unwrap_or(5000).max(1);
    let detailed = options.has("show-detailed-stats").then_some(Duration::from_millis(interval));
    Ok((config, reading, Meter::new(wanted, detailed)))
}

/// The records and bytes consumed since a point in time.
#[derive(Debug, Clone, Copy)]
struct Count {
    since: Instant,
    records: u64,
    bytes: u64,
}

/// Counts consumed records and reports the throughput.
struct Meter<'a> {
    /// The output; `None` until the client is connected.
    out: Option<&'a mut Out>,
    wanted: u64,
    /// The reporting interval. If `None`, one line is printed at the end.
    detailed: Option<Duration>,
    started_ms: i64,
    all: Count,
    window: Count,
    /// When the first record arrived. The time before that counts as partition lookup and group join.
    first: Option<Instant>,
}

impl Meter<'_> {
    fn new(wanted: u64, detailed: Option<Duration>) -> Self {
        let none = Count { since: Instant::now(), records: 0, bytes: 0 };
        let started_ms = now_millis();
        Self { out: None, wanted, detailed, started_ms, all: none, window: none, first: None }
    }

    fn line(&mut self, text: &str) -> Outcome {
        self.out.as_mut().map_or(Ok(()), |out| out.line(text))
    }

    fn header(&mut self, hidden: bool) -> Outcome {
        let rates = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, \
                     fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";
        match (hidden, self.detailed) {
            (true, _) => Ok(()),
            (false, None) => self.line(&format!("start.time, end.time, {rates}")),
            (false, Some(_)) => self.line(&format!("time, threadId, {rates}")),
        }
    }

    /// Formats the throughput columns. The fetch time excludes `joining`, the time to join the group.
    fn rates(&self, window: Count, joining: Duration) -> String {
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let elapsed = window.since.elapsed();
        let fetching = elapsed.saturating_sub(joining);
        let per = |amount: f64, time: Duration| amount / time.as_secs_f64().max(0.001);
        format!(
            "{:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}",
            mebibytes(self.all.bytes),
            per(mebibytes(window.bytes), elapsed),
            self.all.records,
            per(window.records as f64, elapsed),
            joining.as_millis(),
            fetching.as_millis(),
            per(mebibytes(window.bytes), fetching),
            per(window.records as f64, fetching),
        )
    }

    fn finish(&mut self, timeout: &str) -> Outcome {
        if self.all.records < self.wanted {
            self.line(&format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({timeout} \
                 ms) exceeded. You can use the --timeout option to increase the timeout."
            ))?;
        }
        if self.detailed.is_some() {
            return Ok(());
        }
        let joining = self.first.map_or(Duration::ZERO, |first| first - self.all.since);
        let rates = self.rates(self.all, joining);
        self.line(&format!("{}, {}, {rates}", date(self.started_ms), date(now_millis())))
    }
}

impl Sink for Meter<'_> {
    fn record(
        &mut self,
        _: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        let first = *self.first.get_or_insert_with(Instant::now);
        let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let bytes = (size(record.key.as_deref()) + size(record.value.as_deref())) as u64;
        for count in [&mut self.all, &mut self.window] {
            count.records += 1;
            count.bytes += bytes;
        }
        if self.detailed.is_some_and(|interval| self.window.since.elapsed() >= interval) {
            let joining = first.saturating_duration_since(self.window.since);
            let rates = self.rates(self.window, joining);
            self.line(&format!("{}, 0, {rates}", date(now_millis())))?;
            self.window = Count { since: Instant::now(), records: 0, bytes: 0 };
        }
        Ok(if self.all.records >= self.wanted { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        self.out.as_mut().map_or(Ok(()), |out| out.flush())
    }
}

/// Formats a time as `yyyy-MM-dd HH:mm:ss:SSS`.
fn date(millis: i64) -> String {
    show_millis(millis).trim_end_matches('Z').replace('T', " ").replace('.', ":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_the_form_of_kafkas_tool() {
        assert_eq!(date(1_797_542_515_851), "2026-12-17 21:21:55:851");
    }

    #[test]
    fn one_count_and_one_kind_of_topics_are_required() {
        let error = |line: &str| {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            plan(&Options::parse(&SPEC, &words).unwrap()).err().map(|failure| failure.to_string())
        };
        let base = "--bootstrap-server h:1";
        assert!(error(&format!("{base} --topic t")).unwrap().contains("[num-records]"));
        assert!(error(&format!("{base} --num-records 5")).unwrap().contains("[topic], [include]"));
        assert!(error(&format!("{base} --num-records 5 --topic t")).is_none());
        assert!(error("--num-records 5 --topic t").unwrap().contains("[bootstrap-server]"));
    }
}
