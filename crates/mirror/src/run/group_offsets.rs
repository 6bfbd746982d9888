//! Copies group offsets, never ahead of the data.
//!
//! An application writes its output before it commits the offsets of its input, and any topic may hold that output.
//! So a snapshot reads the offsets first, and then the high watermark of every selected partition. Its offsets are
//! committed once the mirror has passed all of those.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, check, failed};
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, WRONG_STATE};

use super::shared::Shared;
use crate::Selection;
use crate::checkpoint::{Checkpoint, FAILING_AFTER_MS};
use crate::groups::{self, Commit, Commits, Listing, OVERDUE_MS, Query};
use crate::layout::Layout;
use crate::offsets::{self, Bound};
use crate::store::Key;

const TASK: &str = "group offsets";
/// Unchanged offsets are committed again after this many rounds. The destination's groups are empty, so their
/// offsets would expire.
const ROUNDS_PER_REFRESH: u64 = 20;
/// How long a group without a coordinator delays the others.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

struct Snapshot {
    read_ms: i64,
    offsets: BTreeMap<String, Commits>,
    is_complete: bool,
    layout: Layout,
    ends: BTreeMap<TopicPartition, i64>,
    /// The source's log start offsets before the group offsets were read.
    starts: BTreeMap<Key, i64>,
}

struct Copier {
    shared: Rc<Shared>,
    destination: Cluster,
    /// The oldest snapshot that waits for the mirror. Under steady lag, the newest one is never passed.
    waiting: Option<Snapshot>,
    committed: BTreeMap<String, BTreeMap<Key, Commit>>,
    problems: Vec<String>,
}

pub(super) async fn run(shared: Rc<Shared>, mut source: Cluster, mut destination: Cluster) {
    destination.target.timeout = destination.target.timeout.min(COMMIT_TIMEOUT);
    let mut healthy_ms = now_millis();
    let mut copier = Copier {
        shared: Rc::clone(&shared),
        destination,
        waiting: None,
        committed: BTreeMap::new(),
        problems: Vec::new(),
    };
    for round in 0.. {
        let interval = shared.interval();
        let next_round = Instant::now() + interval;
        let is_standby = shared.claims.borrow().is_empty();
        if is_standby || round % ROUNDS_PER_REFRESH == 0 {
            copier.committed.clear();
        }
        if is_standby {
            copier.waiting = None;
        } else {
            let read = copier.read(&mut source).await;
            let fresh = read
                .map_err(|it| {
                    copier.problems.push(format!("failed to read the source's end offsets: {it}"))
                })
                .ok();
            while fresh.as_ref().is_some_and(|it| it.find_unmirrored(&shared).is_some())
                && Instant::now() < next_round
            {
                tokio::time::sleep(interval / 10).await;
            }
            copier.advance(fresh).await;
        }
        if copier.problems.is_empty() {
            healthy_ms = now_millis();
        }
        let lasting =
            copier.problems.first().filter(|_| now_millis() - healthy_ms > FAILING_AFTER_MS);
        for claim in shared.claims.borrow().values() {
            claim.checkpoint.borrow_mut().group_offsets_problem = lasting.cloned();
        }
        shared.report(TASK, std::mem::take(&mut copier.problems));
        tokio::time::sleep_until(next_round.max(Instant::now() + interval / 10).into()).await;
    }
}

impl Snapshot {
    /// Returns a partition whose end the mirror has not passed, in the log of the leader that reported it.
    fn find_unmirrored(&self, shared: &Shared) -> Option<&TopicPartition> {
        let (topics, claims, standby) =
            (shared.topics.borrow(), shared.claims.borrow(), shared.standby.borrow());
        let is_mirrored = |name: &TopicPartition, end: i64| {
            let Some(topic) = topics.get(&name.topic) else { return end == 0 };
            let Some(topic) = topic else { return true };
            let has_passed = |it: &Checkpoint| {
                it.stopped().is_none()
                    && it.position >= end
                    && it.validated_epoch >= self.layout.leader(name).map(|it| it.epoch)
            };
            let key = (topic.id, name.partition);
            topic.origin.find(&self.layout, &name.topic).is_ok()
                && (claims.get(&key).is_some_and(|it| has_passed(&it.checkpoint.borrow()))
                    || standby.get(&key).is_some_and(has_passed))
        };
        self.ends.iter().find(|(name, end)| !is_mirrored(name, **end)).map(|(name, _)| name)
    }

    /// Drops the ends of deleted topics, which the mirror could never pass. Returns whether the source still has
    /// the others.
    fn reconcile(&mut self, later: &Self) -> bool {
        self.ends.retain(|name, _| later.layout.topics.contains_key(&name.topic));
        let id = |snapshot: &Self, name: &TopicPartition| {
            snapshot.layout.topics.get(&name.topic).map(|it| it.id)
        };
        self.ends.iter().all(|(name, end)| {
            later.ends.get(name) >= Some(end) && id(self, name) == id(later, name)
        })
    }
}

