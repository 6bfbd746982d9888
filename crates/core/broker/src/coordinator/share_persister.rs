//! Sends commands to the local or remote share coordinator. Retries while the coordinator moves or loads.
//!
//! A share partition has at most one request in flight to another broker, so a read follows earlier writes.
//! Queued writes are merged. Repeating a write is safe: the start offset and delivery states only move
//! forward.
//!
//! Kafka's counterpart is `PersisterStateManager`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytestring::ByteString;
use ottla_coordinator::{
    ShareKey, ShareState, ShareStateOperation, ShareStateRequest, TopicPartition,
};
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::{LogLimit, Runtime};

use crate::coordinator::outbox::Target;
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::{Coordinators, share_rpc};
use crate::observability::health::quoted;

/// How long to retry: longer than a failover by session timeout (9 s), shorter than a request timeout (30 s).
const RETRY_FOR_MS: i64 = 20_000;
const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(20, 500);
/// The maximum queued commands per share partition; further ones fail with COORDINATOR_NOT_AVAILABLE.
const QUEUED_MAX: usize = 10_000;

type OnResponse = Box<dyn FnOnce(ShareState) + Send>;

/// The queues of incomplete share state commands, by share partition.
#[derive(Default)]
pub(crate) struct Persister {
    queues: Mutex<BTreeMap<ShareKey, Queue>>,
    sequence: AtomicU64,
    failures: LogLimit,
}

#[derive(Default)]
struct Queue {
    /// The queued operations by sequence number, so that a retry keeps its position.
    waiting: BTreeMap<u64, Operation>,
    is_sending: bool,
    retry_at: Monotonic,
}

struct Operation {
    sequence: u64,
    command: ShareStateRequest,
    /// When retries stop; `None` if the persister does not retry the operation.
    deadline: Option<Monotonic>,
    retries: u32,
    callbacks: Vec<OnResponse>,
}

impl Persister {
    /// Sends a command, with retries. `on_response` runs once, possibly before this returns, and must not
    /// block.
    pub(crate) fn submit(
        self: &Arc<Self>,
        coordinators: &Coordinators,
        command: ShareStateRequest,
        on_response: impl FnOnce(ShareState) + Send + 'static,
    ) {
        if coordinators.cache.image().topic(SHARE_STATE_TOPIC).is_none() {
            // No topic means no state, so respond at once. Only Initialize waits for the topic.
            match command.operation {
                ShareStateOperation::Initialize { .. } => {}
                ShareStateOperation::ReadSummary | ShareStateOperation::Delete => {
                    return on_response(ShareState::none(ErrorCode::None));
                }
                ShareStateOperation::Read { .. } | ShareStateOperation::Write { .. } => {
                    return on_response(unavailable());
                }
            }
        }
        // Never retry a deletion: no epoch fences it, so it could remove the state of a recreated group.
        let is_retried = !matches!(command.operation, ShareStateOperation::Delete);
        let deadline =
            is_retried.then(|| coordinators.runtime.monotonic().plus_millis(RETRY_FOR_MS));
        self.enqueue(coordinators, command, deadline, Box::new(on_response));
    }

    /// Sends a command once; the caller handles retries. Fails with COORDINATOR_NOT_AVAILABLE if another
    /// command for the same share partition is in progress.
    pub(super) fn try_once(
        self: &Arc<Self>,
        coordinators: &Coordinators,
        command: ShareStateRequest,
        on_response: impl FnOnce(ShareState) + Send + 'static,
    ) {
        if self.queues.lock().contains_key(&command.key) {
            return on_response(unavailable());
        }
        self.enqueue(coordinators, command, None, Box::new(on_response));
    }

    /// Sends the retries that are due. Returns the time of the next one.
    pub(crate) fn tick(self: &Arc<Self>, coordinators: &Coordinators) -> Monotonic {
        let keys: Vec<_> = self.queues.lock().keys().cloned().collect();
        keys.iter().for_each(|key| self.send_waiting(coordinators, key));
        let queues = self.queues.lock();
        let paused = queues.values().filter(|queue| !queue.is_sending);
        paused.map(|queue| queue.retry_at).min().unwrap_or(Monotonic::NEVER)
    }

    fn enqueue(
        self: &Arc<Self>,
        coordinators: &Coordinators,
        command: ShareStateRequest,
        deadline: Option<Monotonic>,
        on_response: OnResponse,
    ) {
        let key = command.key.clone();
        let mut queues = self.queues.lock();
        let waiting = &mut queues.entry(key.clone()).or_default().waiting;
        if waiting.len() >= QUEUED_MAX {
            drop(queues);
            return on_response(unavailable());
        }
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let callbacks = vec![on_response];
        let queued = Operation { sequence, command, deadline, retries: 0, callbacks };
        waiting.insert(sequence, queued);
        drop(queues);
        self.send_waiting(coordinators, &key);
    }

