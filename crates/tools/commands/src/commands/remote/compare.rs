//! Compares the batches of stored segments with each other, and with a leader's log.
//!
//! Histories that have diverged do not converge again, so the end of an overlap decides. Only an application that
//! repeats its records with the same timestamps and batches defeats that; a verifying scan compares everything.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::Uuid;
use ottla_protocol::records::{BatchView, Record, TimestampType};
use ottla_tiered::restore::{
    Agreement, Claim, Digest, Examined, Histories, IndexedSegment, Overlap, Part, StoredSegment,
};

use crate::client::admin::offsets::IsolationLevel;
use crate::client::advice::OTTLA;
use crate::client::consume::{Fetcher, Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};
use crate::shared::store::scan::Scan;

const CONCURRENT_COMPARISONS: usize = 2;

/// The comparisons in one partition.
pub(super) struct Comparer<'a, 'b> {
    scan: &'b Scan<'a>,
    stored: BTreeMap<Uuid, &'a StoredSegment>,
}

/// A stored segment whose index has been read.
struct OpenSegment {
    /// The key of the segment's `.log` object.
    log_key: String,
    indexed: IndexedSegment,
}

/// The reason why a comparison has no result.
enum Stop {
    /// Retention has deleted a segment since the listing, so it contradicts nothing.
    Deleted,
    Corrupt(String),
    Failed(Failure),
}

