//! Looks up the evidence about a group's lagging partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::private_tags::{OffsetAge, PrivateField, QueueStatus};
use ottla_security::Operation;

use crate::admin::groups::Group;
use crate::admin::lag::PartitionLag;
use crate::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::admin::share_deliveries::DeliveriesByPartition;
use crate::admin::transactions::ActiveProducer;
use crate::consume::RangeReader;
use crate::failure::Outcome;
use crate::{Cluster, Coordinator, TopicPartition, now_millis};

/// A record is recent for this long after its timestamp.
pub(super) const RECENT_MS: i64 = 30_000;
/// A committed offset may be stuck once it has not changed for this long.
pub(super) const STUCK_MS: i64 = 60_000;
/// The most partitions, in the order of their lag, whose next record is read, or whose open transaction is described.
const EXAMINED_MAX: usize = 10;
const INFLATED_BYTES_MAX: u64 = 4 << 20;
/// The last version of OffsetFetch that names topics instead of using ids.
const OFFSET_FETCH_MAX: i16 = 9;

/// The evidence about one partition with consumer lag.
#[derive(Debug)]
pub(super) struct Lagging<'a> {
    pub(super) row: &'a PartitionLag,
    pub(super) last_stable_offset: Option<i64>,
    /// The offset at which the recent records begin; the end offset if there are none.
    pub(super) recent_start: Option<i64>,
    pub(super) commits: Option<Commits>,
    pub(super) next: NextRecord,
    /// The transaction that is open at the committed offset.
    pub(super) transaction: Option<ActiveProducer>,
    /// The leader's report on a share group.
    pub(super) deliveries: Option<QueueStatus>,
}

/// The history of a committed offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Commits {
    /// The time since the offset changed.
    pub(super) age_ms: i64,
    /// The offsets per second by which it has advanced recently.
    pub(super) rate: f64,
}

/// The first record behind a committed offset that has not changed for [`STUCK_MS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextRecord {
    NotExamined,
    /// The record at this offset is at least as old, or has a timestamp in the future, which says nothing of its age.
    Overdue(i64),
    NotDue,
    /// Up to the last stable offset, there are only markers and aborted records, which a consumer need not commit.
    Absent,
}

impl<'a> Lagging<'a> {
    pub(super) const fn new(row: &'a PartitionLag) -> Self {
        Self {
            row,
            last_stable_offset: None,
            recent_start: None,
            commits: None,
            next: NextRecord::NotExamined,
            transaction: None,
            deliveries: None,
        }
    }

    pub(super) fn committed(&self) -> Option<i64> {
        self.row.committed.as_ref().map(|it| it.offset)
    }

    /// The offset from which the group receives new records. A share group may have unfinished ones before it.
    pub(super) fn position(&self) -> Option<i64> {
        self.deliveries.and_then(|it| it.undelivered_start).or_else(|| self.committed())
    }

    /// Whether the group has reached an open transaction.
    pub(super) fn is_at_transaction(&self) -> bool {
        let is_reached =
            self.last_stable_offset == self.position() || self.next == NextRecord::Absent;
        is_reached && self.last_stable_offset.is_some_and(|stable| Some(stable) < self.row.end)
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.row.member.is_some() && self.commits.is_some_and(|it| it.age_ms >= STUCK_MS)
    }
}

/// Returns the partitions with lag, the highest first.
pub(super) async fn collect<'a>(
    cluster: &mut Cluster,
    group: &Group,
    rows: &'a [PartitionLag],
    deliveries: &DeliveriesByPartition,
    limit: Duration,
) -> Vec<Lagging<'a>> {
    let mut all: Vec<_> = rows.iter().filter(|row| row.lag() > Some(0)).map(Lagging::new).collect();
    all.sort_by_key(|it| Reverse(it.row.lag()));
    for lagging in &mut all {
        lagging.deliveries = deliveries.get(&lagging.row.partition).copied();
    }
    if all.iter().any(|it| it.position().is_some() && it.row.end.is_some()) {
        let _ = tokio::time::timeout(limit, add_offsets(cluster, &mut all)).await;
        if group.kind != "share" && !group.members.is_empty() {
            let _ = tokio::time::timeout(limit, add_commits(cluster, &group.id, &mut all)).await;
        }
        let _ = tokio::time::timeout(limit, add_transactions(cluster, &mut all)).await;
    }
    all
}

