//! Checks that the source still has the mirrored records. Equal end offsets do not prove that: the source may have
//! truncated while no mirror ran.

use std::collections::BTreeMap;

use ottla_client::failure::{Failure, Outcome, failed};
use ottla_client::{Cluster, TopicPartition, now_millis, retry_until};
use ottla_protocol::ErrorCode;

use super::Promoter;
use super::source::IdleSource;
use crate::checkpoint::{Cause, Checkpoint, Stop};
use crate::epochs::EpochEnd;
use crate::layout::{Layout, Leader};
use crate::{batches, epoch_start, offsets};

impl Promoter<'_> {
    pub(super) async fn check_history(
        &mut self,
        source: &mut Cluster,
        idle: &IdleSource,
    ) -> Outcome {
        self.check_epochs(source, idle).await?;
        self.check_epoch_starts(source, idle).await?;
        self.check_samples(source, idle).await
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

    async fn check_epoch_starts(&mut self, source: &mut Cluster, idle: &IdleSource) -> Outcome {
        for (name, &end) in &idle.ends {
            let offsets = self.checkpoint(name).and_then(|it| it.unacknowledged_epoch(end));
            let Some((offsets, topic)) = offsets.zip(self.topics.get(&name.topic)) else {
                continue;
            };
            let is_compacted = topic.settings.tombstone_retention_ms().is_some();
            let compared = retry_until(source.deadline(), async || {
                let (_, at_source) = Leader::find(source, name).await?;
                let (_, at_destination) = Leader::find(self.destination, name).await?;
                let sides = [(&mut *source, at_source), (&mut *self.destination, at_destination)];
                epoch_start::compare(sides, name, offsets.clone(), is_compacted).await
            });
            if let Some(stop) = compared.await? {
                return Err(stopped(name, &stop));
            }
        }
        Ok(())
    }

    /// A running mirror makes this check itself, whenever it reconnects.
    async fn check_samples(&self, source: &mut Cluster, idle: &IdleSource) -> Outcome {
        let now_ms = now_millis();
        for name in idle.ends.keys() {
            let is_confirmed = |it: &Checkpoint| {
                it.is_leased(now_ms) && it.error.is_none() && it.stopped().is_none()
            };
            let unconfirmed = self.checkpoint(name).filter(|it| !is_confirmed(it));
            let Some(sample) = unconfirmed.and_then(|it| it.sample) else { continue };
            let (_, leader) = Leader::find(source, name).await?;
            let data = match batches::fetch(source, name, leader, sample.offset).await {
                Err(failure) if failure.code() == Some(ErrorCode::OffsetOutOfRange) => continue,
                data => data?,
            };
            if batches::contradicts(&data, sample)? == Some(true) {
                return Err(stopped(name, &sample.replaced()));
            }
        }
        Ok(())
    }

    pub(super) fn checkpoint(&self, name: &TopicPartition) -> Option<&Checkpoint> {
        self.store.checkpoints.get(&(self.topics.get(&name.topic)?.id, name.partition))
    }
}

pub(super) fn stopped(name: &TopicPartition, stop: &Stop) -> Failure {
    failed(format_args!("{name} stopped ({}): {stop}", stop.cause))
}
