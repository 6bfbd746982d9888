//! Copies group offsets, never ahead of the data: it commits a [`Snapshot`] once the mirror has passed it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, check};
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, WRONG_STATE};

use super::shared::{Claim, Shared};
use super::snapshot::{Hold, Snapshot};
use crate::TopicSelection;
use crate::checkpoint::FAILING_AFTER_MS;
use crate::groups::{self, Commit, Commits, Listing, OVERDUE_MS, Query};
use crate::layout::Layout;
use crate::offsets::{self, Bound};
use crate::selection::pattern_of;
use crate::store::Key;

const TASK: &str = "group offsets";
/// Unchanged offsets are committed again after this many intervals. The destination's groups are empty, so their
/// offsets would expire.
const INTERVALS_PER_RENEWAL: u32 = 10;
/// How long a group without a coordinator delays the others.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The length from which a message names no further topics. The first checkpoint of each topic has a copy.
const HOLDS_BYTES_MAX: usize = 1500;

/// The topics that hold the offsets back, each with the reason.
type Holds = BTreeMap<String, String>;

struct Copier {
    shared: Rc<Shared>,
    destination: Cluster,
    /// The oldest snapshot that waits for the mirror. Under steady lag, the newest one is never passed.
    waiting: Option<Snapshot>,
    /// When the last passed snapshot was read, or this instance began to copy.
    passed_ms: i64,
    /// The offsets that need no commit until the next renewal.
    committed: BTreeMap<String, BTreeMap<Key, Commit>>,
    /// The topics whose end offsets the last round could not read.
    unreadable: Holds,
    problems: Vec<String>,
}

/// The partitions for which offsets may be committed. Later claims may belong to a recreated topic.
struct Targets {
    claims: BTreeMap<Key, Rc<Claim>>,
    conditions: BTreeMap<String, MirrorCondition>,
}

