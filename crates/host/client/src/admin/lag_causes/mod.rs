//! Finds the causes of a group's lag, for the CLI and the console.
//!
//! `evidence` looks up what the brokers know of each lagging partition, and `rules` judges it without I/O.
//! `docs/reference/cli-behavior.md` lists the rules, and what else looks the same.

mod evidence;
mod rules;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use super::groups::Group;
use super::lag::PartitionLag;
use super::share_deliveries::DeliveriesByPartition;
use super::share_waiting::WaitingByPartition;
use crate::advice::{OTTLA, operands};
use crate::text::shell_word;
use crate::{Cluster, TopicPartition};

/// One cause of lag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LagCause {
    /// The stable name.
    pub name: &'static str,
    /// The description.
    pub message: String,
    /// The record that the cause concerns.
    pub record: Option<RecordPosition>,
}

/// The evidence that the caller has. Only a node knows `offline`, `throttled` and `epoch_changes`.
#[derive(Debug, Default)]
pub struct Observed {
    /// The records that wait for a share group's retry backoff.
    pub waiting: WaitingByPartition,
    /// Offline partitions, with the state of their replicas.
    pub offline: Vec<(Vec<TopicPartition>, String)>,
    /// The ids of the members that a quota throttles.
    pub throttled: BTreeSet<String>,
    /// The number of recent changes of the group epoch, and the seconds in which they were counted.
    pub epoch_changes: (i32, i64),
}

/// The place of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordPosition {
    /// The partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: i64,
}

impl RecordPosition {
    /// The next record of the partition with the highest lag.
    pub(crate) fn most_lagging(rows: &[&PartitionLag]) -> Option<Self> {
        let row = rows.iter().min_by_key(|row| Reverse(row.lag()))?;
        let offset =
            row.committed.as_ref().map(|it| it.offset).or_else(|| Some(row.end? - row.lag()?))?;
        Some(Self { partition: row.partition.clone(), offset })
    }

    /// The command that prints the record.
    pub fn command(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let options = format!("--partition {partition} --from offset:{} --count 1", self.offset);
        format!("{OTTLA} topic consume {options} {}", operands(&[topic]))
    }

    /// The command that previews a reset of `group` to the next record.
    pub fn skip_command(&self, group: &str) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let scope = shell_word(&format!("--topic={topic}:{partition}")).into_owned();
        let options = format!("{scope} --to offset:{}", self.offset.saturating_add(1));
        format!("{OTTLA} group reset {options} {}", operands(&[group]))
    }
}

impl Cluster {
    /// Returns the causes, the most specific first. A lookup that fails, or takes longer than `limit`, only removes evidence.
    /// `deliveries` are the leaders' reports on a share group.
    pub async fn find_lag_causes(
        &mut self,
        group: &Group,
        rows: &[PartitionLag],
        observed: &Observed,
        deliveries: &DeliveriesByPartition,
        limit: Duration,
    ) -> Vec<LagCause> {
        let lagging = evidence::collect(self, group, rows, deliveries, limit).await;
        rules::Diagnosis { group, observed, lagging: &lagging, has_rows: !rows.is_empty() }.causes()
    }
}
