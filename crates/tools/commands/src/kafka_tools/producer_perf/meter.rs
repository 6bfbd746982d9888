//! The throughput and latency statistics of `kafka-producer-perf-test`.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::Plan;
use crate::client::produce::Producer;
use crate::failure::Outcome;
use crate::io::output::Out;

/// The maximum number of latency samples.
const SAMPLES: u64 = 500_000;

/// Throughput and latency statistics for a series of records.
struct Count {
    since: Instant,
    records: u64,
    bytes: u64,
    latency: Duration,
    longest: Duration,
    /// The latency of one in every `each` records, in milliseconds.
    samples: Vec<u32>,
    each: u64,
}

impl Count {
    /// `expected_records` sets only the sampling rate. A window prints no percentiles, so it passes `u64::MAX`.
    fn new(expected_records: u64) -> Self {
        Self {
            since: Instant::now(),
            records: 0,
            bytes: 0,
            latency: Duration::ZERO,
            longest: Duration::ZERO,
            samples: Vec::new(),
            each: expected_records.div_ceil(SAMPLES).max(1),
        }
    }

    fn add(&mut self, bytes: usize, latency: Duration) {
        if self.records.is_multiple_of(self.each) {
            self.samples.push(u32::try_from(latency.as_millis()).unwrap_or(u32::MAX));
        }
        self.records += 1;
        self.bytes += bytes as u64;
        self.latency += latency;
        self.longest = self.longest.max(latency);
    }

    /// Returns records per second, MiB per second, and the average and maximum latency in milliseconds.
    fn rates(&self) -> (f64, f64, f64, f64) {
        let seconds = self.since.elapsed().as_secs_f64().max(0.001);
        let millis = |time: Duration| time.as_secs_f64() * 1000.0;
        (
            self.records as f64 / seconds,
            self.bytes as f64 / seconds / f64::from(1 << 20),
            millis(self.latency) / self.records.max(1) as f64,
            millis(self.longest),
        )
    }

    fn summary(&mut self, kind: &str) -> String {
        let (rate, mebibytes, average, longest) = self.rates();
        self.samples.sort_unstable();
        let at = |share: f64| {
            let place = (share * self.samples.len() as f64) as usize;
            self.samples.get(place).copied().unwrap_or(0)
        };
        format!(
            "{} {kind}records sent, {rate:.6} records/sec ({mebibytes:.2} MB/sec), {average:.2} ms avg \
             latency, {longest:.2} ms max latency, {} ms 50th, {} ms 95th, {} ms 99th, {} ms 99.9th.",
            self.records,
            at(0.5),
            at(0.95),
            at(0.99),
            at(0.999)
        )
    }
}

/// Measures each record's latency from append to acknowledgement.
pub(super) struct Meter {
    started: Instant,
    all: Count,
    window: Count,
    steady: Option<Count>,
    /// Whether the end of the warm-up has been reported.
    steady_reported: bool,
    warmup: u64,
    records: u64,
    interval: Duration,
    /// The append time and size of each unacknowledged record, by partition.
    open: BTreeMap<i32, VecDeque<(Instant, usize)>>,
}

impl Meter {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            started: Instant::now(),
            all: Count::new(plan.records),
            window: Count::new(u64::MAX),
            steady: None,
            steady_reported: false,
            warmup: plan.warmup,
            records: plan.records,
            interval: plan.interval,
            open: BTreeMap::new(),
        }
    }

    pub(super) fn appended(&mut self, partition: i32, record: (Instant, usize)) {
        self.open.entry(partition).or_default().push_back(record);
    }

    /// Adds the records that were acknowledged since the last call.
    pub(super) fn acknowledged(&mut self, producer: &Producer, out: &mut Out) -> Outcome {
        let mut done = Vec::new();
        if self.all.records < producer.sent {
            for (partition, left) in producer.unacknowledged() {
                let open = self.open.entry(partition.partition).or_default();
                done.extend(open.drain(..open.len().saturating_sub(left)));
            }
        }
        for (added, bytes) in done {
            let latency = added.elapsed();
            if self.warmup > 0 && self.all.records == self.warmup {
                self.steady = Some(Count::new(self.records - self.warmup));
            }
            self.all.add(bytes, latency);
            self.window.add(bytes, latency);
            if let Some(steady) = &mut self.steady {
                steady.add(bytes, latency);
            }
        }
        if self.window.since.elapsed() >= self.interval && self.window.records > 0 {
            if self.steady.is_some() && !std::mem::replace(&mut self.steady_reported, true) {
                out.line("In steady state.")?;
            }
            let (rate, mebibytes, average, longest) = self.window.rates();
            out.line(&format!(
                "{} records sent, {rate:.1} records/sec ({mebibytes:.2} MB/sec), {average:.1} ms avg \
                 latency, {longest:.1} ms max latency.",
                self.window.records
            ))?;
            out.flush()?;
            self.window = Count::new(u64::MAX);
        }
        Ok(())
    }

    /// How long to wait before the next record to stay within the target throughput.
    pub(super) fn ahead(&self, added: u64, throughput: Option<f64>) -> Option<Duration> {
        let due = Duration::try_from_secs_f64(added as f64 / throughput?).unwrap_or(Duration::MAX);
        due.checked_sub(self.started.elapsed()).filter(|pause| *pause >= Duration::from_millis(1))
    }

    pub(super) fn finish(mut self, out: &mut Out) -> Outcome {
        out.line(&self.all.summary(""))?;
        self.steady.map_or(Ok(()), |mut steady| out.line(&steady.summary("steady state ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_the_samples() {
        let mut count = Count::new(1000);
        (0..1000).for_each(|millis| count.add(10, Duration::from_millis(millis)));
        let text = count.summary("");
        let want = "499.50 ms avg latency, 999.00 ms max latency, 500 ms 50th, 950 ms 95th, 990 ms \
                    99th, 999 ms 99.9th.";
        assert!(text.starts_with("1000 records sent, ") && text.ends_with(want), "{text}");
    }
}
