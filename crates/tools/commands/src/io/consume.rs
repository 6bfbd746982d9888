//! The consumer loop of the commands that read topics, with or without a group.

mod delivery;
mod lookups;
mod open_transactions;
mod positions;
mod subscription;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;

use self::delivery::Delivery;
use self::lookups::Lookups;
use self::open_transactions::{Hidden, Watch};
use self::positions::Bounds;
pub(crate) use self::positions::{End, Start};
use self::subscription::Resolved;
pub(crate) use self::subscription::Subscription;
use crate::client::admin::offsets::IsolationLevel;
use crate::client::advice::OTTLA;
use crate::client::consume::{FetchSettings, Sink, reset_offset};
use crate::client::member::{Member, MemberSettings};
use crate::client::{Cluster, TopicPartition, is_retriable};
use crate::failure::{Failure, Outcome, check, print_error};
use crate::io::offsets_file::Offsets;
use crate::runtime::until_signal;

/// The time between two updates of the assignment, in which the consumer only delivers records.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum age of the metadata while a subscription has a missing topic or no partitions.
const INCOMPLETE_AGE_MAX: Duration = Duration::from_millis(500);
/// How long after [`Stop::Idle`] and one more fetch a leader may still confirm that it has no records.
const IDLE_GRACE: Duration = Duration::from_secs(5);
/// After this time without a partition's offsets, its leader counts as unavailable. The lookup continues.
const LOOKUP_OVERDUE: Duration = Duration::from_secs(5);
/// How long a failure lasts before the consumer warns of it.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// When to stop consuming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// At the end offsets fetched at startup.
    AtEnds,
    /// Only on a signal or when the sink has enough records.
    Never,
    /// When no record has arrived for this long.
    Idle(Duration),
}

#[derive(Debug)]
pub(crate) struct ReadOptions {
    pub(crate) subscription: Subscription,
    /// The partitions to read; empty means all.
    pub(crate) partitions: Vec<i32>,
    /// Where to start without a committed offset. A partition that appears later starts at its first record.
    pub(crate) start: Start,
    pub(crate) stop: Stop,
    pub(crate) isolation: IsolationLevel,
    pub(crate) group: Option<String>,
    pub(crate) settings: ConsumerSettings,
}

/// The consumer's settings. The defaults are those of the native commands.
#[derive(Debug)]
pub(crate) struct ConsumerSettings {
    pub(crate) fetch: FetchSettings,
    pub(crate) member: MemberSettings,
    /// How long one fetch waits for records.
    pub(crate) fetch_wait: Duration,
    /// How often a group member commits; `None` if it never does.
    pub(crate) commit_interval: Option<Duration>,
    /// How often to look for new topics and partitions.
    pub(crate) metadata_age_max: Duration,
    /// Whether to wait for missing topics and unavailable brokers without a time limit.
    pub(crate) waits: bool,
    pub(crate) may_create_topics: bool,
    /// Whether a pattern also matches internal topics.
    pub(crate) includes_internal: bool,
    /// Whether a partition without a committed offset is an error.
    pub(crate) requires_commit: bool,
    /// An earlier end for [`Stop::AtEnds`].
    pub(crate) end: Option<End>,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            fetch: FetchSettings::default(),
            member: MemberSettings::default(),
            fetch_wait: Duration::from_millis(500),
            commit_interval: Some(Duration::from_secs(5)),
            metadata_age_max: Duration::from_secs(5),
            waits: false,
            may_create_topics: false,
            includes_internal: false,
            requires_commit: false,
            end: None,
        }
    }
}

/// Consumes until the stop condition or a signal. A group member then commits the records that `sink` has
/// flushed, and leaves.
pub(crate) async fn read_topics(
    cluster: &mut Cluster,
    reading: &ReadOptions,
    sink: &mut impl Sink,
) -> Outcome {
    let mut reader = Reader::new(reading, Delivery::new(reading, &cluster.target, sink));
    let done = until_signal(reader.read(cluster)).await;
    let flushed = reader.delivery.sink.flush();
    done.and(flushed).and(until_signal(reader.end(cluster)).await)
}

