//! Names the open transactions that hide records from a `read_committed` consumer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::client::admin::transactions::ActiveProducer;
use crate::client::{Cluster, TopicPartition};
use crate::failure::print_error;

/// How long a transaction holds up a consumer that follows its topics before a warning names it.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// How long the search for the transactional ids may delay the consumer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The most partitions that one report names.
const PARTITIONS_MAX: usize = 10;

/// For each partition, the offsets from its first open transaction on that the consumer would otherwise read.
pub(super) type Hidden = BTreeMap<TopicPartition, Range<i64>>;

/// Tells lasting transactions from the short ones that a busy topic always has.
#[derive(Default)]
pub(super) struct Watch(BTreeMap<TopicPartition, Wait>);

struct Wait {
    /// The transaction's first offset.
    offset: i64,
    since: Instant,
    is_reported: bool,
}

impl Watch {
    /// Returns the part of `hidden` whose transactions have lasted, each only once.
    pub(super) fn take_lasting(&mut self, hidden: &Hidden, now: Instant) -> Hidden {
        self.0.retain(|partition, wait| {
            hidden.get(partition).is_some_and(|offsets| offsets.start == wait.offset)
        });
        let mut lasting = Hidden::new();
        for (partition, offsets) in hidden {
            let new = Wait { offset: offsets.start, since: now, is_reported: false };
            let wait = self.0.entry(partition.clone()).or_insert(new);
            if !wait.is_reported && now.duration_since(wait.since) >= WARN_AFTER {
                wait.is_reported = true;
                lasting.insert(partition.clone(), offsets.clone());
            }
        }
        lasting
    }
}

/// Warns of each transaction, with its transactional id if the user may describe that.
pub(super) async fn report(cluster: &Cluster, hidden: &Hidden) {
    if hidden.is_empty() {
        return;
    }
    let partitions: Vec<_> = hidden.keys().take(PARTITIONS_MAX).cloned().collect();
    let mut producers = Vec::new();
    // Without the producers, the offsets still identify the transactions.
    _ = tokio::time::timeout(LOOKUP_TIMEOUT, async {
        let mut cluster = cluster.fork();
        producers = cluster.producer_states(&partitions, None).await?;
        cluster.resolve_transactions(&mut producers).await
    })
    .await;
    for (partition, offsets) in hidden.iter().take(PARTITIONS_MAX) {
        let has_begun_it = |it: &&ActiveProducer| {
            it.partition == *partition && it.producer.current_txn_start_offset == offsets.start
        };
        let owner = producers.iter().find(has_begun_it).map(describe_owner).unwrap_or_default();
        print_error(format_args!(
            "ottla: warning: {partition}: an open transaction{owner} hides {} offset(s) from offset {} on; \
             --read-uncommitted shows them",
            offsets.end - offsets.start,
            offsets.start
        ));
    }
    if hidden.len() > PARTITIONS_MAX {
        let count = hidden.len() - PARTITIONS_MAX;
        print_error(format_args!(
            "ottla: warning: open transactions hide records in {count} more partition(s)"
        ));
    }
}

fn describe_owner(found: &ActiveProducer) -> String {
    match &found.transaction {
        Some(state) => format!(" of transactional id {}", state.transactional_id),
        None => format!(" of producer {}", found.producer.producer_id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_transaction_is_reported_and_only_once() {
        let (mut watch, start) = (Watch::default(), Instant::now());
        for (seconds, offsets, want) in
            [(0, 3..4, 0), (6, 5..6, 0), (10, 5..7, 0), (11, 5..8, 1), (30, 5..9, 0)]
        {
            let hidden = Hidden::from([(TopicPartition::new("t", 0), offsets)]);
            let lasting = watch.take_lasting(&hidden, start + Duration::from_secs(seconds));
            assert_eq!(lasting.len(), want, "after {seconds} s");
        }
    }
}