impl<'a, 'b> Comparer<'a, 'b> {
    pub(super) fn new(scan: &'b Scan<'a>, examined: &[Examined<'a>]) -> Self {
        Self { scan, stored: examined.iter().map(|it| (it.stored.id, it.stored)).collect() }
    }

    /// Compares all overlaps of `claims`, or describes the corrupt object that prevents it.
    pub(super) async fn histories<'c>(
        &self,
        claims: impl Iterator<Item = Claim<'c>>,
    ) -> Outcome<Result<Histories<'c>, String>> {
        let mut histories = Histories::new(claims);
        let compared = stream::iter(histories.overlaps()).map(async |overlap| {
            settle(self.agreement(&overlap).await, Agreement::Whole).map(|it| (overlap, it))
        });
        for (overlap, agreement) in
            compared.buffered(CONCURRENT_COMPARISONS).try_collect::<Vec<_>>().await?
        {
            match agreement {
                Ok(agreement) => histories.record(overlap, agreement),
                Err(cause) => return Ok(Err(cause)),
            }
        }
        Ok(Ok(histories))
    }

    /// Whether the leader has the batches of a segment at `offsets`. A corrupt segment has other ones.
    pub(super) async fn matches_leader(
        &self,
        cluster: &mut Cluster,
        partition: &TopicPartition,
        id: Uuid,
        offsets: Range<i64>,
    ) -> Outcome<bool> {
        let compared = async {
            let segment = self.open(id).await?;
            let offsets = self.sample(&segment.indexed, offsets);
            let leader = async |offsets| Ok(fetch_digest(cluster, partition, offsets).await?);
            self.agrees(&segment, offsets, leader).await
        };
        let matches_if_deleted = true;
        Ok(settle(compared.await, matches_if_deleted)?.unwrap_or(false))
    }

    /// Compares the sample of an overlap. If that differs, its first batch shows whether the segments start alike.
    async fn agreement(&self, overlap: &Overlap) -> Result<Agreement, Stop> {
        let Overlap { ids: [left_id, right_id], offsets } = overlap;
        let left = self.open(*left_id).await?;
        let right = self.open(*right_id).await?;
        let sample = self.sample(&left.indexed, offsets.clone());
        let first_offset = offsets.start..offsets.start + 1;
        for (offsets, agreement) in [(sample, Agreement::Whole), (first_offset, Agreement::Start)] {
            if self
                .agrees(&left, offsets, async |offsets| self.digest(&right, offsets).await)
                .await?
            {
                return Ok(agreement);
            }
        }
        Ok(Agreement::None)
    }

    /// Compares a segment's batches with those of `other`, as many at a time as a digest holds.
    async fn agrees(
        &self,
        segment: &OpenSegment,
        mut offsets: Range<i64>,
        mut other: impl AsyncFnMut(Range<i64>) -> Result<Digest, Stop>,
    ) -> Result<bool, Stop> {
        while !offsets.is_empty() {
            let own = self.digest(segment, offsets.clone()).await?;
            let theirs = other(own.offsets()).await?;
            if !own.agrees_with(&theirs) {
                return Ok(false);
            }
            offsets.start = theirs.offsets().end;
        }
        Ok(true)
    }

    /// The part of `offsets` to compare: its end, or all of it in a verifying scan.
    fn sample(&self, segment: &IndexedSegment, offsets: Range<i64>) -> Range<i64> {
        if self.scan.verifies { offsets } else { segment.tail(offsets) }
    }

    async fn open(&self, id: Uuid) -> Result<OpenSegment, Stop> {
        let stored = *self.stored.get(&id).ok_or(Stop::Deleted)?;
        let contents =
            self.scan.manifest(stored).await?.and_then(|(_, it)| it).ok_or(Stop::Deleted)?;
        let index = self
            .scan
            .bucket
            .get(stored.key(Part::Indexes), IndexedSegment::index_range(&contents))
            .await?;
        let index = index.ok_or(Stop::Deleted)?;
        Ok(OpenSegment {
            log_key: stored.key(Part::Log),
            indexed: IndexedSegment::new(contents, &index),
        })
    }

    async fn digest(&self, segment: &OpenSegment, offsets: Range<i64>) -> Result<Digest, Stop> {
        let key = &segment.log_key;
        let mut scan = segment.indexed.scan(offsets);
        while let Some(range) = scan.next_range() {
            let bytes = self.scan.bucket.get(key.clone(), range).await?.ok_or(Stop::Deleted)?;
            scan.feed(bytes)
                .map_err(|cause| Stop::Corrupt(format!("{key} is corrupt: {cause}")))?;
        }
        Ok(scan.digest)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Gives a comparison with a deleted segment the result `if_deleted`. The inner error describes a corrupt object, and
/// the outer one ends the command.
fn settle<T>(result: Result<T, Stop>, if_deleted: T) -> Outcome<Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Deleted) => Ok(Ok(if_deleted)),
        Err(Stop::Corrupt(cause)) => Ok(Err(cause)),
        Err(Stop::Failed(failure)) => Err(failure),
    }
}

async fn fetch_digest(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    offsets: Range<i64>,
) -> Outcome<Digest> {
    let mut fetcher =
        Fetcher::new([(partition.clone(), offsets.start)].into(), IsolationLevel::ReadUncommitted);
    let mut batches = Batches(Digest::new(offsets.clone()));
    let mut deadline = cluster.deadline();
    while let Some(&next) = fetcher.positions.get(partition).filter(|next| **next < offsets.end) {
        fetcher.poll(cluster, Duration::from_millis(500), &mut batches).await?;
        if fetcher.positions.get(partition) != Some(&next) {
            deadline = cluster.deadline();
        } else if Instant::now() >= deadline {
            return Err(failed(format_args!(
                "timed out reading {partition} at offset {next}; run `{OTTLA} cluster health`"
            )));
        }
    }
    Ok(batches.0)
}

struct Batches(Digest);

impl Sink for Batches {
    fn on_batch(&mut self, _: &TopicPartition, batch: &BatchView<'_>) {
        self.0.add(batch.header());
    }

    fn record(&mut self, _: &TopicPartition, _: &Record<'_>, _: TimestampType) -> Outcome<Next> {
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn on_out_of_range(&mut self, partition: &TopicPartition, _: Range<i64>) -> Outcome {
        Err(failed(format_args!("{partition} lost records while it was read; try again")))
    }
}
