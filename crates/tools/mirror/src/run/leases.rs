//! Claims the partitions that no other instance copies, and stores their checkpoints.
//!
//! The leases fence nothing. An instance that has lost a partition cannot store a checkpoint without noticing. It can
//! append only the batches that its successor would, unless the source has truncated them since their fetch;
//! [`crate::epoch_start`] detects that.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::Uuid;

use super::shared::{Claim, Shared};
use crate::checkpoint::{Cause, Checkpoint, FAILING_AFTER_MS, State};
use crate::scope::Scope;
use crate::store::{ENTRIES_MAX, Entry, Key, Store};

const TASK: &str = "checkpoints";
const INTERVALS_PER_LEASE: i64 = 3;
/// After this long without a successful round, a standby tries: only the owner may be cut off from the source.
const YIELD_AFTER_MS: i64 = 45_000;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause after another instance has written first.
const CONFLICT_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Leases {
    shared: Rc<Shared>,
    destination: Cluster,
    store: Store,
}

impl Leases {
    pub(super) fn new(shared: Rc<Shared>, destination: Cluster) -> Self {
        Self { shared, destination, store: Store::default() }
    }

    pub(super) async fn run(&mut self) {
        loop {
            let interval = self.shared.interval();
            let lease_ms = i64::try_from(interval.as_millis()).unwrap_or(0) * INTERVALS_PER_LEASE;
            let result = self.round(lease_ms).await;
            let pause = if result.is_ok() { interval } else { RETRY_PAUSE };
            let problem =
                result.err().map(|failure| format!("failed to store the checkpoints: {failure}"));
            self.shared.report(TASK, Vec::from_iter(problem));
            let _ = tokio::time::timeout(pause, self.shared.wake_leases.notified()).await;
        }
    }

    /// Stores the last checkpoints without a lease.
    pub(super) async fn release(&mut self) -> Outcome {
        self.round(0).await
    }

