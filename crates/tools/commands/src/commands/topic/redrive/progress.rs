//! The offsets that a redrive has yet to handle. A consumer group without members stores where they start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ring::digest::{SHA256, digest};

use super::Args;
use super::written::Written;
use crate::client::admin::groups::CommittedOffset;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::advice::{OTTLA, operands};
use crate::client::consume::RangeReader;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::warn;

/// An aborted dead letter was never written, as far as its producer knows.
const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;

/// The progress must outlast the dead letters, or a run would write them again. The default is seven days.
const RETENTION: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The hexadecimal digits that end a group's name.
const HASH_DIGITS: usize = 12;

pub(super) struct Progress {
    pub(super) group: String,
    pub(super) pending: BTreeMap<TopicPartition, Range<i64>>,
    written: BTreeMap<TopicPartition, Written>,
    /// The number of offsets from the first open transactions on.
    unstable: i64,
    /// The number of offsets that were deleted before a redrive reached them.
    deleted: i64,
}

impl Progress {
    /// Looks up the committed offsets, and the end offsets at which this run stops.
    pub(super) async fn load(args: &Args, cluster: &mut Cluster) -> Outcome<Self> {
        let partitions = cluster.partitions_of(std::slice::from_ref(&args.topic)).await?;
        if let Some(skip) =
            args.skip.iter().find(|skip| partitions.iter().all(|it| it.partition != skip.partition))
        {
            return Err(Failure::Usage(format!(
                "--skip names partition {}, which topic {} does not have",
                skip.partition, args.topic
            )));
        }
        let group = group_name(args);
        let committed = match cluster.list_consumer_group_offsets(&group).await {
            Err(failure) if failure.is_not_found() => BTreeMap::new(),
            committed => committed?,
        };
        let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
        let latest: Vec<_> = partitions.iter().map(|it| (it.clone(), OffsetSpec::Latest)).collect();
        let high_watermarks = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
        let ends = cluster.list_offsets(&latest, ISOLATION).await?;
        let mut pending = BTreeMap::new();
        let mut unstable = 0;
        let mut deleted = 0;
        for partition in partitions {
            let bounds =
                starts.get(&partition).copied().zip(ends.get(&partition).copied().flatten());
            let (start, end) = bounds.ok_or_else(|| {
                failed(format_args!("the leader of {partition} returned no offsets"))
            })?;
            let next = committed.get(&partition).map_or(start, |committed| committed.offset);
            if next > end {
                return Err(failed(format_args!(
                    "the progress in {partition} is at offset {next}, beyond its end offset {end}; move it back with \
                     `{OTTLA} group reset --to POSITION {}`",
                    operands(&[&group])
                )));
            }
            warn_of_deleted(&partition, start - next);
            deleted += (start - next).max(0);
            if let Some(hidden) =
                high_watermarks.get(&partition).map(|it| it - end).filter(|it| *it > 0)
            {
                warn(&format!(
                    "warning: this run ends at offset {end} of {partition}, where an open transaction \
                     holds back {hidden} offset(s); run `{OTTLA} txn list`"
                ));
                unstable += hidden;
            }
            pending.insert(partition, next.max(start)..end);
        }
        let written = committed.iter().map(|(at, it)| (at.clone(), Written::of(it))).collect();
        Ok(Self { group, pending, written, unstable, deleted })
    }

    pub(super) fn reader(partition: &TopicPartition, offsets: &Range<i64>) -> RangeReader {
        RangeReader::new(partition, offsets.clone(), ISOLATION)
    }

    /// The number of offsets that existed at the start, and are not handled.
    pub(super) fn remaining(&self) -> i64 {
        self.pending.values().map(|offsets| offsets.end - offsets.start).sum::<i64>()
            + self.unstable
    }

    /// Notes that the dead letters before `offset` are handled.
    pub(super) fn advance(&mut self, partition: &TopicPartition, offset: i64) {
        if let Some(offsets) = self.pending.get_mut(partition) {
            offsets.start = offset;
        }
    }