/// Consumes the partitions of a subscription, or those of them that the group assigns.
struct Reader<'a, S> {
    reading: &'a ReadOptions,
    resolved: Resolved,
    /// When the subscription was resolved; `None` if that is due.
    resolved_at: Option<Instant>,
    member: Option<Member>,
    must_join: bool,
    lookups: Lookups<'a>,
    delivery: Delivery<'a, S>,
    /// The offsets that were written but rejected as a commit. A blocked output stops the heartbeats, so the
    /// group may evict the member and then assign it the same partitions.
    uncommitted: Offsets,
    committed_at: Instant,
    /// What open transactions hid when the end offsets were looked up.
    hidden_at_ends: Hidden,
    open_transactions: Watch,
}

impl<'a, S: Sink> Reader<'a, S> {
    fn new(reading: &'a ReadOptions, delivery: Delivery<'a, S>) -> Self {
        let member = |group| Member::new(group, reading.settings.member.clone());
        Self {
            reading,
            resolved: Resolved::default(),
            resolved_at: None,
            member: reading.group.as_deref().map(member),
            must_join: true,
            lookups: Lookups::default(),
            delivery,
            uncommitted: Offsets::new(),
            committed_at: Instant::now(),
            hidden_at_ends: Hidden::new(),
            open_transactions: Watch::default(),
        }
    }

    async fn read(&mut self, cluster: &mut Cluster) -> Outcome {
        let waits = self.reading.settings.waits;
        let mut failing_since = None;
        let mut has_warned = false;
        while self.delivery.end.is_none() {
            // The start of this attempt, and the time spent in the sink so far. Time in the sink does not count
            // toward the timeout, because no request progresses during it.
            let started = (Instant::now(), self.delivery.blocked);
            let updated = self.update(cluster).await;
            if self.delivery.end.is_some() {
                break;
            }
            match updated {
                // A pending lookup is no failure yet, but its time counts toward the timeout.
                Ok(()) if self.lookups.oldest().is_some() => {
                    failing_since.get_or_insert(started);
                }
                Ok(()) if self.is_finished()? => {
                    open_transactions::report(cluster, &self.hidden_at_ends).await;
                    break;
                }
                // A partition's last fetch failed, so the current period of failures has not ended.
                Ok(()) if self.delivery.pipeline.failing_partition().is_some() => {}
                Ok(()) => {
                    failing_since = None;
                    has_warned = false;
                }
                Err(failure) => {
                    // After a deletion, resolving the subscription again decides whether the topic is required.
                    let is_stale = failure.is_not_found()
                        && failure.code() != Some(ErrorCode::GroupIdNotFound)
                        && self.resolved_at.is_some();
                    let (since, blocked_before) = *failing_since.get_or_insert(started);
                    let lasted =
                        (since.elapsed() + blocked_before).saturating_sub(self.delivery.blocked);
                    let may_retry = is_retriable(&failure) || is_stale;
                    let has_timed_out = !waits && lasted >= cluster.target.timeout;
                    if !may_retry || self.idle_excess().is_some() || has_timed_out {
                        return Err(failure);
                    }
                    if waits && !has_warned && lasted >= WARN_AFTER {
                        print_error(format_args!("WARN Retrying: {failure}"));
                        has_warned = true;
                    }
                    self.resolved_at = None;
                }
            }
            if self.member.is_some() && self.must_join {
                // Other members may own the partitions by now.
                tokio::time::sleep(PAUSE).await;
            } else {
                self.delivery.run_for(PAUSE).await;
            }
        }
        self.delivery.end.take().unwrap_or(Ok(()))
    }

    /// The time since the limit of [`Stop::Idle`] has passed.
    fn idle_excess(&self) -> Option<Duration> {
        let Stop::Idle(limit) = self.reading.stop else { return None };
        self.delivery.active_at.elapsed().checked_sub(limit)
    }

    /// Whether the stop condition holds. A silent leader's partitions are unavailable rather than idle.
    fn is_finished(&self) -> Outcome<bool> {
        let Some(excess) = self.idle_excess() else {
            return Ok(self.reading.stop == Stop::AtEnds && self.delivery.is_empty());
        };
        let pipeline = &self.delivery.pipeline;
        let silent = pipeline.silent_leader(self.delivery.active_at).map(ToString::to_string);
        match silent.or_else(|| pipeline.failing_partition().map(ToString::to_string)) {
            Some(source) if excess >= IDLE_GRACE + self.delivery.fetch_wait => {
                Err(Failure::Unreachable(format!(
                    "failed to fetch from {source}, so records may be missing; run `{OTTLA} cluster health`"
                )))
            }
            silent => Ok(silent.is_none()),
        }
    }

