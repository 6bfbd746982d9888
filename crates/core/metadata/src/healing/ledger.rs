//! The controller records its automatic partition reassignments and their throttles in a
//! [`Ledger`], so that the next active controller can finish them.
//!
//! The ledger is stored as a cluster-wide dynamic config, so Kafka nodes and earlier releases
//! preserve it. The value is `v1`, followed by space-separated entries of the forms
//! `filled:BROKER`, `rate:BROKER:BYTES_PER_SECOND` and
//! `move:TOPIC_ID:PARTITION:BROKER:OWNS_THROTTLE`. Unknown entries are ignored.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use crate::image::{ConfigResource, Image};
use crate::record::VersionedRecord;

pub(crate) const KEY: &str = "ottla.self.healing.state";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    /// The brokers that already hold their share of the replicas. The controller treats every other
    /// broker as new, and moves replicas to it.
    pub(super) filled: BTreeSet<i32>,
    /// The `follower.replication.throttled.rate` that the controller has set on each broker to
    /// throttle automatic partition reassignments.
    pub(super) rates: BTreeMap<BrokerId, i64>,
    pub(super) moves: Vec<Move>,
}

/// A replica that the controller is adding to a partition in an automatic reassignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) topic: Uuid,
    pub(super) partition: PartitionIndex,
    pub(super) destination: BrokerId,
    /// Whether the controller itself added this replica to
    /// `follower.replication.throttled.replicas`. If so, the controller must remove the entry when
    /// the reassignment ends.
    pub(super) owns_throttle: bool,
}

impl Ledger {
    pub(super) fn exists(image: &Image) -> bool {
        image.config_value(&ConfigResource::default_broker(), KEY).is_some()
    }

    pub(super) fn read(image: &Image) -> Option<Self> {
        image.config_value(&ConfigResource::default_broker(), KEY).map(Self::parse)
    }

    /// Builds the ConfigRecord that stores the state of the controller's automatic reassignments.
    /// If `ledger` is `None`, the record deletes that state.
    pub(super) fn record(ledger: Option<&Self>) -> VersionedRecord {
        ConfigResource::default_broker().config_record(KEY, ledger.map(Self::to_text).as_deref())
    }

    fn parse(text: &str) -> Self {
        let mut ledger = Self::default();
        for entry in text.split(' ') {
            let _is_known = ledger.add(&entry.split(':').collect::<Vec<_>>());
        }
        ledger
    }

    fn add(&mut self, fields: &[&str]) -> Option<()> {
        match fields {
            ["filled", broker] => self.filled.extend([broker.parse::<i32>().ok()?]),
            ["rate", broker, rate] => {
                self.rates.insert(BrokerId(broker.parse().ok()?), rate.parse().ok()?);
            }
            ["move", topic, partition, broker, owns_throttle] => self.moves.push(Move {
                topic: topic.parse().ok()?,
                partition: PartitionIndex(partition.parse().ok()?),
                destination: BrokerId(broker.parse().ok()?),
                owns_throttle: owns_throttle.parse().ok()?,
            }),
            _ => return None,
        }
        Some(())
    }

    fn to_text(&self) -> String {
        let mut entries = vec!["v1".to_owned()];
        entries.extend(self.filled.iter().map(|id| format!("filled:{id}")));
        entries.extend(self.rates.iter().map(|(id, rate)| format!("rate:{id}:{rate}")));
        entries.extend(self.moves.iter().map(|one| {
            let Move { topic, partition, destination, owns_throttle } = one;
            format!("move:{topic}:{}:{destination}:{owns_throttle}", partition.0)
        }));
        entries.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_is_stable_and_malformed_entries_are_ignored() {
        let text = "v1 filled:1 filled:2 rate:4:1000 move:BkTIgbM1R8Kca0FJ7O2L0Q:7:4:true";
        let ledger = Ledger::parse(text);
        assert_eq!((ledger.filled.len(), ledger.rates.len(), ledger.moves.len()), (2, 1, 1));
        assert_eq!(ledger.to_text(), text);
        assert_eq!(Ledger::parse(&format!("{text} rate:x:1 move:: later:1 filled")), ledger);
    }
}