    fn send_waiting(self: &Arc<Self>, coordinators: &Coordinators, key: &ShareKey) {
        while let Some(queued) = self.begin_sending(key, &*coordinators.runtime) {
            let this = Arc::clone(self);
            let command = queued.command.clone();
            let is_expired =
                queued.deadline.is_some_and(|at| at <= coordinators.runtime.monotonic());
            let coordinator = find_coordinator(coordinators, key);
            let target = if is_expired { None } else { coordinator };
            match target {
                None => self.finish(&*coordinators.runtime, queued, &unavailable()),
                // Do not wait for the response: a local shard handles commands in submission order.
                Some(target) if target.leader == coordinators.cache.node_id() => {
                    let index = target.partition.partition;
                    let runtime = Arc::clone(&coordinators.runtime);
                    let promise =
                        coordinators.share_states.submit_internal(coordinators, index, command);
                    promise.on_complete(move |state| this.finish(&*runtime, queued, state));
                }
                Some(target) => {
                    let key = key.clone();
                    let on_response = move |coordinators: &Coordinators, state| {
                        this.finish(&*coordinators.runtime, queued, &state);
                        this.end_sending(&key);
                        this.send_waiting(coordinators, &key);
                    };
                    return share_rpc::send(coordinators, target, command, Box::new(on_response));
                }
            }
            self.end_sending(key);
        }
    }

    fn begin_sending(&self, key: &ShareKey, runtime: &dyn Runtime) -> Option<Operation> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(key).filter(|queue| !queue.is_sending)?;
        if queue.retry_at > runtime.monotonic() {
            runtime.schedule(queue.retry_at);
            return None;
        }
        let Some((_, mut queued)) = queue.waiting.pop_first() else {
            queues.remove(key);
            return None;
        };
        while let Some(next) = queue.waiting.first_entry()
            && queued.callbacks.len() < QUEUED_MAX
            && merge_writes(&mut queued.command.operation, &next.get().command.operation)
        {
            queued.callbacks.extend(next.remove().callbacks);
        }
        queue.is_sending = true;
        Some(queued)
    }

    fn end_sending(&self, key: &ShareKey) {
        if let Some(queue) = self.queues.lock().get_mut(key) {
            queue.is_sending = false;
        }
    }

    /// Restarts the retry period of the queued operations: they have waited for a coordinator that works.
    fn renew_deadlines(&self, key: &ShareKey, runtime: &dyn Runtime) {
        let renewed = runtime.monotonic().plus_millis(RETRY_FOR_MS);
        if let Some(queue) = self.queues.lock().get_mut(key) {
            for queued in queue.waiting.values_mut() {
                queued.deadline = queued.deadline.and(Some(renewed));
            }
        }
    }

    /// Completes an operation, or queues its retry.
    fn finish(&self, runtime: &dyn Runtime, mut queued: Operation, state: &ShareState) {
        let ShareStateRequest { key, operation } = &queued.command;
        if let Some(deadline) = queued.deadline
            && is_retriable(operation, state.error)
        {
            let now = runtime.monotonic();
            if now < deadline {
                let mut queues = self.queues.lock();
                let queue = queues.entry(key.clone()).or_default();
                queue.retry_at = now.plus(BACKOFF.delay(queued.retries));
                queued.retries = queued.retries.saturating_add(1);
                queue.waiting.insert(queued.sequence, queued);
                return runtime.schedule(queue.retry_at);
            }
            if self.failures.allows("share state requests", now) {
                tracing::warn!(
                    "the share coordinator of {} was unavailable for {RETRY_FOR_MS} ms, so records may be \
                     delivered again; check the replicas of {SHARE_STATE_TOPIC}",
                    quoted(&key.to_string())
                );
            }
        }
        if state.error == ErrorCode::None {
            self.renew_deadlines(key, runtime);
        }
        queued.callbacks.into_iter().for_each(|callback| callback(state.clone()));
    }
}

pub(super) fn find_coordinator(coordinators: &Coordinators, key: &ShareKey) -> Option<Target> {
    let image = coordinators.cache.image();
    let topic = ByteString::from_static(SHARE_STATE_TOPIC);
    Target::find(
        &image,
        TopicPartition { topic, partition: coordinators.share_shard_of(&image, key).ok()? },
    )
}

const fn unavailable() -> ShareState {
    ShareState::none(ErrorCode::CoordinatorNotAvailable)
}

const fn is_retriable(operation: &ShareStateOperation, error: ErrorCode) -> bool {
    match error {
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator
        | ErrorCode::NetworkException
        | ErrorCode::RequestTimedOut => true,
        // Retry an initialization: the coordinator's metadata may not have the new topic yet.
        ErrorCode::UnknownTopicOrPartition => {
            matches!(operation, ShareStateOperation::Initialize { .. })
        }
        _ => false,
    }
}

/// Merges `next` into `first` if both are writes with the same epochs. Returns whether they were merged.
fn merge_writes(first: &mut ShareStateOperation, next: &ShareStateOperation) -> bool {
    use ShareStateOperation::Write;
    match (first, next) {
        (
            Write { state_epoch, leader_epoch, start_offset, complete_count, batches, .. },
            Write {
                state_epoch: state,
                leader_epoch: leader,
                start_offset: start,
                complete_count: count,
                batches: more,
                ..
            },
        ) if (*state_epoch, *leader_epoch) == (*state, *leader) => {
            // Keep the larger start offset with its own count, because the count is relative to that offset.
            (*start_offset, *complete_count) =
                (*start_offset, *complete_count).max((*start, *count));
            batches.extend(more);
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_write_keeps_the_count_of_its_start_offset() {
        let write = |start_offset, complete_count| ShareStateOperation::Write {
            state_epoch: 0,
            leader_epoch: 0,
            is_epoch_current: true,
            start_offset,
            complete_count,
            batches: Vec::new(),
        };
        for (mut first, next) in [(write(7, 1), write(3, 4)), (write(3, 4), write(7, 1))] {
            assert!(merge_writes(&mut first, &next));
            assert_eq!(first, write(7, 1));
        }
    }
}
