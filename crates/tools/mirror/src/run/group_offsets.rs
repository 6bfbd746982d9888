//! Copies group offsets, never ahead of the data: it commits a [`Snapshot`] once the mirror has passed it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, check};
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, WRONG_STATE};

use super::holds::{Description, Holds};
use super::shared::{Claim, Shared};
use super::snapshot::{Hold, Snapshot};
use crate::TopicSelection;
use crate::advice::of_source;
use crate::checkpoint::FAILING_AFTER_MS;
use crate::groups::{self, Commit, Commits, Listing, OVERDUE_MS, Query};
use crate::layout::Layout;
use crate::offsets::{self, Bound};
use crate::store::Key;

const TASK: &str = "group offsets";
/// Unchanged offsets are committed again after this many intervals. The destination's groups are empty, so their
/// offsets would expire.
const INTERVALS_PER_RENEWAL: u32 = 10;
/// How long a group without a coordinator delays the others.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

struct Copier {
    shared: Rc<Shared>,
    destination: Cluster,
    /// The oldest snapshot that waits for the mirror. Under steady lag, the newest one is never passed.
    waiting: Option<Snapshot>,
    /// When the last passed snapshot was read, or this instance began to copy.
    passed_ms: i64,
    /// The offsets that need no commit until the next renewal.
    committed: BTreeMap<String, BTreeMap<Key, Commit>>,
    /// The source's offsets when the destination first rejected them, because clients use their group there.
    taken_over: BTreeMap<String, Commits>,
    holds: Holds,
    problems: Vec<String>,
}

/// The partitions for which offsets may be committed. Later claims may belong to a recreated topic.
struct Targets {
    claims: BTreeMap<Key, Rc<Claim>>,
    conditions: BTreeMap<String, MirrorCondition>,
}

pub(super) async fn run(shared: Rc<Shared>, mut source: Cluster, mut destination: Cluster) {
    destination.target.timeout = destination.target.timeout.min(COMMIT_TIMEOUT);
    let mut healthy_ms = now_millis();
    let mut renewed_at: Option<Instant> = None;
    let mut copier = Copier::new(Rc::clone(&shared), destination.fork());
    loop {
        let interval = shared.interval();
        let next_round = Instant::now() + interval;
        if shared.claims.borrow().is_empty() {
            copier = Copier::new(Rc::clone(&shared), destination.fork());
        } else {
            let is_renewal_due =
                renewed_at.is_none_or(|at| at.elapsed() >= interval * INTERVALS_PER_RENEWAL);
            if is_renewal_due {
                renewed_at = Some(Instant::now());
                copier.committed.clear();
            }
            let fresh = copier.read(&mut source).await;
            while fresh.as_ref().is_some_and(|it| !it.is_passed(&shared))
                && Instant::now() < next_round
            {
                tokio::time::sleep(interval / 10).await;
            }
            let has_committed_all = copier.advance(fresh).await;
            if is_renewal_due && !has_committed_all {
                copier.renew().await;
            }
        }
        if copier.problems.is_empty() {
            healthy_ms = now_millis();
        }
        copier.report(now_millis() - healthy_ms > FAILING_AFTER_MS);
        tokio::time::sleep_until(next_round.max(Instant::now() + interval / 10).into()).await;
    }
}

impl Copier {
    fn new(shared: Rc<Shared>, destination: Cluster) -> Self {
        Self {
            shared,
            destination,
            waiting: None,
            passed_ms: now_millis(),
            committed: BTreeMap::new(),
            taken_over: BTreeMap::new(),
            holds: Holds::default(),
            problems: Vec::new(),
        }
    }

    /// Returns a snapshot, unless the end of a partition is unknown.
    async fn read(&mut self, source: &mut Cluster) -> Option<Snapshot> {
        let shared = Rc::clone(&self.shared);
        let read_ms = now_millis();
        let options = &shared.options;
        let starts = Snapshot::read_starts(&shared, source).await;
        // A busy transactional application always has newer offsets pending, so do not wait for those.
        let query =
            Query { groups: &options.groups, topics: &options.topics, require_stable: false };
        let listing = Listing::read(source, query).await;
        let failures = listing.failures.iter().chain(&listing.doubt).map(ToString::to_string);
        self.problems.extend(failures.chain(listing.denial()).map(of_source));
        self.problems.extend(listing.describe_unmatched(&options.groups));
        let is_complete = listing.failures.is_empty() && listing.denied.is_empty();
        let mut layout = match self.read_layout(source).await {
            Ok(layout) => layout,
            Err(failure) => {
                self.problems.push(format!("failed to read the source's topics: {failure}"));
                return None;
            }
        };
        let needs_ends = !listing.offsets.is_empty() || self.waiting.is_some();
        let has_begun_promotion = |name: &str| shared.topics.borrow().get(name) == Some(&None);
        layout.topics.retain(|name, _| needs_ends && !has_begun_promotion(name));
        let found = offsets::list(source, layout.partitions(), Bound::HighWatermark).await;
        let mut ends = BTreeMap::new();
        for (name, _) in layout.partitions() {
            match found.get(&name) {
                Ok(end) => drop(ends.insert(name, end)),
                Err(failure) => {
                    self.holds.insert(&name.topic, Hold::Unreadable(failure.to_string()))
                }
            }
        }
        let offsets = listing.offsets;
        let snapshot = Snapshot { read_ms, offsets, is_complete, layout, ends, starts };
        if self.holds.is_empty() {
            return Some(snapshot);
        }
        self.holds.add(snapshot.holds(&shared));
        None
    }

