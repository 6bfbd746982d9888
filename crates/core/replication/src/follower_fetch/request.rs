//! Plans and sends a fetcher's next request.
//!
//! A fetch offset acknowledges all earlier records, so each listed partition is first checked under its own lock. That
//! happens between two holds of the fetchers' lock. If anything changes the fetcher in between, the check is repeated.
//!
//! Kafka's counterpart is `AbstractFetcherThread.maybeFetch`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_locks::MutexGuard;
use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};

use super::assignment::{Assignment, Assignments};
use super::config::FetchConfig;
use super::fetch_size::FetchSize;
use super::fetcher::FetcherId;
use super::remote_state::REBUILD_WAIT_MS;
use super::{Fetched, Truncation};
use crate::partition::{FetchPrerequisite, PAUSE_PATIENCE, Partition};
use crate::{FetchPlan, PartitionKey, ReplicaManager, ReplicationJob, Side};

/// The Fetch version that followers send. Brokers use it from `metadata.version` level 21 on.
const FETCH_VERSION: i16 = 17;

/// The partitions that a request cannot list as its fetcher knows them.
#[derive(Default)]
struct Findings {
    /// The partitions that must wait for a flush, a truncation or their lock.
    unready: BTreeMap<PartitionKey, (Arc<Partition>, FetchPrerequisite)>,
    new_log_starts: Vec<(PartitionKey, Offset)>,
}

/// The fetcher's part of a request.
struct Planned {
    plan: FetchPlan,
    size: FetchSize,
    max_wait_ms: i32,
    any_unopened: bool,
}

impl ReplicaManager {
    /// Sends the fetches that are due. Returns the next deadline.
    pub(crate) fn fetch_from_leaders(&self, now: Now) -> Monotonic {
        let mut state = self.fetchers.state.lock();
        self.check_directories(&mut state);
        self.report_log_starts(&mut state);
        // A session has no deadline while its request is in flight, or if it has nothing to send.
        let waiting =
            state.fetchers().filter(|(_, it)| it.session.next_deadline() != Monotonic::NEVER);
        let waiting: Vec<_> = waiting.map(|(id, _)| id).collect();
        drop(state);
        let send = |id| self.send_if_due(self.fetchers.state.lock(), id, now.monotonic);
        waiting.into_iter().map(send).min().unwrap_or(Monotonic::NEVER)
    }