    /// Stores the checkpoints that are due. A `lease_ms` of 0 releases the claims, and makes no new ones.
    async fn round(&mut self, lease_ms: i64) -> Outcome {
        let deadline = self.destination.deadline();
        'attempt: while Instant::now() < deadline {
            self.store.refresh(&mut self.destination).await?;
            let all_due = self.review(lease_ms);
            // Without a mirror topic, `-b` may name the wrong cluster, in which the mirror must create nothing.
            let has_store = self.store.exists() || !all_due.is_empty();
            let mut scope = if has_store { self.scope_renewal(lease_ms) } else { None };
            let mut chunks = Vec::from_iter(all_due.chunks(ENTRIES_MAX));
            if chunks.is_empty() && scope.is_some() {
                chunks.push(&[]);
            }
            for due in chunks {
                let checkpoints =
                    due.iter().map(|(key, _, it)| Entry::Checkpoint(*key, Box::new(it.clone())));
                let entries: Vec<_> = scope.take().into_iter().chain(checkpoints).collect();
                if !self.store.write(&mut self.destination, &entries).await? {
                    tokio::time::sleep(CONFLICT_PAUSE).await;
                    continue 'attempt;
                }
                due.iter()
                    .for_each(|(key, name, checkpoint)| self.on_stored(*key, name, checkpoint));
                self.shared.stored.notify_waiters();
            }
            return Ok(());
        }
        Err(failed("the leader of the checkpoint topic accepted no write before the timeout"))
    }

    /// Returns the selection to store, unless the stored one is recent and names the same rejected topics.
    fn scope_renewal(&self, lease_ms: i64) -> Option<Entry> {
        let scope =
            Scope { written_ms: now_millis(), lease_ms, ..self.shared.scope.borrow().clone() };
        let is_recent = self.store.scopes.get(&scope.id).is_some_and(|stored| {
            let age_ms = scope.written_ms.saturating_sub(stored.written_ms);
            (0..half_interval_ms(lease_ms)).contains(&age_ms) && stored.rejected == scope.rejected
        });
        (!is_recent).then(|| Entry::Scope(Box::new(scope)))
    }

    /// Drops the claims that have ended. Returns the checkpoints to write, which include new claims.
    fn review(&self, lease_ms: i64) -> Vec<(Key, TopicPartition, Checkpoint)> {
        let shared = &self.shared;
        let now_ms = now_millis();
        // Each claim that continues moves back to `shared.claims`, so that only the ended ones remain here.
        let mut ended = shared.claims.take();
        let topics = shared.topics.borrow();
        let mut standby = BTreeMap::new();
        let mut due = Vec::new();
        for (name, topic) in topics.iter().filter_map(|(name, topic)| Some((name, topic.as_ref()?)))
        {
            for key in (0..topic.partitions).map(|index| (topic.id, index)) {
                let stored = self.store.checkpoints.get(&key);
                let foreign = stored.filter(|it| it.owner != shared.id);
                let checkpoint = if let Some(leased) =
                    foreign.filter(|it| it.is_leased(now_ms) && !has_failed_too_long(it))
                {
                    standby.insert(key, leased.clone());
                    None
                } else if foreign.is_none()
                    && let Some(claim) = ended.remove(&key)
                {
                    let renewed = renewal(&claim, stored, lease_ms, now_ms);
                    shared.claims.borrow_mut().insert(key, claim);
                    renewed
                } else {
                    (lease_ms > 0).then(|| self.first_checkpoint(name, stored, lease_ms, now_ms))
                };
                due.extend(checkpoint.map(|it| (key, TopicPartition::new(name, key.1), it)));
            }
        }
        due.extend(self.exclusions(now_ms));
        ended.values().for_each(|claim| claim.route.set(None));
        if shared.standby.borrow().is_empty() && !standby.is_empty() {
            shared.log(&format!(
                "standing by for {} partition(s) whose lease another instance holds",
                standby.len()
            ));
        }
        shared.standby.replace(standby);
        due
    }

    /// Marks the copy of each excluded topic as stale, in its first checkpoint, unless another instance copies it.
    fn exclusions(&self, now_ms: i64) -> Vec<(Key, TopicPartition, Checkpoint)> {
        let excluded = self.shared.excluded.borrow();
        let unmarked = excluded.iter().filter(|(_, id)| {
            !self.store.of_topic(**id).any(|it| it.is_excluded || it.is_leased(now_ms))
        });
        let mark = |(name, id): (&String, &Uuid)| {
            let stored = self.store.checkpoints.get(&(*id, 0)).cloned().unwrap_or_default();
            let checkpoint = Checkpoint { is_excluded: true, ..stored };
            ((*id, 0), TopicPartition::new(name, 0), checkpoint)
        };
        unmarked.map(mark).collect()
    }

    fn first_checkpoint(
        &self,
        topic: &str,
        stored: Option<&Checkpoint>,
        lease_ms: i64,
        now_ms: i64,
    ) -> Checkpoint {
        let stored = stored.cloned().unwrap_or_default();
        // A change of owner does not end a failure.
        let is_failing = stored.state(stored.written_ms) == State::Failing;
        Checkpoint {
            owner: self.shared.id.clone(),
            written_ms: now_ms,
            lease_ms,
            healthy_ms: if is_failing { now_ms - FAILING_AFTER_MS - 1 } else { now_ms },
            validated_epoch: None,
            stop: stored
                .stop
                .filter(|stop| !(stop.cause.is_gap() && self.shared.skips_gaps(topic))),
            error: if is_failing { stored.error } else { None },
            group_offsets_ms: if stored.is_excluded { None } else { stored.group_offsets_ms },
            group_offsets_problem: None,
            group_offsets_details: None,
            is_excluded: false,
            ..stored
        }
    }

    fn on_stored(&self, key: Key, name: &TopicPartition, checkpoint: &Checkpoint) {
        if checkpoint.is_excluded {
            let topic = &name.topic;
            return self.shared.log(&format!(
                "topic {topic} is excluded; its mirror topic stays as a stale copy"
            ));
        }
        let mut claims = self.shared.claims.borrow_mut();
        let claim = claims.entry(key).or_insert_with(|| {
            self.shared.wake_routing.notify_one();
            Rc::new(Claim::new(name.clone(), key.0, checkpoint.clone()))
        });
        claim.stored_epochs.replace(checkpoint.epochs.clone());
    }
}

/// The age below which a stored record needs no renewal. A round that is woken early then writes only what is urgent.
const fn half_interval_ms(lease_ms: i64) -> i64 {
    lease_ms / INTERVALS_PER_LEASE / 2
}

fn has_failed_too_long(checkpoint: &Checkpoint) -> bool {
    checkpoint.stopped().is_none()
        && checkpoint.written_ms.saturating_sub(checkpoint.healthy_ms) > YIELD_AFTER_MS
}

/// Returns a claim's next checkpoint, unless the stored one is recent and lacks nothing urgent.
fn renewal(
    claim: &Claim,
    stored: Option<&Checkpoint>,
    lease_ms: i64,
    now_ms: i64,
) -> Option<Checkpoint> {
    let current = claim.checkpoint.borrow();
    // An instance with the wrong source must not keep the right one waiting.
    let is_misdirected =
        current.mismatch.as_ref().is_some_and(|it| it.cause == Cause::OtherCluster);
    let lease_ms = if is_misdirected { 0 } else { lease_ms };
    let is_recent = stored.is_some_and(|stored| {
        (0..half_interval_ms(lease_ms)).contains(&now_ms.saturating_sub(stored.written_ms))
            && stored.has_caught_up == current.has_caught_up
            && stored.lease_ms == lease_ms
            && stored.epochs == current.epochs
            && stored.stopped() == current.stopped()
    });
    (!is_recent || !claim.are_epochs_stored()).then(|| Checkpoint {
        written_ms: now_ms,
        lease_ms,
        ..current.clone()
    })
}