    /// A topic that ACLs hide may still get records, unlike a deleted one. Only a request by name tells them apart.
    async fn read_layout(&mut self, source: &mut Cluster) -> Outcome<Layout> {
        let layout = Layout::read(source, &self.shared.options.topics).await?;
        let absent: BTreeSet<_> = (self.shared.topics.borrow().iter())
            .filter(|(name, topic)| topic.is_some() && !layout.topics.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        if !absent.is_empty() {
            let named = Layout::read(source, &TopicSelection::named(absent)).await?;
            let unlisted = |name| (name, "a broker does not know it yet".to_owned());
            for (topic, error) in named.topics.into_keys().map(unlisted).chain(named.errors) {
                self.holds.insert(&topic, Hold::Unreadable(error));
            }
        }
        Ok(layout)
    }

    /// Commits the latest snapshot that the mirror has passed. Returns whether that had the offsets of all groups.
    async fn advance(&mut self, mut fresh: Option<Snapshot>) -> bool {
        let shared = &self.shared;
        self.holds.add(fresh.iter().chain(&self.waiting).flat_map(|it| it.holds(shared)));
        // The mirror can never pass a snapshot whose records the source has lost, or the mirror has skipped.
        let is_void = |waiting: &mut Snapshot| {
            let Some(fresh) = &fresh else { return false };
            let source_has_records = waiting.reconcile(fresh);
            !source_has_records || waiting.holds(shared).any(|(_, hold)| hold == Hold::Gap)
        };
        self.waiting.take_if(is_void);
        let is_passed = |snapshot: &mut Snapshot| snapshot.is_passed(shared);
        let passed = fresh.take_if(is_passed).or_else(|| self.waiting.take_if(is_passed));
        if passed.is_some() || self.waiting.is_none() {
            self.waiting = fresh;
        }
        if let Some(latest) = self.waiting.as_ref().or(passed.as_ref()) {
            latest.remove_earlier_gaps(shared);
        }
        let Some(mut snapshot) = passed else { return false };
        self.passed_ms = snapshot.read_ms;
        let targets = Targets::new(shared);
        for commits in snapshot.offsets.values_mut() {
            groups::limit_to_ends(commits, &snapshot.ends);
        }
        let is_complete = self.commit(&targets, snapshot.offsets).await && snapshot.is_complete;
        if is_complete {
            for (key, claim) in &targets.claims {
                claim.checkpoint.borrow_mut().group_offsets_ms = Some(snapshot.read_ms);
                claim.purgeable.set(snapshot.starts.get(key).copied().unwrap_or(0));
            }
        }
        is_complete
    }

    /// Commits the offsets that the destination has again, because no newer ones keep them from expiring.
    async fn renew(&mut self) {
        let targets = Targets::new(&self.shared);
        let options = &self.shared.options;
        let query =
            Query { groups: &options.groups, topics: &options.topics, require_stable: false };
        let Listing { offsets, mut failures, .. } =
            Listing::read(&mut self.destination, query).await;
        for (group, mut commits) in offsets {
            let committed = self.committed.get(&group);
            commits.retain(|name, _| {
                targets
                    .key(name)
                    .is_some_and(|key| committed.is_none_or(|it| !it.contains_key(&key)))
            });
            let rejected =
                groups::commit(&mut self.destination, &group, &commits, &targets.conditions).await;
            failures.extend(rejected.and_then(|it| check_rejected(&it)).err());
        }
        self.problems
            .extend(failures.iter().map(|it| format!("failed to renew the offsets: {it}")));
    }

    /// Returns whether no commit has failed.
    async fn commit(&mut self, targets: &Targets, offsets: BTreeMap<String, Commits>) -> bool {
        self.destination.use_next_broker();
        if let Err(failure) = self.destination.metadata(Some(&[])).await {
            self.problems.push(format!("failed to find the destination's brokers: {failure}"));
            return false;
        }
        let mut is_complete = true;
        for (group, commits) in offsets {
            if let Err(failure) = self.commit_group(targets, &group, commits).await {
                is_complete = false;
                let problem = format!("failed to commit the offsets of group {group}: {failure}");
                self.problems.insert(0, problem);
            }
        }
        is_complete
    }

    async fn commit_group(
        &mut self,
        targets: &Targets,
        group: &str,
        mut commits: Commits,
    ) -> Outcome {
        let committed = self.committed.entry(group.to_owned()).or_default();
        commits.retain(|name, commit| {
            targets.key(name).is_some_and(|key| committed.get(&key) != Some(commit))
        });
        let rejected =
            groups::commit(&mut self.destination, group, &commits, &targets.conditions).await?;
        let in_use = commits.extract_if(.., |name, _| rejected.contains_key(name));
        let in_use: Commits = in_use
            .filter(|(name, _)| rejected.get(name).is_some_and(|it| groups::is_in_use(*it)))
            .collect();
        if let Some(first) = self.taken_over.get_mut(group) {
            first.retain(|name, _| !commits.contains_key(name));
        }
        if self.has_moved(group, &in_use).await? {
            commits.extend(in_use);
        } else {
            self.problems.push(format!(
                "clients have used group {group} on the destination, but the group has not finished moving from the \
                 source, so its offsets on the destination are wrong; stop those clients, \
                 and delete the group on the destination"
            ));
        }
        let keyed = commits.into_iter().filter_map(|(name, it)| Some((targets.key(&name)?, it)));
        self.committed.entry(group.to_owned()).or_default().extend(keyed);
        check_rejected(&rejected)
    }

    /// Whether clients rightly own these offsets on the destination. A group that has moved before its producers
    /// commits no more on the source, and is not behind its offsets there.
    async fn has_moved(&mut self, group: &str, at_source: &Commits) -> Outcome<bool> {
        if at_source.is_empty() {
            return Ok(true);
        }
        let at_destination = self.destination.list_consumer_group_offsets(group).await?;
        let first = self.taken_over.entry(group.to_owned()).or_insert_with(|| {
            self.shared
                .log(&format!("clients use group {group} on the destination; their offsets stay"));
            Commits::new()
        });
        // The fold visits every partition, because it also records the first offset of each.
        Ok(at_source.iter().fold(true, |has_moved, (name, commit)| {
            let is_unchanged =
                first.entry(name.clone()).or_insert_with(|| commit.clone()).offset == commit.offset;
            let has_caught_up =
                at_destination.get(name).is_some_and(|own| own.offset >= commit.offset);
            has_moved && is_unchanged && has_caught_up
        }))
    }

    /// Logs the round's holds and problems, and adds them to the checkpoints. `is_failing` says that problems last.
    fn report(&mut self, is_failing: bool) {
        let holds =
            std::mem::take(&mut self.holds).describe(now_millis() - self.passed_ms > OVERDUE_MS);
        let lasting = if is_failing { self.problems.first() } else { None };
        let with_lasting = |text: fn(&Description) -> &String| {
            let texts = Vec::from_iter(holds.iter().map(text).chain(lasting).map(String::as_str));
            (!texts.is_empty()).then(|| texts.join(". Also, "))
        };
        let summary = with_lasting(|it| &it.summary);
        let mut details = with_lasting(|it| &it.details);
        let mut last_topic = None;
        for ((topic_id, _), claim) in self.shared.claims.borrow().iter() {
            let is_first_of_topic = last_topic.replace(*topic_id) != Some(*topic_id);
            let mut checkpoint = claim.checkpoint.borrow_mut();
            checkpoint.group_offsets_problem =
                if is_first_of_topic { summary.clone() } else { None };
            checkpoint.group_offsets_details = details.take();
        }
        let problems = holds.map(|it| it.details).into_iter().chain(self.problems.drain(..));
        self.shared.report(TASK, problems.collect());
    }
}

/// Fails unless clients or a promotion explain each rejection.
fn check_rejected(rejected: &BTreeMap<TopicPartition, i16>) -> Outcome {
    let code = rejected.values().find(|it| !groups::is_in_use(**it) && **it != WRONG_STATE.code());
    check("the destination rejected them", code.copied().unwrap_or(0), None)
}

impl Targets {
    fn new(shared: &Shared) -> Self {
        let condition = |topic_id| MirrorCondition { topic_id, state: MirrorState::Active };
        let conditions = (shared.topics.borrow().iter())
            .filter_map(|(name, topic)| Some((name.clone(), condition(topic.as_ref()?.id))))
            .collect();
        Self { claims: shared.claims.borrow().clone(), conditions }
    }

    fn key(&self, name: &TopicPartition) -> Option<Key> {
        let key = (self.conditions.get(&name.topic)?.topic_id, name.partition);
        self.claims.contains_key(&key).then_some(key)
    }
}
