//! Sends the queued batches, and retries or abandons each partition's independently of the others.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use ottla_protocol::ErrorCode;

use super::leaders::{Leaders, Response, Stage};
use super::queue::Attempts;
use super::{OPEN_BYTES, Producer};
use crate::failure::{Failure, Outcome};
use crate::{Cluster, TopicPartition, is_retriable_leader_failure};

/// How many requests for a batch may time out without idempotence. Each retry of one can write a duplicate.
const TIMEOUTS_MAX: u32 = 3;

impl Producer {
    pub(super) fn leaders(&mut self) -> &mut Leaders {
        self.leaders.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends what is due, and waits for a response, the next retry or `stop`. Returns the output of `stop`.
    pub(super) async fn step<T>(
        &mut self,
        cluster: &mut Cluster,
        stop: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        self.send_due(cluster).await;
        if self.buffered_bytes() == 0 {
            return None;
        }
        let pause = self
            .next_retry()
            .map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
        let responses =
            match select(pin!(tokio::time::timeout(pause, self.leaders().receive())), stop).await {
                Either::Left((responses, _)) => responses.unwrap_or_default(),
                Either::Right((output, _)) => return Some(output),
            };
        for response in responses {
            self.receive(cluster, response);
        }
        None
    }

    fn next_retry(&self) -> Option<Instant> {
        self.queues.values().filter_map(|queue| queue.attempts?.retry_at).min()
    }

    async fn send_due(&mut self, cluster: &mut Cluster) {
        let (now, mut due, mut unrouted) = (Instant::now(), Vec::new(), Vec::new());
        for (partition, queue) in
            self.queues.iter_mut().filter(|(_, it)| !it.is_in_flight && it.records() > 0)
        {
            let attempts = queue.attempts.get_or_insert(Attempts {
                since: now,
                retry_at: None,
                failures: 0,
                timeouts: 0,
            });
            attempts.retry_at.take_if(|at| *at <= now);
            if attempts.retry_at.is_none() {
                due.push((attempts.since, partition.clone()));
                unrouted.extend(queue.leader.is_none().then(|| partition.clone()));
            }
        }
        if !unrouted.is_empty()
            && let Err(failure) = self.route(cluster, &unrouted).await
        {
            self.retry(cluster, &unrouted, failure, Stage::Unsent);
        }
        // The oldest batches go first, because a request may be too small for all.
        due.sort_by_key(|(since, _)| *since);
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for (_, partition) in due {
            if let Some(leader) = self.queues.get(&partition).and_then(|queue| queue.leader) {
                by_leader.entry(leader).or_default().push(partition);
            }
        }
        for (leader, partitions) in by_leader {
            if !self.leaders().is_busy(leader) {
                self.send(cluster, leader, partitions);
            }
        }
    }

    async fn route(&mut self, cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome {
        let leaders = cluster.find_leaders(partitions, false).await;
        if self.settings.topic_wait.is_some() && leaders.as_ref().is_err_and(Failure::is_not_found)
        {
            // The topic was deleted: let the broker create it again.
            cluster.topic_metadata(&Vec::from_iter(self.topics.keys().cloned()), true).await?;
        }
        for (leader, partitions) in leaders? {
            for partition in partitions {
                self.queues.entry(partition).and_modify(|queue| queue.leader = Some(leader));
            }
        }
        Ok(())
    }

    /// Sends the first batch of as many partitions as fit into one request.
    fn send(&mut self, cluster: &mut Cluster, leader: i32, partitions: Vec<TopicPartition>) {
        let (mut batches, mut room) =
            (BTreeMap::new(), self.settings.request_bytes_max.min(OPEN_BYTES));
        for partition in partitions {
            let Some(queue) = self.queues.get_mut(&partition) else { continue };
            match queue.first() {
                Ok(Some(batch)) if batches.is_empty() || batch.bytes.len() <= room => {
                    room = room.saturating_sub(batch.bytes.len());
                    batches.insert(partition, batch.bytes.clone());
                    queue.is_in_flight = true;
                }
                Ok(_) => break,
                Err(failure) => self.retry(cluster, &[partition], failure, Stage::Unsent),
            }
        }
        let (acks, is_idempotent) = (self.config.acks, self.is_idempotent());
        if !batches.is_empty() {
            self.leaders().send(cluster, leader, &batches, acks, is_idempotent);
        }
    }

    fn receive(&mut self, cluster: &Cluster, response: Response) {
        let Response { leader, mut partitions, results, stage, throttle_time_ms } = response;
        self.throttle_time_ms = throttle_time_ms;
        match results {
            Ok(results) => {
                for (partition, result) in partitions.into_iter().zip(results) {
                    if let Err(failure) = self.complete(&partition, result) {
                        self.retry(cluster, &[partition], failure, stage);
                    } else if let Some(queue) = self.queues.get_mut(&partition) {
                        queue.is_in_flight = false;
                    }
                }
            }
            Err(failure) => {
                // The partitions that wait for this leader need another one too, and their time runs out too.
                let waiting = self
                    .queues
                    .iter()
                    .filter(|(_, it)| it.leader == Some(leader) && !it.is_in_flight);
                partitions.extend(waiting.map(|(partition, _)| partition.clone()));
                self.retry(cluster, &partitions, failure, stage);
            }
        }
    }

    /// Applies the result of the first batch in a partition's queue.
    fn complete(&mut self, partition: &TopicPartition, result: Outcome<i64>) -> Outcome {
        use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
        let Some(queue) = self.queues.get_mut(partition) else { return Ok(()) };
        let failure = match result {
            Ok(base) => {
                let count = queue.acknowledge() as u64;
                self.sent += count;
                if self.settings.keeps_offsets && base >= 0 {
                    self.offsets
                        .push((partition.clone(), base..base.saturating_add_unsigned(count)));
                }
                // Without responses, only the metadata shows that the leader has changed.
                if self.config.acks == 0 {
                    queue.leader = None;
                }
                return Ok(());
            }
            Err(failure) => failure,
        };
        let is_too_large = matches!(failure.code(), Some(MessageTooLarge | RecordListTooLarge));
        if is_sequence_lost(&failure) {
            queue.bump_epoch();
        }
        // Only these errors concern the batch itself. The caller retries or abandons the partition after any other.
        if !is_too_large && !matches!(failure.code(), Some(InvalidRecord | InvalidTimestamp)) {
            return Err(failure);
        }
        let Some(batch) = queue.reject() else { return Err(failure) };
        if is_too_large && batch.count > 1 {
            self.batch_bytes = self.batch_bytes.min(batch.uncompressed_bytes / 2);
            return queue.split(&batch);
        }
        self.reject(failure, batch.count)
    }

    /// Schedules the next attempt of each partition, or abandons its records and keeps `failure` for the caller.
    fn retry(
        &mut self,
        cluster: &Cluster,
        partitions: &[TopicPartition],
        failure: Failure,
        stage: Stage,
    ) {
        let timeout = self.settings.delivery_timeout.unwrap_or(cluster.target.timeout);
        let may_retry = self.may_retry(&failure);
        let may_duplicate = stage == Stage::TimedOut && !self.is_idempotent();
        // Partitions that wait for a leader retry together, so that they share one metadata request.
        let now = Instant::now();
        let shared = if stage == Stage::Unsent { self.next_retry() } else { None };
        let retry_at = shared
            .filter(|at| *at > now)
            .or_else(|| now.checked_add(self.settings.retry_pause.min(timeout)));
        let mut has_abandoned = false;
        for partition in partitions {
            let Some(queue) = self.queues.get_mut(partition) else { continue };
            let was_sent = queue.is_in_flight && stage != Stage::Unsent;
            queue.leader = None;
            queue.is_in_flight = false;
            let is_exhausted = queue.attempts.as_mut().is_some_and(|attempts| {
                attempts.failures = attempts.failures.saturating_add(was_sent.into());
                attempts.timeouts += u32::from(was_sent && may_duplicate);
                attempts.retry_at = retry_at;
                attempts.failures > self.settings.retries_max
                    || attempts.timeouts > TIMEOUTS_MAX
                    || attempts.since.elapsed() >= timeout
            });
            if is_exhausted || !may_retry {
                queue.abandon();
                has_abandoned = true;
            }
        }
        if has_abandoned {
            self.failure.get_or_insert(failure);
        }
    }

    fn may_retry(&self, failure: &Failure) -> bool {
        is_retriable_leader_failure(failure)
            || failure.code() == Some(ErrorCode::RequestTimedOut)
            || (self.settings.topic_wait.is_some()
                && (failure.is_not_found() || is_sequence_lost(failure)))
    }
}

/// Whether the leader has no state of this producer, as after its topic was recreated.
fn is_sequence_lost(failure: &Failure) -> bool {
    matches!(
        failure.code(),
        Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
    )
}
