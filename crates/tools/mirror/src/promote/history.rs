//! Checks that the source still has the mirrored records. Equal end offsets do not prove that: the source may have
//! truncated while no mirror ran.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use futures_util::future::try_join_all;
use ottla_client::failure::{Failure, Outcome, failed};
use ottla_client::{Cluster, TopicPartition, retry_until};
use ottla_protocol::ErrorCode;

use super::Promoter;
use super::source::IdleSource;
use crate::checkpoint::{Cause, Checkpoint, Sample, Stop};
use crate::epochs::EpochEnd;
use crate::layout::{Layout, Leader};
use crate::offsets::{self, Bound};
use crate::{batches, epoch_start};

/// The number of partitions whose records are fetched at a time.
const WORKERS: usize = 16;

/// The records of a partition that the source must still have. A lease does not confirm them: its mirror may be dead.
struct Unconfirmed {
    name: TopicPartition,
    epochs: Vec<Range<i64>>,
    sample: Option<Sample>,
    is_compacted: bool,
}

impl Promoter<'_> {
    pub(super) async fn check_history(
        &mut self,
        source: &mut Cluster,
        idle: &IdleSource,
    ) -> Outcome {
        self.check_epochs(source, idle).await?;
        let partitions: Vec<_> =
            idle.ends.iter().filter_map(|(name, end)| self.unconfirmed(name, *end)).collect();
        retry_until(source.deadline(), async || self.check_records(source, &partitions).await).await
    }

    async fn check_epochs(&self, source: &mut Cluster, idle: &IdleSource) -> Outcome {
        let mut last = BTreeMap::new();
        for (name, &offset) in idle.ends.iter().filter(|(_, end)| **end > 0) {
            let Some(topic) = self.topics.get(&name.topic) else { continue };
            let checkpoint = self.checkpoint(name);
            let lost = || {
                stopped(
                    name,
                    &Cause::NoCheckpoint.with("the partition has records, but no checkpoint"),
                )
            };
            let epoch = checkpoint
                .filter(|it| !it.epochs.is_empty())
                .ok_or_else(lost)?
                .epochs
                .before(offset);
            let is_compacted = topic.settings.tombstone_retention_ms().is_some();
            last.extend(epoch.map(|epoch| (name, (EpochEnd { epoch, offset }, is_compacted))));
        }
        retry_until(source.deadline(), async || {
            let layout = Layout::read(source, &self.selection).await?;
            let wanted = last.iter().filter_map(|(&name, (end, _))| {
                Some((name.clone(), layout.leader(name)?, end.epoch))
            });
            let found = offsets::epoch_ends(source, wanted).await;
            last.iter().try_for_each(|(name, &(mirrored, is_compacted))| {
                found.get(name)?.check(mirrored, is_compacted).map_err(|stop| stopped(name, &stop))
            })
        })
        .await
    }

    fn unconfirmed(&self, name: &TopicPartition, end: i64) -> Option<Unconfirmed> {
        let checkpoint = self.checkpoint(name)?;
        let records = Unconfirmed {
            name: name.clone(),
            epochs: checkpoint.unacknowledged_epochs(end),
            sample: checkpoint.sample.filter(|it| it.offset < end),
            is_compacted: self.topics.get(&name.topic)?.settings.tombstone_retention_ms().is_some(),
        };
        (records.sample.is_some() || !records.epochs.is_empty()).then_some(records)
    }

    async fn check_records(&mut self, source: &mut Cluster, partitions: &[Unconfirmed]) -> Outcome {
        if partitions.is_empty() {
            return Ok(());
        }
        let original = Layout::read(source, &self.selection).await?;
        let copy = Layout::read(self.destination, &self.selection).await?;
        let source_starts = offsets::list(source, original.partitions(), Bound::LogStart).await;
        let starts = offsets::list(self.destination, copy.partitions(), Bound::LogStart).await;
        let work = async |mut source: Cluster, mut destination: Cluster, share: &[Unconfirmed]| {
            for records @ Unconfirmed { name, .. } in share {
                let leaders = original.leader(name).zip(copy.leader(name));
                let (from, to) = leaders.ok_or_else(|| {
                    failed(format_args!("a broker does not know {name}; repeat the command"))
                })?;
                let log_start = source_starts.get(name)?.max(starts.get(name)?);
                if let Some(stop) =
                    records.check([(&mut source, from), (&mut destination, to)], log_start).await?
                {
                    return Err(stopped(name, &stop));
                }
            }
            Ok(())
        };
        let shares = partitions.chunks(partitions.len().div_ceil(WORKERS));
        try_join_all(shares.map(|share| work(source.fork(), self.destination.fork(), share)))
            .await
            .map(drop)
    }

    pub(super) fn checkpoint(&self, name: &TopicPartition) -> Option<&Checkpoint> {
        self.store.checkpoints.get(&(self.topics.get(&name.topic)?.id, name.partition))
    }
}

impl Unconfirmed {
    async fn check(
        &self,
        mut sides: [(&mut Cluster, Leader); 2],
        log_start: i64,
    ) -> Outcome<Option<Stop>> {
        let [(source, leader), _] = &mut sides;
        if let Some(sample) = self.sample
            && self.is_replaced(source, *leader, sample).await?
        {
            return Ok(Some(sample.replaced()));
        }
        epoch_start::compare(sides, &self.name, &self.epochs, log_start, self.is_compacted).await
    }

    /// Repeats an empty fetch, which a quota or a slow remote read causes. The broker delays each attempt.
    async fn is_replaced(
        &self,
        source: &mut Cluster,
        leader: Leader,
        sample: Sample,
    ) -> Outcome<bool> {
        let (name, offset, deadline) = (&self.name, sample.offset, source.deadline());
        while Instant::now() < deadline {
            let data = match batches::fetch(source, name, leader, offset).await {
                Err(failure) if failure.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    return Ok(false);
                }
                data => data?,
            };
            match batches::contradicts(&data, sample)? {
                Some(differs) => return Ok(differs),
                // Compaction has removed the last batches. A throttled response has no high watermark.
                None if self.is_compacted && data.high_watermark > offset => return Ok(false),
                None => {}
            }
        }
        Err(failed(format_args!(
            "the source returns no record at offset {offset} of {name}; check its fetch quota and remote storage, \
             or raise --timeout-ms"
        )))
    }
}

pub(super) fn stopped(name: &TopicPartition, stop: &Stop) -> Failure {
    failed(format_args!("{name} stopped ({}): {}", stop.cause, stop.explain(&name.topic)))
}
