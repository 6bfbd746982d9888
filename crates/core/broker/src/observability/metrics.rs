//! The broker's counters since startup. Reads are lock-free, and not atomic across counters.

use std::sync::OnceLock;

use ottla_protocol::ApiKey;
pub use ottla_replication::TopicCounts;
pub use ottla_replication::partition::Traffic;
pub use ottla_runtime::Counter;

use super::histogram::{Histogram, Times};

/// Defines [`Metrics`] with a counter for each row `field: "name" "help";`. `/metrics` and the reference list
/// every row. The other fields feed metrics that `crates/host/server/src/metrics/declared.rs` declares.
macro_rules! counters {
    ($($visibility:vis $field:ident: $name:literal $help:literal;)*) => {
        /// The broker's request, traffic and replication metrics.
        #[derive(Default)]
        pub struct Metrics {
            requests: ByApi<Counter>,
            /// Latencies by API key, allocated on first use. Fetch uses `fetches` instead.
            latencies: ByApi<OnceLock<Box<Latency>>>,
            /// The Fetch latencies of consumers and of followers, which dashboards show separately.
            fetches: [OnceLock<Box<Latency>>; 2],
            /// Records appended for producers.
            pub messages_in: Counter,
            /// Bytes of batches appended for producers.
            pub bytes_in: Counter,
            /// Bytes of batches in fetch responses to clients.
            pub bytes_out: Counter,
            /// Produced batches that were rejected.
            pub failed_produce: Counter,
            /// Partitions in fetch responses that had an error.
            pub failed_fetch: Counter,
            /// Records that share consumers accepted, released and rejected, in that order.
            pub acknowledged: [Counter; 3],
            /// Attempts to write a batch to a share group's dead-letter topic: the total, then the failures.
            pub dead_letter_batches: [Counter; 2],
            /// Partition leader changes in the whole cluster.
            pub leader_elections: Counter,
            $(#[doc = $help] $visibility $field: Counter,)*
        }

        impl Metrics {
            /// Reads the counters that `counters!` declares.
            #[must_use]
            pub fn declared_counters(&self) -> Vec<DeclaredCounter> {
                vec![$(DeclaredCounter { name: $name, help: $help, value: self.$field.get() }),*]
            }
        }
    };
}

counters! {
    pub replication_bytes_out: "kafka_server_brokertopicmetrics_replicationbytesout_total"
        "Bytes of records that replicas fetched.";
    pub isr_shrinks: "kafka_server_replicamanager_isrshrinks_total"
        "ISR shrinks of partitions that this broker leads.";
    pub isr_expands: "kafka_server_replicamanager_isrexpands_total"
        "ISR expansions of partitions that this broker leads.";
    pub unclean_elections: "kafka_controller_controllerstats_uncleanleaderelections_total"
        "Unclean leader elections in the cluster, which may have lost records.";
    pub failed_verification: "kafka_server_addpartitionstotxnmanager_verificationfailurerate_total"
        "Transaction verifications that failed (KIP-890).";
}

/// An unlabeled counter's declaration and current value.
#[derive(Debug, Clone, Copy)]
pub struct DeclaredCounter {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's description.
    pub help: &'static str,
    /// The count since the start.
    pub value: u64,
}

/// A snapshot of one API's latency histograms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Latencies {
    /// The time from the start of the request until its response was ready.
    pub total: Times,
    /// The time spent in the handler.
    pub local: Times,
    /// `total` minus `local`: the wait for replicas, records, the controller or a deadline.
    pub remote: Times,
}

impl Latencies {
    fn plus(&self, other: &Self) -> Self {
        Self {
            total: self.total.plus(&other.total),
            local: self.local.plus(&other.local),
            remote: self.remote.plus(&other.remote),
        }
    }
}

struct ByApi<T>([T; ApiKey::COUNT]);

impl<T: Default> Default for ByApi<T> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| T::default()))
    }
}

impl<T> ByApi<T> {
    fn get(&self, key: ApiKey) -> Option<&T> {
        self.0.get(key as usize)
    }
}

impl Metrics {
    /// Counts records that a share consumer acknowledged; `kind` is the acknowledge type on the wire.
    pub(crate) fn count_acknowledged(&self, kind: i8, records: u64) {
        let index = usize::try_from(kind).ok().and_then(|kind| kind.checked_sub(1));
        if let Some(counter) = index.and_then(|index| self.acknowledged.get(index)) {
            counter.add(records);
        }
    }

    pub(crate) fn count_request(&self, key: ApiKey) {
        if let Some(counter) = self.requests.get(key) {
            counter.add(1);
        }
    }

    /// Records a request's total time and its time in the handler. `follower` marks a follower's Fetch.
    pub(crate) fn record_latency(&self, key: ApiKey, follower: bool, total_us: u64, local_us: u64) {
        let slot = match key {
            ApiKey::Fetch => self.fetches.get(usize::from(follower)),
            key => self.latencies.get(key),
        };
        if let Some(slot) = slot {
            slot.get_or_init(Box::default).record(total_us, local_us);
        }
    }

    /// Returns the latencies of each API that has been used, named as in Kafka's request metrics.
    #[must_use]
    pub(crate) fn latencies_of(
        &self,
        apis: impl Iterator<Item = (ApiKey, &'static str)>,
    ) -> Vec<(&'static str, Latencies)> {
        let read = |(key, name)| Some((name, self.latencies.get(key)?.get()?.read()));
        let mut all: Vec<_> = apis.filter_map(read).collect();
        let fetches = ["FetchConsumer", "FetchFollower"].into_iter().zip(&self.fetches);
        let fetches = fetches.filter_map(|(name, slot)| Some((name, slot.get()?.read())));
        let fetches: Vec<_> = fetches.collect();
        let sum = fetches.iter().map(|(_, latency)| latency.clone());
        all.extend(sum.reduce(|one, other| one.plus(&other)).map(|sum| ("Fetch", sum)));
        all.extend(fetches);
        all
    }

    /// Returns how many requests of an API have started.
    pub(crate) fn request_count(&self, key: ApiKey) -> u64 {
        self.requests.get(key).map_or(0, Counter::get)
    }
}

#[derive(Debug, Default)]
struct Latency {
    total: Histogram,
    local: Histogram,
    remote: Histogram,
}

impl Latency {
    fn record(&self, total_us: u64, local_us: u64) {
        self.total.record(total_us);
        self.local.record(local_us);
        self.remote.record(total_us.saturating_sub(local_us));
    }

    fn read(&self) -> Latencies {
        Latencies { total: self.total.read(), local: self.local.read(), remote: self.remote.read() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_per_api_with_consumer_and_follower_fetches_separate() {
        let metrics = Metrics::default();
        assert_eq!(metrics.latencies(), []);
        metrics.record_latency(ApiKey::Produce, false, 5000, 2000);
        metrics.record_latency(ApiKey::Fetch, false, 1000, 1000);
        metrics.record_latency(ApiKey::Fetch, true, 1000, 1000);
        let counts: Vec<_> = metrics
            .latencies()
            .iter()
            .map(|(name, latency)| (*name, latency.total.count()))
            .collect();
        let want = [("Produce", 1), ("Fetch", 2), ("FetchConsumer", 1), ("FetchFollower", 1)];
        assert_eq!(counts, want);
        assert_eq!(metrics.latencies()[0].1.remote.sum_ms(), 3.0);
    }
}