async fn add_offsets(cluster: &mut Cluster, all: &mut [Lagging<'_>]) -> Outcome {
    let wanted = |spec| -> Vec<_> {
        all.iter()
            .filter(|it| it.row.end.is_some())
            .map(|it| (it.row.partition.clone(), spec))
            .collect()
    };
    let latest = wanted(OffsetSpec::Latest);
    let recent = wanted(OffsetSpec::Time(now_millis() - RECENT_MS));
    let (stable, _) = cluster.list_offsets_partial(&latest, IsolationLevel::ReadCommitted).await?;
    for lagging in &mut *all {
        lagging.last_stable_offset = stable.get(&lagging.row.partition).copied().flatten();
    }
    let (starts, _) = cluster.list_offsets_partial(&recent, IsolationLevel::default()).await?;
    for lagging in all {
        lagging.recent_start =
            starts.get(&lagging.row.partition).and_then(|start| start.or(lagging.row.end));
    }
    Ok(())
}

async fn add_transactions(cluster: &mut Cluster, all: &mut [Lagging<'_>]) -> Outcome {
    for lagging in all.iter_mut().filter(|it| it.is_at_transaction()).take(EXAMINED_MAX) {
        if may_read(cluster, &lagging.row.partition).await? {
            let open = cluster
                .describe_producers(std::slice::from_ref(&lagging.row.partition), None, true)
                .await?;
            lagging.transaction =
                open.into_iter().min_by_key(|it| it.producer.current_txn_start_offset);
        }
    }
    Ok(())
}

async fn add_commits(cluster: &mut Cluster, group: &str, all: &mut [Lagging<'_>]) -> Outcome {
    let history = commit_history(cluster, group).await?;
    for lagging in &mut *all {
        // A member may have committed since the lag was read. Its rate still holds.
        lagging.commits = history.get(&lagging.row.partition).copied();
    }
    let unchanged = all.iter_mut().filter(|it| it.is_unchanged() && !it.is_at_transaction());
    for lagging in unchanged.take(EXAMINED_MAX) {
        lagging.next = next_record(cluster, lagging).await?;
    }
    Ok(())
}

/// A denied request would raise a health issue, so the permission is checked first.
async fn may_read(cluster: &mut Cluster, partition: &TopicPartition) -> Outcome<bool> {
    Ok(cluster
        .denied_topics(std::slice::from_ref(&partition.topic), Operation::Read)
        .await?
        .is_empty())
}

/// Returns nothing if the coordinator is Apache Kafka or an older release.
async fn commit_history(
    cluster: &mut Cluster,
    group: &str,
) -> Outcome<BTreeMap<TopicPartition, Commits>> {
    let mut entry =
        OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    OffsetAge::attach_empty(&mut entry.unknown_tagged_fields);
    let request = OffsetFetchRequest { groups: vec![entry], ..Default::default() };
    let code =
        |response: &OffsetFetchResponse| response.groups.first().map_or(0, |it| it.error_code);
    let response = cluster
        .call_coordinator(Coordinator::Group, group, &request, OFFSET_FETCH_MAX, code)
        .await?;
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let ages = topics.flat_map(|topic| {
        topic.partitions.iter().filter_map(|part| {
            // The field has the rate in thousandths of an offset per second.
            let OffsetAge { age_ms, rate } = OffsetAge::read(&part.unknown_tagged_fields)?;
            Some((
                TopicPartition::new(&*topic.name, part.partition_index),
                Commits { age_ms, rate: rate as f64 / 1000.0 },
            ))
        })
    });
    Ok(ages.collect())
}

async fn next_record(cluster: &mut Cluster, lagging: &Lagging<'_>) -> Outcome<NextRecord> {
    let (Some(committed), Some(stable)) = (lagging.committed(), lagging.last_stable_offset) else {
        return Ok(NextRecord::NotExamined);
    };
    let partition = &lagging.row.partition;
    let now = now_millis();
    // Only a consumer with `read_uncommitted` gets beyond the last stable offset.
    let reads_uncommitted = committed > stable;
    let (isolation, end) = match lagging.row.end {
        Some(end) if reads_uncommitted => (IsolationLevel::ReadUncommitted, end),
        _ => (IsolationLevel::ReadCommitted, stable),
    };
    if may_read(cluster, partition).await? {
        let mut reader = RangeReader::new(partition, committed..end, isolation);
        reader.inflated_bytes_max = INFLATED_BYTES_MAX;
        match reader.first(cluster).await {
            Ok(Some(next)) if next.timestamp.0.abs_diff(now) < STUCK_MS.unsigned_abs() => {
                return Ok(NextRecord::NotDue);
            }
            Ok(Some(next)) => return Ok(NextRecord::Overdue(next.offset.0)),
            Ok(None) if reads_uncommitted => return Ok(NextRecord::NotDue),
            Ok(None) => return Ok(NextRecord::Absent),
            Err(_) => {}
        }
    }
    // Without the records, require two old offsets: the first may be the marker that ends a transaction.
    let found = cluster
        .list_offsets(&[(partition.clone(), OffsetSpec::Time(now - STUCK_MS))], isolation)
        .await?;
    let old_end = found.into_values().flatten().fold(end, i64::min);
    let old_offsets = old_end - committed;
    if old_offsets >= 2 {
        Ok(NextRecord::Overdue(committed))
    } else if old_offsets == 1 && old_end == stable {
        Ok(NextRecord::Absent)
    } else {
        Ok(NextRecord::NotDue)
    }
}
