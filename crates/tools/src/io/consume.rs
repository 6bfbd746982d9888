//! The consumer loop of the commands that read topics, with or without a group.

use std::time::{Duration, Instant};

use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::{Fetcher, Next, Sink};
use crate::client::member::Member;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::offsets_file::Offsets;
use crate::runtime::until_signal;

/// How long one fetch waits for records.
const WAIT: Duration = Duration::from_millis(500);

/// The commit interval, which matches Kafka's default `auto.commit.interval.ms`.
const COMMIT_EVERY: Duration = Duration::from_secs(5);

/// The start position in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// This offset, or the nearest existing one.
    Offset(i64),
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

#[derive(Debug, Clone)]
pub(crate) struct ReadOptions {
    pub(crate) topics: Vec<String>,
    /// The partitions to read; empty means all.
    pub(crate) partitions: Vec<i32>,
    pub(crate) start: Start,
    pub(crate) stop: Stop,
    pub(crate) isolation: IsolationLevel,
    pub(crate) group: Option<String>,
}

/// Consumes until the stop condition or a signal. A group member then commits the records that `sink` has
/// flushed, and leaves.
pub(crate) async fn read_topics(
    cluster: &mut Cluster,
    reading: &ReadOptions,
    sink: &mut impl Sink,
) -> Outcome {
    if let Some(group) = &reading.group {
        let mut reader = GroupReader {
            group,
            reading,
            member: None,
            fetcher: None,
            written: Offsets::new(),
            ends: None,
        };
        let done = until_signal(reader.read(cluster, sink)).await;
        if matches!(done, Err(Failure::Signal(_))) {
            // Drop the connections: an interrupted request may have left a partly read response on one.
            cluster.disconnect();
        }
        // A signal or a formatting error can end a poll with earlier records still in the buffer.
        let flushed = reader.flush(sink);
        return done.and(flushed).and(reader.end(cluster).await);
    }
    let partitions = selected_partitions(cluster, reading).await?;
    let starts = starts(cluster, &partitions, reading.start).await?;
    let ends = ends(cluster, reading, &partitions).await?;
    let mut fetcher = Fetcher::new(starts, reading.isolation);
    expect(sink, &fetcher, ends.as_ref());
    let mut clock = IdleTimer::new(reading.stop);
    until_signal(async {
        while !at_ends(&fetcher, ends.as_ref()) && !clock.is_expired() {
            if let Some(ends) = &ends {
                fetcher.remove_finished(|partition, at| {
                    ends.get(partition).is_some_and(|end| at >= *end)
                });
            }
            let next = fetcher.poll(cluster, WAIT, sink).await?;
            sink.flush()?;
            clock.observe(&fetcher);
            if next == Next::Enough {
                break;
            }
        }
        Ok(())
    })
    .await
}

async fn selected_partitions(
    cluster: &mut Cluster,
    reading: &ReadOptions,
) -> Outcome<Vec<TopicPartition>> {
    let all = cluster.partitions_of(&reading.topics).await?;
    if reading.partitions.is_empty() {
        return Ok(all);
    }
    let pairs = reading.topics.iter().flat_map(|topic| {
        reading.partitions.iter().map(move |index| TopicPartition::new(topic, *index))
    });
    // Look up the leaders, so that an unknown partition is an error.
    let wanted: Vec<_> = pairs.collect();
    cluster.leaders(&wanted).await?;
    Ok(wanted)
}

/// Resolves the start position to an offset in each partition.
async fn starts(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    start: Start,
) -> Outcome<Offsets> {
    let first = cluster.list_offsets_at(partitions, OffsetSpec::Earliest).await?;
    if start == Start::Earliest {
        return Ok(first);
    }
    let last = cluster.list_offsets_at(partitions, OffsetSpec::Latest).await?;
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
            Start::Offset(offset) => offset,
            Start::Last(count) => last.saturating_sub(count),
            Start::Time(_) => of(&found).unwrap_or(last),
        };
        (partition.clone(), offset.min(last).max(first))
    };
    Ok(partitions.iter().map(position).collect())
}

/// The end offset of each partition for [`Stop::AtEnds`], otherwise `None`.
async fn ends(
    cluster: &mut Cluster,
    reading: &ReadOptions,
    partitions: &[TopicPartition],
) -> Outcome<Option<Offsets>> {
    if reading.stop != Stop::AtEnds {
        return Ok(None);
    }
    let wanted: Vec<_> = partitions.iter().map(|p| (p.clone(), OffsetSpec::Latest)).collect();
    let found = cluster.list_offsets(&wanted, reading.isolation).await?;
    Ok(Some(found.into_iter().filter_map(|(p, end)| Some((p, end?))).collect()))
}

fn at_ends(fetcher: &Fetcher, ends: Option<&Offsets>) -> bool {
    let Some(ends) = ends else { return false };
    fetcher.positions.iter().all(|(partition, at)| ends.get(partition).is_none_or(|end| at >= end))
}