    /// Updates the leaders, the assignment and the positions. Fails while a partition is unavailable.
    async fn update(&mut self, cluster: &mut Cluster) -> Outcome {
        self.refresh(cluster).await?;
        if self.delivery.end.is_some() {
            return Ok(());
        }
        self.rebalance(cluster).await?;
        let offline = self.start_assignment(cluster).await?;
        self.reset_positions(cluster).await?;
        self.receive_offsets().await?;
        self.report_lasting_transactions(cluster).await;
        let failure = self.delivery.pipeline.failure.take();
        if let Some(partition) = offline {
            let what = format!("partition {partition} has no leader");
            check(what, ErrorCode::LeaderNotAvailable.code(), None)?;
        }
        failure.map_or(Ok(()), Err)
    }

    async fn report_lasting_transactions(&mut self, cluster: &Cluster) {
        if self.reading.stop == Stop::AtEnds {
            return;
        }
        let hidden = &self.delivery.pipeline.fetcher.hidden;
        let lasting = self.open_transactions.take_lasting(hidden, Instant::now());
        self.delivery.during(open_transactions::report(cluster, &lasting)).await;
    }

    async fn reset_positions(&mut self, cluster: &mut Cluster) -> Outcome {
        let Self { reading, delivery, .. } = self;
        let Some(reset) = reading.settings.fetch.reset else { return Ok(()) };
        for partition in delivery.pipeline.out_of_range.clone() {
            let start = delivery
                .during(reset_offset(cluster, &partition, reset, reading.isolation))
                .await?;
            delivery.pipeline.fetcher.reset(&partition, start, delivery.sink)?;
            delivery.pipeline.out_of_range.remove(&partition);
            delivery.active_at = Instant::now();
        }
        Ok(())
    }

