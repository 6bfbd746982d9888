//! The consumer loop of the commands that read topics, with or without a group.

mod subscription;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;

use self::subscription::Resolved;
pub(crate) use self::subscription::Subscription;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::{FetchSettings, Fetcher, Next, Sink};
use crate::client::member::{Member, MemberSettings};
use crate::client::{Cluster, TopicPartition, is_retriable};
use crate::failure::{Failure, Outcome, check, failed, print_error};
use crate::io::offsets_file::Offsets;
use crate::runtime::until_signal;

/// The pause after a failure, and while there is nothing to fetch.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum age of the metadata while a subscription has a missing topic or no partitions.
const INCOMPLETE_AGE_MAX: Duration = Duration::from_millis(500);
/// How long a failure lasts before the consumer warns of it.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The start position in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// This offset, or the nearest existing one.
    Offset(i64),
    /// An offset if a partition has reached it, and otherwise a time.
    OffsetOrTime(i64),
    /// This many records before the end.
    Last(i64),
    /// The first record at or after this timestamp.
    Time(i64),
}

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
    let mut reader = Reader::new(reading);
    let done = until_signal(reader.read(cluster, sink)).await;
    if matches!(done, Err(Failure::Signal(_))) {
        // Drop the connections: an interrupted request may have left a partly read response on one.
        cluster.disconnect();
    }
    // A signal or a formatting error can end a poll with earlier records still in the buffer.
    let flushed = reader.flush(sink);
    done.and(flushed).and(until_signal(reader.end(cluster)).await)
}

/// Consumes the partitions of a subscription, or those of them that the group assigns.
struct Reader<'a> {
    reading: &'a ReadOptions,
    resolved: Resolved,
    /// When the subscription was resolved; `None` if that is due.
    resolved_at: Option<Instant>,
    member: Option<Member>,
    must_join: bool,
    fetcher: Fetcher,
    /// The offsets to commit: the fetcher's positions at the last successful flush.
    written: Offsets,
    /// The offsets that were written but rejected as a commit. A blocked output stops the heartbeats, so the
    /// group may evict the member and then assign it the same partitions.
    uncommitted: Offsets,
    committed_at: Instant,
    /// For [`Stop::AtEnds`], the end offset of each partition that has been started.
    ends: Offsets,
    /// When a position last changed.
    active_at: Instant,
}

impl<'a> Reader<'a> {
    fn new(reading: &'a ReadOptions) -> Self {
        let mut fetcher = Fetcher::new(Offsets::new(), reading.isolation);
        fetcher.settings = reading.settings.fetch;
        let member = |group| Member::new(group, reading.settings.member.clone());
        Self {
            reading,
            resolved: Resolved::default(),
            resolved_at: None,
            member: reading.group.as_deref().map(member),
            must_join: true,
            fetcher,
            written: Offsets::new(),
            uncommitted: Offsets::new(),
            committed_at: Instant::now(),
            ends: Offsets::new(),
            active_at: Instant::now(),
        }
    }