pub(super) async fn run(shared: Rc<Shared>, mut source: Cluster, mut destination: Cluster) {
    destination.target.timeout = destination.target.timeout.min(COMMIT_TIMEOUT);
    let (mut healthy_ms, mut renewed_at) = (now_millis(), None::<Instant>);
    let mut copier = Copier::new(Rc::clone(&shared), destination.fork());
    loop {
        let interval = shared.interval();
        let next_round = Instant::now() + interval;
        if shared.claims.borrow().is_empty() {
            copier = Copier::new(Rc::clone(&shared), destination.fork());
        } else {
            let is_due =
                renewed_at.is_none_or(|at| at.elapsed() >= interval * INTERVALS_PER_RENEWAL);
            if is_due {
                renewed_at = Some(Instant::now());
                copier.committed.clear();
            }
            let fresh = copier.read(&mut source).await;
            while fresh.as_ref().is_some_and(|it| !it.is_passed(&shared))
                && Instant::now() < next_round
            {
                tokio::time::sleep(interval / 10).await;
            }
            if !copier.advance(fresh).await && is_due {
                copier.renew().await;
            }
        }
        if copier.problems.is_empty() {
            healthy_ms = now_millis();
        }
        let holds = copier.describe_holds();
        let lasting =
            copier.problems.first().filter(|_| now_millis() - healthy_ms > FAILING_AFTER_MS);
        let problem =
            Vec::from_iter(holds.iter().chain(lasting).map(String::as_str)).join(". Also, ");
        let mut last_topic = None;
        for ((topic_id, _), claim) in shared.claims.borrow().iter() {
            let is_first = last_topic.replace(*topic_id) != Some(*topic_id);
            claim.checkpoint.borrow_mut().group_offsets_problem =
                (is_first && !problem.is_empty()).then(|| problem.clone());
        }
        shared.report(TASK, holds.into_iter().chain(copier.problems.drain(..)).collect());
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
            unreadable: Holds::new(),
            problems: Vec::new(),
        }
    }

    /// Returns a snapshot, unless the end of a partition is unknown.
    async fn read(&mut self, source: &mut Cluster) -> Option<Snapshot> {
        let (shared, read_ms) = (Rc::clone(&self.shared), now_millis());
        let (options, starts) = (&shared.options, Snapshot::known_starts(&shared));
        // A busy transactional application always has newer offsets pending, so do not wait for those.
        let query =
            Query { groups: &options.groups, topics: &options.topics, require_stable: false };
        let listing = Listing::read(source, query).await;
        let failures = listing.failures.iter().chain(&listing.doubt).map(ToString::to_string);
        self.problems.extend(failures.chain(listing.denial()).map(|it| format!("source: {it}")));
        let is_complete = listing.failures.is_empty() && listing.denied.is_empty();
        self.unreadable.clear();
        let mut layout = match self.read_layout(source).await {
            Ok(layout) => layout,
            Err(failure) => {
                self.problems.push(format!("failed to read the source's topics: {failure}"));
                return None;
            }
        };
        let needs_ends = !listing.offsets.is_empty() || self.waiting.is_some();
        layout
            .topics
            .retain(|name, _| needs_ends && shared.topics.borrow().get(name) != Some(&None));
        let found = offsets::list(source, layout.partitions(), Bound::HighWatermark).await;
        let mut ends = BTreeMap::new();
        for (name, _) in layout.partitions() {
            match found.get(&name) {
                Ok(end) => drop(ends.insert(name, end)),
                Err(failure) => drop(self.unreadable.insert(name.topic, failure.to_string())),
            }
        }
        let offsets = listing.offsets;
        self.unreadable.is_empty().then_some(Snapshot {
            read_ms,
            offsets,
            is_complete,
            layout,
            ends,
            starts,
        })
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
            self.unreadable.extend(named.topics.into_keys().map(unlisted).chain(named.errors));
        }
        Ok(layout)
    }

    /// Commits the latest snapshot that the mirror has passed. Returns whether that had the offsets of all groups.
    async fn advance(&mut self, mut fresh: Option<Snapshot>) -> bool {
        let shared = &self.shared;
        self.waiting.take_if(|waiting| {
            fresh.as_ref().is_some_and(|fresh| {
                !waiting.reconcile(fresh) || waiting.holds(shared).any(|(_, it)| it == Hold::Gap)
            })
        });
        let is_passed = |snapshot: &mut Snapshot| snapshot.is_passed(shared);
        let passed = fresh.take_if(is_passed).or_else(|| self.waiting.take_if(is_passed));
        if passed.is_some() || self.waiting.is_none() {
            self.waiting = fresh;
        }
        let Some(mut snapshot) = passed else { return false };
        self.passed_ms = snapshot.read_ms;
        let (targets, offsets) = (Targets::new(shared), &mut snapshot.offsets);
        offsets.values_mut().for_each(|commits| groups::limit_to_ends(commits, &snapshot.ends));
        let is_complete = self.commit(&targets, snapshot.offsets).await && snapshot.is_complete;
        for (key, claim) in &targets.claims {
            let start = snapshot.starts.get(key).copied().unwrap_or(0);
            claim.gaps.borrow_mut().remove_before(start);
            if is_complete {
                claim.checkpoint.borrow_mut().group_offsets_ms = Some(snapshot.read_ms);
                claim.purgeable.set(start);
            }
        }
        is_complete
    }

    /// Commits the offsets that the destination has again, because no newer ones keep them from expiring.
    async fn renew(&mut self) {
        let (targets, options) = (Targets::new(&self.shared), &self.shared.options);
        let query =
            Query { groups: &options.groups, topics: &options.topics, require_stable: false };
        let Listing { offsets, failures, .. } = Listing::read(&mut self.destination, query).await;
        self.problems
            .extend(failures.iter().map(|it| format!("failed to renew the offsets: {it}")));
        let (committed, mut offsets) = (self.committed.clone(), offsets);
        offsets.retain(|group, _| committed.get(group).is_none_or(BTreeMap::is_empty));
        self.commit(&targets, offsets).await;
        // A client's offset also passes as renewed, and must be judged again when a snapshot arrives.
        self.committed = committed;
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
        let mut rejected =
            groups::commit(&mut self.destination, group, &commits, &targets.conditions).await?;
        if rejected.values().any(|code| groups::is_in_use(*code)) {
            // A group that has moved before its producers is not behind its offsets on the source.
            let own = self.destination.list_consumer_group_offsets(group).await?;
            rejected.retain(|name, code| {
                !groups::is_in_use(*code)
                    || own.get(name).map(|it| it.offset) < commits.get(name).map(|it| it.offset)
            });
        }
        commits.retain(|name, _| !rejected.contains_key(name));
        committed
            .extend(commits.into_iter().filter_map(|(name, it)| Some((targets.key(&name)?, it))));
        if rejected.values().any(|code| groups::is_in_use(*code)) {
            self.problems.push(format!(
                "clients have used group {group} on the destination, so its offsets there stay behind the source's; \
                 stop those clients, and delete the group on the destination"
            ));
        }
        let code =
            rejected.into_values().find(|it| !groups::is_in_use(*it) && *it != WRONG_STATE.code());
        check("the destination rejected them", code.unwrap_or(0), None)
    }

    /// Says what holds the offsets back, and how to end that. A hold that may end by itself must be overdue.
    fn describe_holds(&self) -> Option<String> {
        let is_overdue = now_millis() - self.passed_ms > OVERDUE_MS;
        let holds = || self.waiting.iter().flat_map(|it| it.holds(&self.shared));
        let mut lasting = if is_overdue { self.unreadable.clone() } else { Holds::new() };
        for (name, hold) in holds().filter(|(_, hold)| !hold.is_transient()) {
            lasting.entry(name.topic.clone()).or_insert_with(|| hold.to_string());
        }
        if lasting.is_empty() {
            let (name, hold) =
                holds().max_by_key(|(_, it)| *it == Hold::Gap).filter(|_| is_overdue)?;
            return Some(format!("the group offsets wait for topic {}: {hold}", name.topic));
        }
        let (mut list, mut named) = (String::new(), Vec::new());
        for (topic, reason) in &lasting {
            let separator = if list.is_empty() { "" } else { ", " };
            if list.len() > HOLDS_BYTES_MAX {
                list += &format!(" and {} more topic(s)", lasting.len() - named.len());
                break;
            }
            list += &format!("{separator}{topic} ({reason})");
            named.push(topic.as_str());
        }
        Some(format!(
            "the group offsets wait for {list}; resolve that, or restart `ottla mirror run` with `--exclude {}`. The \
             destination then lacks the later records and offsets of those topics, so a failover loses what \
             applications have written to them",
            pattern_of(named)
        ))
    }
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