    /// Resolves the subscription again if its metadata is too old.
    async fn refresh(&mut self, cluster: &mut Cluster) -> Outcome {
        let age_max = if self.resolved.is_complete() {
            self.reading.settings.metadata_age_max
        } else {
            INCOMPLETE_AGE_MAX
        };
        if self.resolved_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(());
        }
        self.resolved_at = None;
        let deleted = self.delivery.during(self.resolved.update(cluster, self.reading)).await?;
        self.delivery.pipeline.route(cluster, &self.resolved.leaders);
        self.lookups
            .retain(|partition, leader| self.resolved.leaders.get(partition) == Some(&leader));
        self.retain(|partition| !deleted.contains(&partition.topic));
        if let Some(member) = &mut self.member {
            self.must_join |=
                self.delivery.during(member.subscribe(cluster, self.resolved.topics())).await?;
        }
        self.resolved_at = Some(Instant::now());
        Ok(())
    }

    /// Sends a heartbeat, commits and rejoins the group, each if it is due.
    async fn rebalance(&mut self, cluster: &mut Cluster) -> Outcome {
        let Some(member) = &mut self.member else { return Ok(()) };
        self.must_join =
            self.must_join || self.delivery.during(member.poll_heartbeat(cluster)).await?;
        let Some(interval) = self.reading.settings.commit_interval else {
            return self.join(cluster).await;
        };
        if self.must_join || self.committed_at.elapsed() >= interval {
            match self.commit(cluster, self.must_join).await {
                // Other members reread the uncommitted records, as with any consumer.
                Err(failure) if is_rebalance(&failure) => {
                    print_error(format_args!("ottla: {failure}"));
                    self.must_join = true;
                    self.uncommitted.append(&mut self.delivery.written);
                }
                done => done?,
            }
        }
        if self.must_join {
            // Forget the old assignment, so that a signal cannot commit its offsets in the new generation.
            self.delivery.retain(|_| false);
        }
        self.join(cluster).await
    }

    /// Rejoins the group if that is due.
    async fn join(&mut self, cluster: &mut Cluster) -> Outcome {
        if self.must_join
            && let Some(member) = self.member.as_mut()
        {
            // Another member may commit later offsets meanwhile.
            self.lookups.retain(|_, _| false);
            member.rejoin(cluster).await?;
            let assigned = BTreeSet::from_iter(member.assignment.clone());
            self.retain(|partition| assigned.contains(partition));
            self.must_join = false;
            self.delivery.active_at = Instant::now();
            // The assignment may have partitions that are newer than the metadata.
            self.resolved_at = None;
            self.refresh(cluster).await?;
        }
        Ok(())
    }

    /// Forgets the positions of all other partitions.
    fn retain(&mut self, keeps: impl Fn(&TopicPartition) -> bool) {
        self.delivery.retain(&keeps);
        self.lookups.retain(|partition, _| keeps(partition));
        self.uncommitted.retain(|partition, _| keeps(partition));
    }

    /// Looks up the assigned partitions that have no position yet. Returns an unfinished one that has no leader.
    async fn start_assignment(&mut self, cluster: &mut Cluster) -> Outcome<Option<TopicPartition>> {
        let Self { reading, resolved, delivery, uncommitted, lookups, .. } = self;
        let assigned: Vec<_> = match &self.member {
            Some(member) => {
                member.assignment.iter().filter_map(|p| resolved.leaders.get_key_value(p)).collect()
            }
            None => resolved.leaders.iter().collect(),
        };
        let (mut ready, mut offline) = (Vec::new(), None);
        for (partition, leader) in assigned {
            let is_new = !delivery.written.contains_key(partition);
            if *leader < 0
                && (is_new || delivery.pipeline.fetcher.positions.contains_key(partition))
            {
                offline = Some(partition.clone());
            } else if is_new && !lookups.contains(partition) {
                ready.push(partition.clone());
            }
        }
        if ready.is_empty() {
            return Ok(offline);
        }
        let committed = match &reading.group {
            Some(group) => delivery.during(cluster.list_consumer_group_offsets(group)).await?,
            None => Default::default(),
        };
        let with_offset = |partition: TopicPartition| {
            let offset = committed
                .get(&partition)
                .map(|it| it.offset)
                .max(uncommitted.get(&partition).copied());
            (partition, offset)
        };
        lookups.start(reading, resolved, cluster, ready.into_iter().map(with_offset))?;
        Ok(offline)
    }

    /// Starts the partitions whose offsets have arrived. Fails while a lookup is overdue.
    async fn receive_offsets(&mut self) -> Outcome {
        let (Bounds { starts, ends, hidden }, failure) =
            self.delivery.during(self.lookups.collect()).await;
        self.hidden_at_ends.retain(|partition, _| !ends.contains_key(partition));
        self.hidden_at_ends.extend(hidden);
        if !ends.is_empty() {
            let fetcher = &mut self.delivery.pipeline.fetcher;
            fetcher.ends.extend(ends);
            let left = starts
                .iter()
                .chain(&fetcher.positions)
                .filter_map(|(p, at)| Some(fetcher.ends.get(p)? - at));
            self.delivery.sink.expect(left.map(|left| u64::try_from(left).unwrap_or(0)).sum());
        }
        if !starts.is_empty() {
            self.uncommitted.retain(|partition, _| !starts.contains_key(partition));
            self.delivery.start(starts);
        }
        let overdue = self.lookups.oldest().filter(|(_, age)| *age >= LOOKUP_OVERDUE).map(|(partition, _)| {
            Failure::Unreachable(format!("the leader of {partition} has not returned its offsets; run `{OTTLA} doctor` to diagnose"))
        });
        failure.or(overdue).map_or(Ok(()), Err)
    }

    /// Commits the written offsets. The delivery pauses for the last commit of an assignment.
    async fn commit(&mut self, cluster: &mut Cluster, is_last: bool) -> Outcome {
        let (Some(member), Some(group)) = (&self.member, &self.reading.group) else {
            return Ok(());
        };
        let (generation, id) = member.identity();
        let offsets = self.delivery.written.clone();
        self.committed_at = Instant::now();
        let commit = cluster.commit_offsets(group, generation, id, &offsets);
        if is_last { commit.await } else { self.delivery.during(commit).await }
    }

    async fn end(mut self, cluster: &mut Cluster) -> Outcome {
        let committed = match self.reading.settings.commit_interval {
            Some(_) => self.commit(cluster, true).await,
            None => Ok(()),
        };
        match self.member.take() {
            Some(member) => committed.and(member.leave(cluster).await),
            None => committed,
        }
    }
}

/// Whether a commit failed because the group has moved on without this member.
fn is_rebalance(failure: &Failure) -> bool {
    use ErrorCode::{
        GroupIdNotFound, IllegalGeneration, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
    };
    matches!(
        failure.code(),
        Some(
            GroupIdNotFound
                | IllegalGeneration
                | RebalanceInProgress
                | StaleMemberEpoch
                | UnknownMemberId
        )
    )
}
