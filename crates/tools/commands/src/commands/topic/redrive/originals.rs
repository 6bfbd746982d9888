//! Looks up what the origins hold at the offsets that dead letters name.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{BatchHeader, Record};
use ottla_security::Operation;

use super::letter::Origin;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::RangeReader;
use crate::client::fetched::Visibility;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};

/// The originals of some dead letters. The first use of a partition reads all that are wanted from it.
#[derive(Default)]
pub(super) struct Originals {
    unread: BTreeMap<TopicPartition, BTreeSet<i64>>,
    found: BTreeMap<TopicPartition, BTreeMap<i64, Original>>,
    /// Whether the user may read a topic.
    is_readable: BTreeMap<String, bool>,
}

/// The content of an origin at one offset.
pub(super) enum Original {
    Record(Record<'static>, Visibility),
    Marker(Timestamp),
    /// The offset is outside the log.
    Missing,
    /// The log has a gap there. Compaction and mirrors leave such gaps for aborted records.
    Removed,
    /// The dead letter names no offset.
    Unknown,
    /// The user may not read the origin.
    Denied,
}

/// The result of one pass over a partition.
#[derive(Default)]
struct Read {
    records: BTreeMap<i64, Record<'static>>,
    /// The transactional batches, including the markers, by base offset.
    transactional: BTreeMap<i64, BatchHeader>,
}

impl Originals {
    pub(super) fn want(&mut self, origin: &Origin) {
        if let Some((partition, offset)) = origin.position() {
            self.unread.entry(partition).or_default().insert(offset);
        }
    }

    /// Call this only for a confirmed origin, after [`Self::want`].
    pub(super) async fn get(
        &mut self,
        origin: &Origin,
        cluster: &mut Cluster,
    ) -> Outcome<&Original> {
        let Some((partition, offset)) = origin.position() else { return Ok(&Original::Unknown) };
        if origin.writer.copies_whole_record() && !self.may_read(&origin.topic, cluster).await? {
            return Ok(&Original::Denied);
        }
        if let Some(offsets) = self.unread.get(&partition) {
            let found = look_up(&partition, offsets, cluster).await?;
            self.unread.remove(&partition);
            self.found.insert(partition.clone(), found);
        }
        Ok(self.found.get(&partition).and_then(|it| it.get(&offset)).unwrap_or(&Original::Missing))
    }

    async fn may_read(&mut self, topic: &str, cluster: &mut Cluster) -> Outcome<bool> {
        if let Some(is_readable) = self.is_readable.get(topic) {
            return Ok(*is_readable);
        }
        let names = [topic.to_owned()];
        let is_readable = cluster.denied_topics(&names, Operation::Read).await?.is_empty()
            && !cluster.topic_without_waiting(topic).await.is_err_and(|it| is_denial(&it));
        self.is_readable.insert(topic.to_owned(), is_readable);
        Ok(is_readable)
    }
}

fn is_denial(failure: &Failure) -> bool {
    failure.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

async fn look_up(
    partition: &TopicPartition,
    offsets: &BTreeSet<i64>,
    cluster: &mut Cluster,
) -> Outcome<BTreeMap<i64, Original>> {
    let end = match end_offset(partition, IsolationLevel::ReadUncommitted, cluster).await {
        // A topic that the user may not describe gives another error.
        Err(failure) if failure.is_not_found() => return Ok(BTreeMap::new()),
        end => end?,
    };
    let all = read(partition, offsets, end, IsolationLevel::ReadUncommitted, cluster).await?;
    let is_transactional = |offset: &i64| all.transactional_batch(*offset).is_some();
    let transactional: BTreeSet<_> = all.records.keys().copied().filter(is_transactional).collect();
    let mut stable_end = end;
    let mut committed = Read::default();
    if !transactional.is_empty() {
        let isolation = IsolationLevel::ReadCommitted;
        stable_end = end_offset(partition, isolation, cluster).await?;
        committed = read(partition, &transactional, stable_end, isolation, cluster).await?;
    }
    let markers = all.transactional.iter().filter(|(_, header)| header.is_control());
    let mut found: BTreeMap<_, _> =
        markers.map(|(offset, header)| (*offset, Original::Marker(header.max_timestamp))).collect();
    for (offset, record) in all.records {
        let visibility =
            if !transactional.contains(&offset) || committed.records.contains_key(&offset) {
                Visibility::Committed
            } else if offset < stable_end {
                Visibility::Aborted
            } else {
                Visibility::Unstable
            };
        found.insert(offset, Original::Record(record, visibility));
    }
    if offsets.range(..end).any(|offset| !found.contains_key(offset)) {
        let partitions = std::slice::from_ref(partition);
        let starts = cluster.list_offsets_at(partitions, OffsetSpec::Earliest).await?;
        let retained = starts.get(partition).copied().unwrap_or(0)..end;
        for offset in offsets.iter().filter(|offset| retained.contains(*offset)) {
            found.entry(*offset).or_insert(Original::Removed);
        }
    }
    Ok(found)
}

async fn end_offset(
    partition: &TopicPartition,
    isolation: IsolationLevel,
    cluster: &mut Cluster,
) -> Outcome<i64> {
    let ends = cluster.list_offsets(&[(partition.clone(), OffsetSpec::Latest)], isolation).await?;
    let end = ends.get(partition).copied().flatten();
    end.ok_or_else(|| failed(format_args!("the leader of {partition} returned no offsets")))
}

/// Reads those of the `offsets` that are below `end`.
async fn read(
    partition: &TopicPartition,
    offsets: &BTreeSet<i64>,
    end: i64,
    isolation: IsolationLevel,
    cluster: &mut Cluster,
) -> Outcome<Read> {
    let end = offsets.last().map_or(0, |last| last.saturating_add(1).min(end));
    let mut reader = RangeReader::new(partition, 0..end, isolation);
    let mut found = Read::default();
    while let Some(next) = offsets.range(reader.position()..).next().filter(|next| **next < end) {
        reader.seek(*next);
        let records = reader.next_where(cluster, &|offset| offsets.contains(&offset)).await?;
        found.records.extend(records.into_iter().flatten().map(|it| (it.offset.0, it)));
        for header in reader.transactional_batches() {
            let first = header.base_offset.0;
            if offsets.range(first..).next().is_some_and(|it| *it <= header.last_offset().0) {
                found.transactional.insert(first, *header);
            }
        }
    }
    Ok(found)
}

impl Read {
    fn transactional_batch(&self, offset: i64) -> Option<&BatchHeader> {
        let (_, header) = self.transactional.range(..=offset).next_back()?;
        (offset <= header.last_offset().0).then_some(header)
    }
}