fn expect(sink: &mut impl Sink, fetcher: &Fetcher, ends: Option<&Offsets>) {
    if let Some(ends) = ends {
        let left = ends.iter().map(|(partition, end)| {
            let position = fetcher.positions.get(partition).copied().unwrap_or(*end);
            u64::try_from(end - position).unwrap_or(0)
        });
        sink.expect(left.sum());
    }
}

struct IdleTimer {
    stop: Stop,
    since: Instant,
    last: i64,
}

impl IdleTimer {
    fn new(stop: Stop) -> Self {
        Self { stop, since: Instant::now(), last: -1 }
    }

    fn observe(&mut self, fetcher: &Fetcher) {
        let sum = fetcher.positions.values().sum();
        if sum != self.last {
            self.last = sum;
            self.since = Instant::now();
        }
    }

    fn is_expired(&self) -> bool {
        matches!(self.stop, Stop::Idle(limit) if self.since.elapsed() >= limit)
    }
}

/// Consumes the partitions assigned to a group member.
struct GroupReader<'a> {
    group: &'a str,
    reading: &'a ReadOptions,
    member: Option<Member>,
    fetcher: Option<Fetcher>,
    /// The offsets to commit: the fetcher's positions at the last successful flush.
    written: Offsets,
    ends: Option<Offsets>,
}

impl GroupReader<'_> {
    async fn read(&mut self, cluster: &mut Cluster, sink: &mut impl Sink) -> Outcome {
        let topics = self.reading.topics.clone();
        self.member = Some(Member::join(cluster, self.group, topics).await?);
        self.start_assignment(cluster, sink).await?;
        let mut clock = IdleTimer::new(self.reading.stop);
        let mut committed = Instant::now();
        loop {
            let (Some(member), Some(fetcher)) = (&mut self.member, &mut self.fetcher) else {
                return Ok(());
            };
            if at_ends(fetcher, self.ends.as_ref()) || clock.is_expired() {
                return Ok(());
            }
            if member.poll_heartbeat(cluster).await? {
                self.rejoin(cluster, sink).await?;
                continue;
            }
            if fetcher.positions.is_empty() {
                tokio::time::sleep(WAIT).await;
                continue;
            }
            let next = fetcher.poll(cluster, WAIT, sink).await?;
            clock.observe(fetcher);
            self.flush(sink)?;
            if next == Next::Enough {
                return Ok(());
            }
            if committed.elapsed() >= COMMIT_EVERY {
                self.commit(cluster).await?;
                committed = Instant::now();
            }
        }
    }

    /// Commits, rejoins the group, and continues with the new assignment.
    async fn rejoin(&mut self, cluster: &mut Cluster, sink: &mut impl Sink) -> Outcome {
        // Only report a failed commit: it fails if the group has evicted this member. Other members then
        // reread the uncommitted records, as with any consumer.
        if let Err(failure) = self.commit(cluster).await {
            crate::failure::print_error(format_args!("ottla: {failure}"));
        }
        // Forget the old assignment, so that a signal cannot commit its offsets in the new generation.
        self.fetcher = None;
        self.written.clear();
        if let Some(member) = &mut self.member {
            member.rejoin(cluster).await?;
        }
        self.start_assignment(cluster, sink).await
    }

    /// Starts consuming the assignment at the committed offsets, or else at the requested start position.
    async fn start_assignment(&mut self, cluster: &mut Cluster, sink: &mut impl Sink) -> Outcome {
        let Some(member) = &self.member else { return Ok(()) };
        let assigned = member.assignment.clone();
        let mut positions = starts(cluster, &assigned, self.reading.start).await?;
        for (partition, committed) in cluster.list_consumer_group_offsets(self.group).await? {
            if let Some(position) = positions.get_mut(&partition) {
                *position = committed.offset;
            }
        }
        self.ends = ends(cluster, self.reading, &assigned).await?;
        self.written.clone_from(&positions);
        let fetcher = Fetcher::new(positions, self.reading.isolation);
        expect(sink, &fetcher, self.ends.as_ref());
        self.fetcher = Some(fetcher);
        Ok(())
    }

    /// Writes out the buffered records, and only then lets their offsets be committed.
    fn flush(&mut self, sink: &mut impl Sink) -> Outcome {
        sink.flush()?;
        if let Some(fetcher) = &self.fetcher {
            self.written.clone_from(&fetcher.positions);
        }
        Ok(())
    }

    async fn commit(&mut self, cluster: &mut Cluster) -> Outcome {
        let Some(member) = &self.member else { return Ok(()) };
        let (generation, id) = member.identity();
        cluster.commit_offsets(self.group, generation, id, &self.written).await
    }

    async fn end(mut self, cluster: &mut Cluster) -> Outcome {
        let committed = self.commit(cluster).await;
        match self.member.take() {
            Some(member) => committed.and(member.leave(cluster).await),
            None => committed,
        }
    }
}
