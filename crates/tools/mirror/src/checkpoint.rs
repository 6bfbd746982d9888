//! The records that the mirror stores on the destination. Their JSON is a stored format: only add fields.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use ottla_client::advice::{OTTLA, operands};
use serde::{Deserialize, Serialize};

use crate::advice::remove_selection;
use crate::epochs::Epochs;
use crate::groups::OVERDUE_MS;
use crate::selection::pattern_of;

/// How long a partition may go without a successful round before it counts as failing. A leader change is shorter.
pub(crate) const FAILING_AFTER_MS: i64 = 10_000;
/// A lease from further in the future is void, so that a wrong clock cannot block the other instances.
const CLOCK_SKEW_MAX_MS: i64 = 600_000;

/// The progress of one partition. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    /// The instance that wrote the checkpoint.
    pub(crate) owner: String,
    pub(crate) written_ms: i64,
    /// How long the other instances leave the partition to the owner. This only saves duplicate work.
    pub(crate) lease_ms: i64,
    /// The destination's committed end. The mirror resumes at the log's real end, not here.
    pub(crate) position: i64,
    pub(crate) epochs: Epochs,
    /// One of the last copied records. A source that is restored from a backup can use its epochs again.
    pub(crate) sample: Option<Sample>,
    /// The epoch of the source leader that has confirmed `epochs`.
    pub(crate) validated_epoch: Option<i32>,
    /// The source's last stable offset.
    pub(crate) source_end: Option<i64>,
    /// The number of later offsets, which an open transaction holds back.
    pub(crate) unstable_offsets: i64,
    /// The mirror has all that the source had committed at this time. In the first copy, it is the copy's start.
    pub(crate) synced_ms: Option<i64>,
    /// Like `synced_ms`, but up to the high watermark. Release 0.2.1 does not write it.
    pub(crate) complete_ms: Option<i64>,
    /// Whether the first copy is complete.
    pub(crate) has_caught_up: bool,
    /// The last round without an error.
    pub(crate) healthy_ms: i64,
    /// When the group offsets that were last copied were read.
    pub(crate) group_offsets_ms: Option<i64>,
    /// Why some group offsets are not copied. Only an instance's first partition of each topic has it.
    pub(crate) group_offsets_problem: Option<String>,
    /// The same with every topic and the remedy. Only an instance's first partition has it.
    pub(crate) group_offsets_details: Option<String>,
    /// The source's log start when the copy began or skipped a gap. Earlier offsets need no copy.
    pub(crate) first_offset: i64,
    /// How many offsets the source deleted before they were copied.
    pub(crate) skipped_offsets: i64,
    /// A stop that lasts, because the source may lose its evidence.
    pub(crate) stop: Option<Stop>,
    /// A stop that ends when the source shows the right topic again.
    pub(crate) mismatch: Option<Stop>,
    /// The error of the last round, which is retried.
    pub(crate) error: Option<String>,
    /// Whether a mirror with `--exclude` has found the partition without an owner. The next owner resets it.
    pub(crate) is_excluded: bool,
}

/// Identifies a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: i64,
    /// The CRC-32C of the key and the value.
    pub(crate) crc: u32,
}

/// The record of a promotion. It counts once the topic is no longer a mirror topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Promotion {
    /// The former value of the topic's source setting.
    pub(crate) origin: String,
    pub(crate) forced: bool,
    /// The end of each partition's mirrored records; `None` if the partition was offline.
    pub(crate) ends: BTreeMap<i32, Option<i64>>,
    pub(crate) lag_records: Option<i64>,
    pub(crate) lag_ms: Option<i64>,
}

/// Why the mirror does not copy a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) cause: Cause,
    pub(crate) evidence: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cause {
    SourceTruncated,
    TopicRecreated,
    TopicDeleted,
    OtherCluster,
    LogStartPassed,
    CompactionPassed,
    NoCheckpoint,
    /// A cause that a later release has added.
    #[serde(other)]
    Unknown,
}

/// The state of a partition, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The topic is writable.
    Promoted,
    /// A mirror copies the partition.
    Mirroring,
    /// A mirror has yet to fetch the partition.
    Starting,
    /// A promotion is in progress, or was interrupted.
    Promoting,
    /// A mirror retries after errors.
    Failing,
    /// No mirror runs.
    Stalled,
    /// The mirror cannot continue without losing or mixing records.
    Stopped,
}

impl Checkpoint {
    pub(crate) fn is_leased(&self, now_ms: i64) -> bool {
        self.lease_ms > 0
            && (-CLOCK_SKEW_MAX_MS..self.lease_ms).contains(&now_ms.saturating_sub(self.written_ms))
    }

    pub(crate) fn stopped(&self) -> Option<&Stop> {
        self.mismatch.as_ref().or(self.stop.as_ref())
    }

    /// The offsets of the epochs that the log has reached without an acknowledged append; see [`crate::epoch_start`].
    pub(crate) fn unacknowledged_epochs(&self, log_end: i64) -> Vec<Range<i64>> {
        self.epochs.starting_within(self.position..log_end)
    }