    /// Notes that this many offsets were deleted during the run.
    pub(super) fn add_deleted(&mut self, partition: &TopicPartition, offsets: i64) {
        warn_of_deleted(partition, offsets);
        self.deleted += offsets.max(0);
    }

    /// Fails if dead letters may have been deleted unwritten, and the user has not accepted that.
    pub(super) fn check_deleted(&self, args: &Args) -> Outcome {
        if self.deleted == 0 || args.allow_loss {
            return Ok(());
        }
        Err(failed(format_args!(
            "{} offset(s) of {} were deleted before a redrive reached them; raise the topic's retention, or \
             accept such losses with --allow-loss",
            self.deleted, args.topic
        )))
    }

    /// See [`Written::add`].
    pub(super) fn add_written(&mut self, partition: &TopicPartition, offset: i64, previous: i64) {
        self.written.entry(partition.clone()).or_default().add(offset, previous);
    }

    pub(super) async fn commit(
        &self,
        partition: &TopicPartition,
        cluster: &mut Cluster,
    ) -> Outcome {
        let offsets = self.offset_of(partition).into_iter().collect();
        cluster.commit_offsets_for(&self.group, &offsets, RETENTION).await
    }

    pub(super) async fn commit_all(&self, cluster: &mut Cluster) -> Outcome {
        let offsets = self.pending.keys().filter_map(|it| self.offset_of(it)).collect();
        cluster.commit_offsets_for(&self.group, &offsets, RETENTION).await
    }

    fn offset_of(&self, partition: &TopicPartition) -> Option<(TopicPartition, CommittedOffset)> {
        let offset = self.pending.get(partition)?.start;
        let metadata = self.written.get(partition).unwrap_or(&Written::default()).to_string();
        Some((partition.clone(), CommittedOffset { offset, leader_epoch: None, metadata }))
    }
}

/// Whether a group may store the progress of a run that has selected some of the same dead letters.
pub(super) fn may_overlap(group: &str, args: &Args) -> bool {
    let hash = group.rsplit('-').next().unwrap_or_default();
    is_group_of(group, &args.topic) && hash.starts_with(&share_group_digits(args))
}

/// Whether a group has the name of a progress group for `topic`, with any prefix.
fn is_group_of(group: &str, topic: &str) -> bool {
    group.rsplit_once('-').is_some_and(|(name, hash)| {
        name.ends_with(topic)
            && hash.len() == HASH_DIGITS
            && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

fn warn_of_deleted(partition: &TopicPartition, offsets: i64) {
    if offsets > 0 {
        warn(&format!(
            "warning: {offsets} offset(s) of {partition} were deleted before a redrive reached them"
        ));
    }
}

/// The name must stay the same in later releases, or their first run would write all records again.
fn group_name(args: &Args) -> String {
    let filter =
        args.filter.as_ref().map(|filter| format!("{}\n{}", args.decoding.summary(), filter.text));
    let mut identity =
        format!("{}\n{}", args.to.as_deref().unwrap_or_default(), filter.unwrap_or_default());
    if let Some(group) = &args.group {
        identity = format!("{group:?}\n{identity}");
    }
    if args.is_fallback() {
        identity = format!("{:?}\n{identity}", BTreeSet::from_iter(&args.confirm));
    }
    let mut hash = share_group_digits(args) + &hex::encode(digest(&SHA256, identity.as_bytes()));
    hash.truncate(HASH_DIGITS);
    format!("{}{}-{hash}", args.group_prefix, args.topic)
}

/// Returns the first digits of the hash. In the internal topic, they tell the runs of different share groups apart.
fn share_group_digits(args: &Args) -> String {
    let Some(group) = args.group.as_ref().filter(|_| args.is_fallback()) else {
        return String::new();
    };
    let mut digits = hex::encode(digest(&SHA256, group.as_bytes()));
    digits.truncate(HASH_DIGITS / 2);
    digits
}
