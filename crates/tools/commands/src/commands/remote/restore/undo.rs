//! Takes back a topic that another cluster has taken over, on evidence that this gives up no record.
//!
//! During its deletion delay, the new owner describes its partitions in every round. The first description that the
//! command sees arrive may have been taken earlier, so only the second covers all appends from before the command.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;
use ottla_tiered::layout::cluster::PartitionOffsets;
use ottla_tiered::restore::{Examined, LEADER_EPOCH_MARGIN, Replay, TopicRecord, TopicStatus};

use super::super::target::LiveTopic;
use super::report::TopicReport;
use super::{Restore, ownership};
use crate::client::Cluster;
use crate::failure::Outcome;
use crate::shared::store::PARTITIONS_MAX;
use crate::shared::store::bucket::Bucket;
use crate::shared::store::scan::Scan;
use crate::shared::store::unknown::Unknown;
use crate::shared::store::watch;

/// The description at the command's start, and two later ones.
const DESCRIPTIONS_NEEDED: usize = 3;

/// What the new owners have said about all contested topics.
pub(super) struct Successors {
    later: Bucket,
    seen: Descriptions,
}

/// The times of the successive descriptions, by topic id and partition index.
#[derive(Default)]
struct Descriptions(BTreeMap<(Uuid, i32), Vec<Option<i64>>>);

impl Descriptions {
    fn add(&mut self, topic: &TopicRecord<'_>) {
        for index in 0..topic.partition_count() {
            let times = self.0.entry((topic.id, index)).or_default();
            times.push(topic.offsets_ms(index));
            times.dedup();
        }
    }

    fn are_current(&self, topic: &TopicRecord<'_>) -> bool {
        let count = |index| self.0.get(&(topic.id, index)).map_or(0, Vec::len);
        topic.status == TopicStatus::Tiered
            && (0..topic.partition_count()).all(|index| count(index) >= DESCRIPTIONS_NEEDED)
    }
}

impl Successors {
    /// Waits for the new owners' descriptions, unless an earlier topic has done so. The caller stores the result in
    /// `restore.successors`.
    async fn once(restore: &mut Restore<'_>, source: &TopicRecord<'_>) -> Outcome<Self> {
        if let Some(successors) = restore.successors.take() {
            return Ok(successors);
        }
        let store = &restore.args.store;
        let interval = restore.interval_of(source);
        let all_known = |bucket: &Bucket| {
            restore.contested.iter().all(|id| successor(restore, bucket, *id).is_some())
        };
        // A new owner takes a round to describe the topic for the first time.
        if !all_known(restore.bucket) {
            watch::poll_catalog(store, interval, all_known).await?;
        }
        let mut seen = Descriptions::default();
        let described = watch::poll_catalog(store, interval, |bucket| {
            let topics = restore.contested.iter().filter_map(|id| successor(restore, bucket, *id));
            let mut tiered: Vec<_> = topics.filter(|it| it.status == TopicStatus::Tiered).collect();
            tiered.retain(|topic| topic.partition_count() <= PARTITIONS_MAX);
            tiered.iter().for_each(|topic| seen.add(topic));
            tiered.iter().all(|topic| seen.are_current(topic))
        });
        described.await?;
        Ok(Self { later: Bucket::open(store).await?, seen })
    }
}

/// Returns a topic as its new owner describes it.
fn successor<'a>(restore: &Restore<'_>, bucket: &'a Bucket, id: Uuid) -> Option<TopicRecord<'a>> {
    bucket.catalog.rival(restore.brokers.store_id?, id, &bucket.inventory)
}

/// Takes back a topic that this cluster still has, and returns whether it owns the topic now.
pub(super) async fn take_back(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    source: &TopicRecord<'_>,
    own: &LiveTopic,
    report: &mut TopicReport,
) -> Outcome<bool> {
    if !restore.args.take_ownership {
        report.reject("another cluster has taken it over; take it back with --take-ownership, or read it with --as");
        return Ok(false);
    }
    let successors = Successors::once(restore, source).await?;
    let theirs = successor(restore, &successors.later, source.id);
    let partitions = source.partition_count().max(theirs.map_or(0, |it| it.partition_count()));
    if partitions > PARTITIONS_MAX {
        report.reject(format_args!(
            "it cannot have {partitions} partitions, because the limit is {PARTITIONS_MAX}; remove the corrupt key or \
             catalog object from the store"
        ));
    } else if let Some(objection) = objection(restore, cluster, &successors, source, own).await? {
        report.reject(objection);
        // With --allow-incomplete, the undo goes on, and the objection stays in the report as a problem.
        report.is_rejected = !restore.args.allow_incomplete;
    }
    restore.successors = Some(successors);
    if report.is_rejected {
        report.notes.push(format!(
            "topic {}: it was not taken back, and the other cluster may delete its objects when its \
             deletion delay ends",
            source.name
        ));
    } else if !restore.args.dry_run {
        ownership::try_conditions(restore, source).await?;
        ownership::take(restore, cluster, source.id).await?;
        match ownership::confirm(restore, cluster, source.id).await? {
            Some(objection) => report.reject(objection),
            None => report.notes.push(format!(
                "topic {}: this cluster owns it again; delete the topic in the other cluster",
                source.name
            )),
        }
    }
    Ok(!report.is_rejected)
}