impl Copier {
    async fn read(&mut self, source: &mut Cluster) -> Outcome<Snapshot> {
        let (options, read_ms) = (&self.shared.options, now_millis());
        let starts = self
            .shared
            .claims
            .borrow()
            .iter()
            .map(|(key, it)| (*key, it.source_start.get()))
            .collect();
        // A busy transactional application always has newer offsets pending, so do not wait for those.
        let query =
            Query { groups: &options.groups, topics: &options.topics, require_stable: false };
        let Listing { offsets, failures, doubt, .. } = Listing::read(source, query).await;
        self.problems
            .extend(failures.iter().chain(&doubt).map(|failure| format!("source: {failure}")));
        let mut layout = Layout::read(source, &options.topics).await?;
        self.check_not_hidden(source, &layout).await?;
        let needs_ends = !offsets.is_empty() || self.waiting.is_some();
        layout
            .topics
            .retain(|name, _| needs_ends && self.shared.topics.borrow().get(name) != Some(&None));
        let ends = offsets::list(source, layout.partitions(), Bound::HighWatermark).await.all()?;
        Ok(Snapshot { read_ms, offsets, is_complete: failures.is_empty(), layout, ends, starts })
    }

    /// A topic that ACLs hide may still get records, unlike a deleted one. Only a request by name tells them apart.
    async fn check_not_hidden(&self, source: &mut Cluster, layout: &Layout) -> Outcome {
        let absent = (self.shared.topics.borrow().iter())
            .filter(|(name, topic)| topic.is_some() && !layout.topics.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        let absent = Selection::Named(absent);
        if absent.is_empty() {
            return Ok(());
        }
        let Layout { topics, errors, .. } = Layout::read(source, &absent).await?;
        let unlisted =
            topics.into_keys().map(|name| format!("a broker does not know topic {name} yet"));
        errors.into_values().chain(unlisted).next().map_or(Ok(()), |error| Err(failed(error)))
    }

    /// Commits the latest snapshot that the mirror has passed.
    async fn advance(&mut self, mut fresh: Option<Snapshot>) {
        self.waiting
            .take_if(|waiting| fresh.as_ref().is_some_and(|fresh| !waiting.reconcile(fresh)));
        let is_passed = |snapshot: &mut Snapshot| snapshot.find_unmirrored(&self.shared).is_none();
        let passed = fresh.take_if(is_passed).or_else(|| self.waiting.take_if(is_passed));
        if passed.is_some() || self.waiting.is_none() {
            self.waiting = fresh;
        }
        if let Some(passed) = passed {
            self.commit(passed).await;
        }
        let overdue = self.waiting.as_ref().filter(|it| now_millis() - it.read_ms > OVERDUE_MS);
        if let Some(name) = overdue.and_then(|it| it.find_unmirrored(&self.shared)) {
            self.problems.push(format!(
                "the group offsets wait for the records or an open transaction of topic {}",
                name.topic
            ));
        }
    }

    async fn commit(&mut self, mut snapshot: Snapshot) {
        // The snapshot was checked against these claims. Later ones may belong to a recreated topic.
        let claims = self.shared.claims.borrow().clone();
        let condition = |topic_id| MirrorCondition { topic_id, state: MirrorState::Active };
        let conditions: BTreeMap<_, _> = (self.shared.topics.borrow().iter())
            .filter_map(|(name, topic)| Some((name.clone(), condition(topic.as_ref()?.id))))
            .collect();
        let key = |name: &TopicPartition| {
            Some((conditions.get(&name.topic)?.topic_id, name.partition))
                .filter(|key| claims.contains_key(key))
        };
        self.destination.use_next_broker();
        if let Err(failure) = self.destination.metadata(Some(&[])).await {
            return self
                .problems
                .push(format!("failed to find the destination's brokers: {failure}"));
        }
        for (group, mut commits) in snapshot.offsets {
            let committed = self.committed.entry(group.clone()).or_default();
            groups::limit_to_ends(&mut commits, &snapshot.ends);
            commits.retain(|name, commit| {
                key(name).is_some_and(|key| committed.get(&key) != Some(commit))
            });
            let result = groups::commit(&mut self.destination, &group, &commits, &conditions)
                .await
                .and_then(|rejected| {
                    commits.retain(|name, _| !rejected.contains_key(name));
                    committed.extend(
                        commits
                            .into_iter()
                            .filter_map(|(name, commit)| Some((key(&name)?, commit))),
                    );
                    if rejected.values().any(|code| groups::is_in_use(*code)) {
                        self.problems.push(format!(
                            "clients have used group {group} on the destination; their offsets stay"
                        ));
                    }
                    let code = rejected
                        .into_values()
                        .find(|code| !groups::is_in_use(*code) && *code != WRONG_STATE.code());
                    check("the destination rejected them", code.unwrap_or(0), None)
                });
            if let Err(failure) = result {
                snapshot.is_complete = false;
                self.problems
                    .insert(0, format!("failed to commit the offsets of group {group}: {failure}"));
            }
        }
        for (key, claim) in claims.iter().filter(|_| snapshot.is_complete) {
            claim.checkpoint.borrow_mut().group_offsets_ms = Some(snapshot.read_ms);
            claim.purgeable.set(snapshot.starts.get(key).copied().unwrap_or(0));
        }
    }
}