    /// Sends one fetcher's request if it is due, or else sets the timer for it.
    pub(super) fn fetch_with<'a>(&'a self, state: MutexGuard<'a, Assignments>, id: FetcherId) {
        let next = self.send_if_due(state, id, self.runtime.monotonic());
        if next != Monotonic::NEVER {
            self.runtime.schedule(next);
        }
    }

    /// Plans a fetcher's request, unlocks `state`, and sends the request. Returns the fetcher's next deadline.
    fn send_if_due<'a>(
        &'a self,
        mut state: MutexGuard<'a, Assignments>,
        id: FetcherId,
        now: Monotonic,
    ) -> Monotonic {
        self.check_directories(&mut state);
        self.report_log_starts(&mut state);
        let findings = loop {
            let listed = state.listed(id, now);
            if listed.is_empty() {
                break Findings::default();
            }
            let revision = state.revision(id);
            drop(state);
            let findings = self.check_listed(&listed);
            state = self.fetchers.state.lock();
            if state.revision(id) == revision {
                break findings;
            }
        };
        let truncations = findings.apply(&mut state);
        let restarts = findings.begin_restarts(&mut state);
        let plan = state.plan(id, now, |key| findings.unready.contains_key(&key));
        let planned = plan.and_then(|plan| self.complete_plan(&state, id, plan, now));
        let next = state.fetcher(id).map_or(Monotonic::NEVER, |fetcher| fetcher.next_deadline());
        drop(state);
        truncations.into_iter().for_each(|job| self.runtime.submit(ReplicationJob::Truncate(job)));
        if !restarts.is_empty() {
            self.restart_if_leader_responds(id, restarts);
        }
        if let Some(planned) = planned {
            let request = self.build_request(&planned);
            self.send_to_leader(id, FETCH_VERSION, &request, move |manager, response| {
                let fetched = Fetched::new(id, response, manager.runtime.monotonic());
                manager.runtime.submit(ReplicationJob::Replicate(fetched));
            });
        }
        next
    }

    /// Checks partitions with the log start offsets that their fetcher knows, and starts the flushes that they need.
    fn check_listed(&self, listed: &[(PartitionKey, Offset)]) -> Findings {
        let mut findings = Findings::default();
        for &(key, known_start) in listed {
            let Some(local) = self.partitions.get(key.topic_id, key.index.0) else { continue };
            if local.is_paused(|path| self.runtime.disk_stall(path), PAUSE_PATIENCE) {
                findings.unready.insert(key, (local, FetchPrerequisite::Lock));
                continue;
            }
            match local.check_fetchable() {
                Ok(start) if start == known_start => {}
                Ok(start) => findings.new_log_starts.push((key, start)),
                Err(prerequisite) => {
                    if matches!(prerequisite, FetchPrerequisite::Flush) && local.request_flush() {
                        self.runtime.submit(ReplicationJob::Flush(Arc::clone(&local)));
                    }
                    findings.unready.insert(key, (local, prerequisite));
                }
            }
        }
        findings
    }

    fn complete_plan(
        &self,
        state: &Assignments,
        id: FetcherId,
        plan: FetchPlan,
        now: Monotonic,
    ) -> Option<Planned> {
        let fetcher = state.fetcher(id)?;
        let mut max_wait_ms = fetcher.wait_ms(now, self.fetchers.config.max_wait_ms);
        let mut rebuilds = state.rebuilds.iter();
        if rebuilds.any(|(key, it)| it.is_running && fetcher.session.position(*key).is_some()) {
            max_wait_ms = max_wait_ms.min(REBUILD_WAIT_MS);
        }
        let any_unopened = !state.unopened.is_empty();
        Some(Planned { plan, size: fetcher.size.clone(), max_wait_ms, any_unopened })
    }

    fn build_request(&self, planned: &Planned) -> FetchRequest {
        let Planned { plan, size, max_wait_ms, any_unopened } = planned;
        let FetchConfig { limits, is_size_fixed, min_bytes, .. } = self.fetchers.config;
        let any_stalled =
            *any_unopened || self.logs.directories().iter().any(|d| d.is_stalled_for_syncs());
        let bytes_max = |key: PartitionKey| {
            let local = || self.partitions.get(key.topic_id, key.index.0);
            if any_stalled && local().is_none_or(|local| local.is_stalled()) {
                return crate::STALLED_FETCH_BYTES;
            }
            let share = size.share(key);
            let is_enlarged = share > limits.partition_bytes
                && !is_size_fixed
                && local().is_some_and(|local| !self.may_be_throttled(&local));
            if is_enlarged { share } else { limits.partition_bytes }
        };
        let mut request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.cache.node_id().0,
                replica_epoch: self.cache.epoch(),
                ..ReplicaState::default()
            },
            max_wait_ms: *max_wait_ms,
            min_bytes,
            max_bytes: limits.response_bytes,
            session_id: plan.session_id,
            session_epoch: plan.session_epoch,
            topics: fetch_topics(plan, bytes_max),
            forgotten_topics_data: plan.forgotten.iter().map(forgotten_topic).collect(),
            ..FetchRequest::default()
        };
        self.unreadable_followers().attach(&mut request, &self.cache.image());
        request
    }

    /// Lists a partition in the next fetch, although its position is unchanged.
    pub(crate) fn resend_fetch(&self, key: PartitionKey) {
        if let Some(fetcher) = self.fetchers.state.lock().fetcher_of(key) {
            fetcher.revision += 1;
            fetcher.session.resend(key);
        }
    }

    /// Whether this broker's or the leader's replication quota applies to the partition.
    fn may_be_throttled(&self, partition: &Partition) -> bool {
        let (image, index) = (self.cache.image(), partition.name.index);
        let leader = image.partition(partition.name.topic_id, index).map(|state| state.leader.0);
        let throttled = &partition.topic_settings().leader_replication_throttled_replicas;
        self.is_throttled(Side::Follower, partition)
            || leader.is_some_and(|leader| throttled.contains((index.0, leader)))
    }
}

impl Findings {
    /// Records the new log start offsets and the pending truncations. Returns the jobs that the caller must submit.
    fn apply(&self, state: &mut Assignments) -> Vec<Truncation> {
        for &(key, start) in &self.new_log_starts {
            if let Some(fetcher) = state.fetcher_of(key) {
                fetcher.session.set_log_start(key, start);
            }
        }
        let truncations = self.unready.iter().filter_map(|(key, (local, prerequisite))| {
            let FetchPrerequisite::Truncation(end) = prerequisite else { return None };
            let assignment = state.get(*key)?;
            let was_pending = !state.truncating.insert(*key);
            if was_pending {
                return None;
            }
            Some(Truncation::up_to(*end, assignment, Arc::clone(local)))
        });
        truncations.collect()
    }

    /// Records the pending restarts of first copies. Returns those that were not pending yet.
    fn begin_restarts(&self, state: &mut Assignments) -> Vec<(Assignment, Arc<Partition>)> {
        let mut restarts = Vec::new();
        for (key, (local, prerequisite)) in &self.unready {
            if matches!(prerequisite, FetchPrerequisite::Restart)
                && let Some(assignment) = state.get(*key)
                && state.truncating.insert(*key)
            {
                restarts.push((assignment, Arc::clone(local)));
            }
        }
        restarts
    }
}

fn fetch_topics(plan: &FetchPlan, bytes_max: impl Fn(PartitionKey) -> i32) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, position) in &plan.partitions {
        let partition = FetchPartition {
            partition: key.index.0,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
            partition_max_bytes: bytes_max(*key),
            ..FetchPartition::default()
        };
        match topics.last_mut() {
            Some(last) if last.topic_id == key.topic_id => last.partitions.push(partition),
            _ => topics.push(FetchTopic {
                topic_id: key.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    topics
}

fn forgotten_topic(key: &PartitionKey) -> ForgottenTopic {
    ForgottenTopic {
        topic_id: key.topic_id,
        partitions: vec![key.index.0],
        ..ForgottenTopic::default()
    }
}