/// Describes the records that the undo gives up, or why they are unknown.
async fn objection(
    restore: &Restore<'_>,
    cluster: &mut Cluster,
    Successors { later, seen }: &Successors,
    source: &TopicRecord<'_>,
    own: &LiveTopic,
) -> Outcome<Option<String>> {
    let theirs = successor(restore, later, source.id);
    let log_starts: Vec<_> =
        own.leader_logs(cluster).await?.iter().map(|(_, it)| it.log_start).collect();
    let topic = theirs.as_ref().unwrap_or(source);
    if let Some(index) = first_appended(later, topic, &restore.metadata.replay, &log_starts).await?
    {
        return Ok(Some(format!(
            "its new owner has appended to partition {index}; to give up those records, delete the topic \
             there, or add --allow-incomplete"
        )));
    }
    let accepted = &restore.args.accepted;
    let name = source.name;
    Ok(match theirs {
        Some(it) if it.status == TopicStatus::Deleted || seen.are_current(&it) => None,
        Some(_) => accepted.problem(
            Unknown::Appends,
            format_args!(
                "the new owner is not updating its catalog for the partitions of {name}, \
                 so it may have records \
                 that the store does not show"
            ),
            "check the topic in that cluster, delete it there, and keep that cluster running",
        ),
        None => accepted.problem(
            Unknown::Owner,
            format_args!(
                "the new owner of {name} has written no catalog under this key prefix, so its appends are unknown. If \
                 that cluster uses another key prefix, it cannot be fenced, and must never run again"
            ),
            "finish its takeover and keep it running",
        ),
    })
}

/// Returns a partition in which the new owner has more than this cluster's segments and their abort markers.
async fn first_appended(
    bucket: &Bucket,
    topic: &TopicRecord<'_>,
    replay: &Replay,
    log_starts: &[i64],
) -> Outcome<Option<i32>> {
    if topic.status == TopicStatus::Deleted {
        return Ok(None);
    }
    let scan = Scan::new(bucket, topic.id, false);
    let log_starts = log_starts.iter().copied().chain(std::iter::repeat(0));
    for (index, log_start) in (0..topic.partition_count()).zip(log_starts) {
        let known = replay.log(topic.id, index);
        let is_own = |segment: &Examined<'_>| {
            known.get(segment.stored.id).is_some() || replay.is_deleted(segment.stored.id)
        };
        let examined = scan.examine(bucket.inventory.segments(topic.id, index)).await?;
        let (own, others): (Vec<_>, Vec<_>) = examined.into_iter().partition(is_own);
        // Only an owner's catalog describes the partition's current log.
        let has_appended = match topic.owner().and(topic.offsets(index)) {
            Some(theirs) => has_described_appends(&scan, theirs, own, log_start).await?,
            None => has_uploaded_appends(&own, &others),
        };
        if has_appended {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Whether the new owner's description of a partition has records that this cluster's segments, `own`, do not explain.
async fn has_described_appends<'a>(
    scan: &Scan<'a>,
    theirs: &PartitionOffsets,
    mut own: Vec<Examined<'a>>,
    own_log_start: i64,
) -> Outcome<bool> {
    own.retain(|examined| {
        examined.intact().is_some_and(|segment| segment.end.0 < theirs.high_watermark)
    });
    let Some(head) = scan.head(&mut own).await? else {
        // A partition without segments continues at its log start offset.
        return Ok(theirs.high_watermark > own_log_start.min(theirs.log_start));
    };
    let own_end = head.lineage.log_end.0;
    // A takeover appends one abort marker for each open transaction.
    let abort_markers = head.open_transactions.len() as i64;
    if theirs.high_watermark > own_end + abort_markers {
        return Ok(true);
    }
    // This cluster may have uploaded the head after the takeover's listing. The new owner has then reused its offsets.
    let own_epoch = head.segment.last_epoch().0;
    Ok(theirs
        .epochs
        .iter()
        .any(|&(epoch, start_offset)| epoch > own_epoch && start_offset < own_end))
}

/// Whether `others` has a segment that a new owner has uploaded after the last of `own`. A takeover raises the leader
/// epoch by a margin, which tells such a segment from a stray one of this cluster.
fn has_uploaded_appends(own: &[Examined<'_>], others: &[Examined<'_>]) -> bool {
    let own_segments = own.iter().filter_map(Examined::intact);
    let last = own_segments.max_by_key(|segment| (segment.last_epoch(), segment.event_time));
    let own_epoch = last.map_or(0, |segment| segment.last_epoch().0);
    let own_upload_ms = last.map_or(0, |segment| segment.event_time.0);
    others.iter().filter_map(Examined::intact).any(|segment| {
        segment.event_time.0 > own_upload_ms
            && segment.last_epoch().0 - own_epoch >= LEADER_EPOCH_MARGIN
    })
}
