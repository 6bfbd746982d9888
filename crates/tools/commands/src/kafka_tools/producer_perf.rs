//! `kafka-producer-perf-test`.

mod meter;

use std::borrow::Cow;
use std::time::Duration;

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::Record;

use self::meter::Meter;
use super::client_config::{Client, ClientConfig};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, long_names};
use super::{Exit, exit, invalid, parse, usage};
use crate::client::Cluster;
use crate::client::produce::{Producer, ProducerConfig, ProducerSettings};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::time::now_millis;

pub(super) const SPEC: Spec = Spec {
    about: "Measures the throughput and latency of a producer with one request in flight.",
    flags: &[
        ("payload-monotonic", "Use increasing integers as values"),
        ("print-metrics", "Ignored: the tool has no client metrics"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("command-property", "One or more producer properties, name=value"),
        ("key-distribution", "none (the default), or with --record-key-range: range, random"),
        ("num-records", "The number of records to produce; required"),
        ("payload-delimiter", "The delimiter in --payload-file; a newline by default"),
        ("payload-file", "A file of values to choose from at random"),
        ("producer-props", "Deprecated: use --command-property"),
        ("producer.config", "Deprecated: use --command-config"),
        ("random-seed", "The seed for random keys and values"),
        ("record-key-range", "The number of distinct keys"),
        ("record-size", "The size of each value in bytes"),
        ("reporting-interval", "The interval of progress reports in milliseconds; 5000 by default"),
        ("throughput", "The maximum records per second, or -1 for no limit; required"),
        ("topic", "The topic to produce to; required"),
        ("transaction-duration-ms", "Unsupported: the tool has no transactions"),
        ("transactional-id", "Unsupported: the tool has no transactions"),
        ("warmup-records", "The number of initial records that the steady-state summary excludes"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, &long_names(arguments, &[("-h", "--help")]))?;
    let plan = match Plan::new(&options) {
        Ok(plan) => plan,
        Err(Failure::Usage(error)) => {
            return usage(&SPEC, &format!("kafka-producer-perf-test: error: {error}"));
        }
        Err(failure) => return exit(Err(failure)),
    };
    let work = async |cluster: &mut Cluster, out: &mut Out| run(&plan, cluster, out).await;
    exit(plan.client.run(&options, work))
}

enum Payload {
    Random(usize),
    OneOf(Vec<Vec<u8>>),
    Counting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keys {
    None,
    Sequential(u64),
    Random(u64),
}

struct Plan {
    client: ClientConfig,
    topic: String,
    producer_config: ProducerConfig,
    settings: ProducerSettings,
    records: u64,
    warmup: u64,
    /// The target rate in records per second.
    throughput: Option<f64>,
    interval: Duration,
    payload: Payload,
    keys: Keys,
    seed: u64,
}

impl Plan {
    fn new(options: &Options) -> Outcome<Self> {
        for name in ["transactional-id", "transaction-duration-ms"] {
            if options.has(name) {
                return Err(invalid(format!("--{name}: transactions are not supported")));
            }
        }
        let topic = options.required("topic")?.to_owned();
        options.required("num-records")?;
        let records = options.number("num-records")?.unwrap_or(0);
        if records == 0 {
            return Err(invalid("--num-records should be greater than zero."));
        }
        let warmup = options.number("warmup-records")?.unwrap_or(0);
        if warmup >= records {
            return Err(invalid(
                "The value for --warmup-records must be strictly fewer than --num-records.",
            ));
        }
        let throughput = options.required("throughput")?;
        let throughput: f64 = throughput.parse().map_err(|_| {
            invalid(format!("argument --throughput: '{throughput}' is not a number"))
        })?;
        let client = client_config(options)?;
        let (producer_config, settings) = client.producer()?;
        let interval = options.number("reporting-interval")?.unwrap_or(5000).max(1);
        Ok(Self {
            client,
            topic,
            producer_config,
            settings,
            records,
            warmup,
            throughput: (throughput > 0.0).then_some(throughput),
            interval: Duration::from_millis(interval),
            payload: payload(options)?,
            keys: keys(options)?,
            seed: options.number("random-seed")?.unwrap_or(0),
        })
    }
}

fn client_config(options: &Options) -> Outcome<ClientConfig> {
    // Read the positional arguments as properties: in `--producer-props a=1 b=2`, `b=2` is parsed as one.
    let mut overrides = Vec::new();
    for word in &options.words {
        let unrecognized = || invalid(format!("unrecognized arguments: '{word}'"));
        let (name, value) = word.split_once('=').ok_or_else(unrecognized)?;
        overrides.push((name, Some(value)));
    }
    let mut config = ClientConfig::new(options, Client::Producer, &overrides)?;
    config.default_id = Some("perf-producer-client");
    Ok(config)
}

fn payload(options: &Options) -> Outcome<Payload> {
    let size = options.number::<usize>("record-size")?;
    match (size, options.value("payload-file"), options.has("payload-monotonic")) {
        (Some(0), None, false) => Err(invalid("--record-size should be greater than zero.")),
        (Some(size), None, false) => Ok(Payload::Random(size)),
        (None, None, true) => Ok(Payload::Counting),
        (None, Some(path), false) => {
            let text = crate::client::text_file::read(path)
                .map_err(|error| crate::failure::file_error(path.as_ref(), &error))?;
            let delimiter = options.value("payload-delimiter").unwrap_or("\\n");
            let delimiter = delimiter.replace("\\n", "\n").replace("\\t", "\t");
            let values = text.split(&delimiter).filter(|value| !value.is_empty());
            let values: Vec<_> = values.map(|value| value.as_bytes().to_vec()).collect();
            if values.is_empty() {
                Err(invalid(format!("{path} contains no values")))
            } else {
                Ok(Payload::OneOf(values))
            }
        }
        (None, None, false) => Err(invalid(
            "one of the arguments --record-size --payload-file --payload-monotonic is required",
        )),
        _ => Err(invalid(
            "only one of --record-size, --payload-file and --payload-monotonic can be used",
        )),
    }
}

fn keys(options: &Options) -> Outcome<Keys> {
    let range = options.number::<u64>("record-key-range")?;
    match (options.value("key-distribution").unwrap_or("none"), range) {
        ("none", _) => Ok(Keys::None),
        ("range", Some(range)) if range > 0 => Ok(Keys::Sequential(range)),
        ("random", Some(range)) if range > 0 => Ok(Keys::Random(range)),
        ("range" | "random", _) => {
            Err(invalid("--record-key-range must be greater than zero with --key-distribution"))
        }
        (other, _) => Err(invalid(format!(
            "argument --key-distribution: invalid choice: '{other}' (choose from none, range, random)"
        ))),
    }
}

/// A deterministic pseudorandom number generator.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Fills a buffer with random capital letters, like the payloads of Kafka's tool.
    fn letters(&mut self, into: &mut [u8]) {
        for chunk in into.chunks_mut(8) {
            for (letter, byte) in chunk.iter_mut().zip(self.next().to_le_bytes()) {
                *letter = b'A' + byte % 26;
            }
        }
    }
}

async fn run(plan: &Plan, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut producer =
        Producer::with_settings(cluster, plan.producer_config, plan.settings).await?;
    if plan.warmup > 0 {
        out.line(&format!(
            "Warmup first {} records. Steady state results will print after the complete test summary.",
            plan.warmup
        ))?;
        out.flush()?;
    }
    let mut random = SplitMix64(plan.seed);
    let mut meter = Meter::new(plan);
    let mut buffer = Vec::new();
    for number in 0..plan.records {
        let key = match plan.keys {
            Keys::None => None,
            Keys::Sequential(range) => Some(number % range),
            Keys::Random(range) => Some(random.next() % range),
        };
        let value = match &plan.payload {
            Payload::Random(size) => {
                buffer.resize(*size, 0);
                random.letters(&mut buffer);
                Cow::Borrowed(&buffer[..])
            }
            Payload::OneOf(values) => {
                let index = random.next() % values.len() as u64;
                let value = values.get(usize::try_from(index).unwrap_or(0));
                Cow::Borrowed(value.map(Vec::as_slice).unwrap_or_default())
            }
            Payload::Counting => Cow::Owned(number.to_string().into_bytes()),
        };
        let appended = (std::time::Instant::now(), value.len());
        let record = Record {
            offset: Offset::ZERO,
            timestamp: Timestamp(now_millis()),
            key: key.map(|key| Cow::Owned(key.to_string().into_bytes())),
            value: Some(value),
            headers: Vec::new(),
        };
        if let Some(partition) = producer.enqueue(cluster, &plan.topic, None, record).await? {
            meter.appended(partition, appended);
        }
        meter.acknowledged(&producer, out)?;
        if let Some(pause) = meter.ahead(number + 1, plan.throughput) {
            let mut pause = std::pin::pin!(tokio::time::sleep(pause));
            producer.flush_until(cluster, pause.as_mut()).await?;
            meter.acknowledged(&producer, out)?;
            pause.await;
        }
    }
    producer.flush(cluster).await?;
    meter.acknowledged(&producer, out)?;
    meter.finish(out)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::Compression;

    use super::*;

    fn plan(line: &str) -> Result<Plan, String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let options = Options::parse(&SPEC, &words).unwrap();
        Plan::new(&options).map_err(|failure| failure.to_string())
    }

    #[test]
    fn properties_follow_their_option_and_may_name_the_servers() {
        let line = "--topic t --num-records 5 --throughput -1 --record-size 9 --producer-props \
                    bootstrap.servers=h:1 acks=1 compression.type=lz4";
        let plan = plan(line).unwrap();
        let target = plan.client.target(&Options::default()).unwrap();
        assert_eq!((target.brokers.len(), plan.producer_config.acks), (1, 1));
        assert_eq!((plan.producer_config.compression, plan.throughput), (Compression::Lz4, None));
    }

    #[test]
    fn however_low_the_throughput_there_is_a_time_to_wait() {
        let line = "--bootstrap-server h:1 --topic t --num-records 5 --record-size 9 --throughput";
        let pause = |throughput: &str| {
            let plan = plan(&format!("{line} {throughput}")).unwrap();
            Meter::new(&plan).ahead(1, plan.throughput)
        };
        assert!(pause("1e-300").is_some_and(|pause| pause > Duration::from_hours(1)));
        assert_eq!(pause("-1"), None);
    }

    #[test]
    fn what_is_missing_or_contradictory_is_named() {
        let base = "--bootstrap-server h:1 --topic t --throughput 5";
        for (more, want) in [
            ("--record-size 9", "--num-records is required"),
            ("--record-size 9 --num-records 0", "greater than zero"),
            ("--num-records 5", "one of the arguments --record-size"),
            ("--num-records 5 --record-size 5 --payload-monotonic", "only one of"),
            ("--num-records 5 --payload-monotonic --transactional-id t", "not supported"),
            ("--num-records 5 --payload-monotonic --warmup-records 5", "strictly fewer"),
            ("--num-records 5 --payload-monotonic --key-distribution range", "--record-key-range"),
            ("--num-records 5 --payload-monotonic word", "unrecognized arguments"),
        ] {
            let error = plan(&format!("{base} {more}")).err().unwrap();
            assert!(error.contains(want), "{more}: {error}");
        }
    }
}