    async fn read(&mut self, cluster: &mut Cluster, sink: &mut impl Sink) -> Outcome {
        let (mut healthy_at, mut has_warned) = (Instant::now(), false);
        loop {
            let failure = match self.poll(cluster, sink).await {
                Ok(Next::More) if !self.idle_left().is_zero() => {
                    (healthy_at, has_warned) = (Instant::now(), false);
                    continue;
                }
                Ok(_) => return Ok(()),
                Err(failure) => failure,
            };
            // After a deletion, resolving the subscription again decides whether the topic is required.
            let is_stale = failure.is_not_found()
                && failure.code() != Some(ErrorCode::GroupIdNotFound)
                && self.resolved_at.is_some();
            let waits = self.reading.settings.waits;
            if !(is_retriable(&failure) || is_stale)
                || self.idle_left().is_zero()
                || (!waits && healthy_at.elapsed() >= cluster.target.timeout)
            {
                return Err(failure);
            }
            if waits && !has_warned && healthy_at.elapsed() >= WARN_AFTER {
                print_error(format_args!("WARN Retrying: {failure}"));
                has_warned = true;
            }
            self.resolved_at = None;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The time until [`Stop::Idle`] ends the read.
    fn idle_left(&self) -> Duration {
        match self.reading.stop {
            Stop::Idle(limit) => limit.saturating_sub(self.active_at.elapsed()),
            Stop::AtEnds | Stop::Never => Duration::MAX,
        }
    }

    /// Updates the assignment, and fetches once. An unavailable partition fails the poll only after the others
    /// have been read.
    async fn poll(&mut self, cluster: &mut Cluster, sink: &mut impl Sink) -> Outcome<Next> {
        let settings = &self.reading.settings;
        self.refresh(cluster).await?;
        self.rebalance(cluster).await?;
        let offline = self.start_assignment(cluster, sink).await?;
        self.fetcher.remove_finished(|p, at| self.ends.get(p).is_some_and(|end| at >= *end));
        if !self.fetcher.positions.is_empty() {
            let limits =
                [self.idle_left(), settings.member.heartbeat_interval, cluster.target.timeout / 2];
            let wait = limits.into_iter().fold(settings.fetch_wait, Duration::min);
            let next = self.fetcher.poll_once(cluster, wait, sink).await;
            self.flush(sink)?;
            if next? == Next::Enough {
                return Ok(Next::Enough);
            }
        } else if self.reading.stop == Stop::AtEnds && offline.is_none() {
            return Ok(Next::Enough);
        } else {
            tokio::time::sleep(PAUSE).await;
        }
        if let Some(partition) = offline {
            let what = format!("partition {partition} has no leader");
            check(what, ErrorCode::LeaderNotAvailable.code(), None)?;
        }
        Ok(Next::More)
    }

    /// Resolves the subscription again if its metadata is too old.
    async fn refresh(&mut self, cluster: &mut Cluster) -> Outcome {
        let age_max = match self.resolved.is_complete() {
            true => self.reading.settings.metadata_age_max,
            false => INCOMPLETE_AGE_MAX,
        };
        if self.resolved_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(());
        }
        self.resolved_at = None;
        let deleted = self.resolved.update(cluster, self.reading).await?;
        self.retain(|partition| !deleted.contains(&partition.topic));
        if let Some(member) = &mut self.member {
            self.must_join |= member.subscribe(cluster, self.resolved.topics()).await?;
        }
        self.resolved_at = Some(Instant::now());
        Ok(())
    }

    /// Sends a heartbeat, commits and rejoins the group, each if it is due.
    async fn rebalance(&mut self, cluster: &mut Cluster) -> Outcome {
        let Some(member) = &mut self.member else { return Ok(()) };
        self.must_join = self.must_join || member.poll_heartbeat(cluster).await?;
        let Some(interval) = self.reading.settings.commit_interval else {
            return self.join(cluster).await;
        };
        if self.must_join || self.committed_at.elapsed() >= interval {
            match self.commit(cluster).await {
                // Other members reread the uncommitted records, as with any consumer.
                Err(failure) if is_rebalance(&failure) => {
                    print_error(format_args!("ottla: {failure}"));
                    self.must_join = true;
                    self.uncommitted.append(&mut self.written);
                }
                done => done?,
            }
        }
        if self.must_join {
            // Forget the old assignment, so that a signal cannot commit its offsets in the new generation.
            self.fetcher.remove_finished(|_, _| true);
            self.written.clear();
        }
        self.join(cluster).await
    }

    async fn join(&mut self, cluster: &mut Cluster) -> Outcome {
        if let Some(member) = self.member.as_mut().filter(|_| self.must_join) {
            member.rejoin(cluster).await?;
            let assigned = BTreeSet::from_iter(member.assignment.clone());
            self.retain(|partition| assigned.contains(partition));
            (self.must_join, self.active_at) = (false, Instant::now());
            // The assignment may have partitions that are newer than the metadata.
            self.resolved_at = None;
            self.refresh(cluster).await?;
        }
        Ok(())
    }

    /// Forgets the positions of all other partitions.
    fn retain(&mut self, keeps: impl Fn(&TopicPartition) -> bool) {
        self.fetcher.remove_finished(|partition, _| !keeps(partition));
        self.written.retain(|partition, _| keeps(partition));
        self.uncommitted.retain(|partition, _| keeps(partition));
    }

    /// Starts the assigned partitions that have no position yet. Returns one that must wait for a leader.
    async fn start_assignment(
        &mut self,
        cluster: &mut Cluster,
        sink: &mut impl Sink,
    ) -> Outcome<Option<TopicPartition>> {
        let known = &self.resolved.has_leader;
        let assigned: Vec<_> = match &self.member {
            Some(member) => member.assignment.iter().filter(|p| known.contains_key(p)).collect(),
            None => known.keys().collect(),
        };
        let new = assigned.into_iter().filter(|p| !self.written.contains_key(p)).cloned();
        let (ready, mut offline): (Vec<_>, Vec<_>) = new.partition(|p| known.get(p) == Some(&true));
        if ready.is_empty() {
            return Ok(offline.pop());
        }
        let positions = self.start_positions(cluster, &ready).await?;
        if self.reading.stop == Stop::AtEnds {
            self.ends.extend(ends(cluster, &ready, self.reading.isolation).await?);
            let left = positions.iter().filter_map(|(p, at)| Some(self.ends.get(p)? - at));
            sink.expect(left.map(|left| u64::try_from(left).unwrap_or(0)).sum());
        }
        self.uncommitted.retain(|partition, _| !positions.contains_key(partition));
        self.written.extend(positions.clone());
        self.fetcher.add(positions);
        self.active_at = Instant::now();
        Ok(offline.pop())
    }

    /// The committed or written offset of each partition, or else the requested start position.
    async fn start_positions(
        &self,
        cluster: &mut Cluster,
        partitions: &[TopicPartition],
    ) -> Outcome<Offsets> {
        let ReadOptions { group, start, isolation, settings, .. } = self.reading;
        let committed = match group {
            Some(group) => cluster.list_consumer_group_offsets(group).await?,
            None => Default::default(),
        };
        let (mut positions, mut initial, mut added) = (Offsets::new(), Vec::new(), Vec::new());
        for partition in partitions.iter().cloned() {
            let committed = committed.get(&partition).map(|committed| committed.offset);
            if let Some(offset) = committed.max(self.uncommitted.get(&partition).copied()) {
                positions.insert(partition, offset);
            } else if settings.requires_commit {
                return Err(failed(format_args!(
                    "{partition} has no committed offset, and auto.offset.reset is none"
                )));
            } else if self.resolved.is_initial(&partition) || matches!(start, Start::Time(_)) {
                initial.push(partition);
            } else {
                added.push(partition);
            }
        }
        for (partitions, start) in [(initial, *start), (added, Start::Earliest)] {
            if !partitions.is_empty() {
                positions.extend(starts(cluster, &partitions, start, *isolation).await?);
            }
        }
        Ok(positions)
    }

    /// Writes out the buffered records, and only then lets their offsets be committed.
    fn flush(&mut self, sink: &mut impl Sink) -> Outcome {
        sink.flush()?;
        for (partition, position) in &self.fetcher.positions {
            if let Some(written) = self.written.get_mut(partition).filter(|at| *at != position) {
                (*written, self.active_at) = (*position, Instant::now());
            }
        }
        Ok(())
    }

    async fn commit(&mut self, cluster: &mut Cluster) -> Outcome {
        let (Some(member), Some(group)) = (&self.member, &self.reading.group) else {
            return Ok(());
        };
        let (generation, id) = member.identity();
        self.committed_at = Instant::now();
        cluster.commit_offsets(group, generation, id, &self.written).await
    }

    async fn end(mut self, cluster: &mut Cluster) -> Outcome {
        let committed = match self.reading.settings.commit_interval {
            Some(_) => self.commit(cluster).await,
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

/// Resolves the start position to an offset in each partition.
async fn starts(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    start: Start,
    isolation: IsolationLevel,
) -> Outcome<Offsets> {
    let first = cluster.list_offsets_at(partitions, OffsetSpec::Earliest).await?;
    if start == Start::Earliest {
        return Ok(first);
    }
    // Relative to the end, a `read_committed` consumer starts before the open transactions.
    let is_relative = matches!(start, Start::Latest | Start::Last(_));
    let isolation = if is_relative { isolation } else { IsolationLevel::ReadUncommitted };
    let last = ends(cluster, partitions, isolation).await?;
    let start = match start {
        Start::OffsetOrTime(number) if last.values().all(|end| *end < number) => {
            Start::Time(number)
        }
        other => other,
    };
    let found = match start {
        Start::Time(millis) => {
            cluster.list_offsets_at(partitions, OffsetSpec::Time(millis)).await?
        }
        _ => Offsets::new(),
    };
    let position = |partition: &TopicPartition| {
        let of = |map: &Offsets| map.get(partition).copied();
        let (first, last) = (of(&first).unwrap_or(0), of(&last).unwrap_or(0));
        let offset = match start {
            Start::Earliest => first,
            Start::Latest => last,
            Start::Offset(offset) | Start::OffsetOrTime(offset) => offset,
            Start::Last(count) => last.saturating_sub(count),
            Start::Time(_) => of(&found).unwrap_or(last),
        };
        (partition.clone(), offset.min(last).max(first))
    };
    Ok(partitions.iter().map(position).collect())
}

async fn ends(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
) -> Outcome<Offsets> {
    let wanted: Vec<_> = partitions.iter().map(|p| (p.clone(), OffsetSpec::Latest)).collect();
    let found = cluster.list_offsets(&wanted, isolation).await?;
    Ok(found.into_iter().map(|(partition, end)| (partition, end.unwrap_or(0))).collect())
}