    /// The state at a time when the owner was running.
    pub(crate) fn state(&self, at_ms: i64) -> State {
        if self.stopped().is_some() {
            State::Stopped
        } else if at_ms.saturating_sub(self.healthy_ms) > FAILING_AFTER_MS {
            State::Failing
        } else if self.source_end.is_none() {
            State::Starting
        } else {
            State::Mirroring
        }
    }

    /// Why the partition is failing.
    pub(crate) fn failure(&self) -> &str {
        self.error.as_deref().unwrap_or("a leader does not respond")
    }

    /// The source's high watermark.
    pub(crate) fn high_watermark(&self) -> Option<i64> {
        Some(self.source_end?.saturating_add(self.unstable_offsets))
    }

    /// Whether one transaction has kept the mirror from the high watermark for a long time.
    pub(crate) fn waits_for_transaction(&self) -> bool {
        let times = self.synced_ms.zip(self.complete_ms);
        self.unstable_offsets > 0
            && times.is_some_and(|(synced, complete)| synced.saturating_sub(complete) > OVERDUE_MS)
    }

    /// The number of offsets between `position` and the source's high watermark that need a copy.
    pub(crate) fn lag(&self, position: i64, high_watermark: Option<i64>) -> Option<i64> {
        Some(high_watermark?.saturating_sub(position.max(self.first_offset)).max(0))
    }

    /// For how long the source may have had records that the destination lacks. In the first copy, only the
    /// records' timestamps can tell.
    pub(crate) fn lag_ms(&self, at_ms: i64) -> Option<i64> {
        let mut since_ms = self.complete_ms.or(self.synced_ms)?;
        if !self.has_caught_up {
            since_ms = since_ms.min(self.sample.filter(|it| it.timestamp_ms >= 0)?.timestamp_ms);
        }
        Some(at_ms.saturating_sub(since_ms).max(0))
    }

    /// The checkpoint as other processes may read it. Its messages may quote failures, whose advice names this
    /// process's files.
    pub(crate) fn without_selection(mut self) -> Self {
        let texts =
            [&mut self.error, &mut self.group_offsets_problem, &mut self.group_offsets_details];
        texts.into_iter().flatten().for_each(remove_selection);
        for stop in [&mut self.stop, &mut self.mismatch].into_iter().flatten() {
            remove_selection(&mut stop.evidence);
        }
        self
    }

    /// For how long the running copy has been behind the source's last stable offset.
    pub(crate) fn behind_ms(&self, at_ms: i64) -> i64 {
        self.synced_ms.map_or(0, |since_ms| at_ms.saturating_sub(since_ms))
    }
}

impl Promotion {
    /// Stands in for the record that a forced promotion failed to write.
    pub(crate) fn unrecorded(partitions: impl Iterator<Item = i32>) -> Self {
        Self {
            forced: true,
            ends: partitions.map(|index| (index, None)).collect(),
            ..Self::default()
        }
    }

    pub(crate) const fn is_recorded(&self) -> bool {
        !self.origin.is_empty()
    }
}

impl Sample {
    /// The stop for a source that has another record at this offset.
    pub(crate) fn replaced(self) -> Stop {
        Cause::SourceTruncated
            .with(format!("the source has replaced the mirrored record at offset {}", self.offset))
    }
}

impl Cause {
    pub(crate) fn with(self, evidence: impl Into<String>) -> Stop {
        Stop { cause: self, evidence: evidence.into() }
    }

    /// Whether `--skip-gaps` resumes the partition.
    pub(crate) const fn is_gap(self) -> bool {
        matches!(self, Self::LogStartPassed | Self::CompactionPassed | Self::NoCheckpoint)
    }
}

impl Stop {
    /// The evidence, and the commands that resolve the stop with what they lose.
    pub(crate) fn explain(&self, topic: &str) -> String {
        let skip = format!(
            "to continue, restart each `ottla mirror run` with `--skip-gaps={}` until the partition has resumed",
            pattern_of([topic])
        );
        let name = operands(&[topic]);
        let delete = format!("`{OTTLA} topic delete {name}`");
        let again = format!(
            "to copy the topic again, stop its clients on the destination (they would recreate it as an ordinary \
             topic) and run {delete}, which loses the records that only the copy has, and leaves the group offsets \
             ahead of the log until the new copy is complete"
        );
        let keep = format!(
            "to keep the copy, run `{OTTLA} mirror promote --force {name}`, after which it gets no \
             records of the source, and no group offsets wait for it. Then run `{OTTLA} config set topic {name} \
             retention.ms=-1 retention.bytes=-1`, or its retention still deletes the records"
        );
        let remedy = match self.cause {
            Cause::LogStartPassed => {
                format!(
                    "{skip}, which also deletes the partition's earlier records on the destination"
                )
            }
            Cause::CompactionPassed => {
                format!("{again}; {skip}, after which deleted keys may remain")
            }
            Cause::NoCheckpoint => format!(
                "{again}; {skip}, which accepts the mirrored records \
                without validation"
            ),
            Cause::SourceTruncated | Cause::TopicRecreated => format!("{again}; {keep}"),
            Cause::TopicDeleted => {
                format!("{keep}; to delete the copy and its records, run {delete}")
            }
            Cause::OtherCluster => "check --from".to_owned(),
            Cause::Unknown => "use the release that stopped the partition".to_owned(),
        };
        format!("{}; {remedy}", self.evidence)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
