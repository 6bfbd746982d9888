//! `ottla mirror wait`: waits until the final offsets of stopped groups are on the destination. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_client::advice::OTTLA;
use ottla_client::failure::{Failure, Outcome, failed};
use ottla_client::{Cluster, now_millis, retry_until};
use ottla_protocol::ErrorCode;
use serde::Serialize;

use crate::checkpoint::State;
use crate::groups::{self, Commits, Listing, Query, is_share_group};
use crate::inventory::{Inventory, Phase, Topic};
use crate::layout::Layout;
use crate::offsets::{self, Bound};
use crate::store::Store;
use crate::{Selection, TopicSelection, members};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options of the command.
#[derive(Debug)]
pub struct Options {
    /// The ids of the groups.
    pub groups: BTreeSet<String>,
    /// The topics whose offsets must arrive.
    pub topics: TopicSelection,
    /// How long the offsets on the source must stay unchanged. A consumer can commit without being a member.
    pub quiet: Duration,
    /// How long the members may take to leave, and the offsets to arrive.
    pub wait: Duration,
    /// Prints a line of progress.
    pub log: fn(&str),
}

/// The result of the command.
#[derive(Debug, Serialize)]
pub struct Arrival {
    /// The offsets that both clusters have.
    pub offsets: Vec<FinalOffset>,
}

/// One offset of a stopped group.
#[derive(Debug, Serialize)]
pub struct FinalOffset {
    /// The group id.
    pub group: String,
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The offset of the next record to consume.
    pub offset: i64,
}

type Offsets = BTreeMap<String, Commits>;

/// Why the command continues to wait.
type Pending = String;

struct Waiter<'a> {
    destination: &'a mut Cluster,
    source: &'a mut Cluster,
    options: &'a Options,
    groups: Selection,
    store: Store,
    /// The offsets on the source, and since when they are unchanged.
    last_seen: Option<(Offsets, Instant)>,
}

/// Returns once the groups' consumers can start on the destination without repeating or skipping a record.
pub async fn wait(
    destination: &mut Cluster,
    source: &mut Cluster,
    options: &Options,
) -> Outcome<Arrival> {
    let groups = Selection::Named(options.groups.clone());
    let mut waiter =
        Waiter { destination, source, options, groups, store: Store::default(), last_seen: None };
    let (started, mut logged) = (Instant::now(), String::new());
    loop {
        let deadline = waiter.source.deadline();
        let pending = match retry_until(deadline, async || waiter.poll().await).await? {
            Ok(offsets) => return Ok(Arrival::new(offsets)),
            Err(pending) => pending,
        };
        if started.elapsed() >= options.wait.saturating_add(options.quiet) {
            return Err(failed(format_args!("timed out after {:?}: {pending}", options.wait)));
        }
        if pending != logged {
            (options.log)(&format!("waiting: {pending}"));
            logged = pending;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Arrival {
    fn new(offsets: Offsets) -> Self {
        let offsets = offsets.into_iter().flat_map(|(group, commits)| {
            commits.into_iter().map(move |(name, commit)| FinalOffset {
                group: group.clone(),
                topic: name.topic,
                partition: name.partition,
                offset: commit.offset,
            })
        });
        Self { offsets: offsets.collect() }
    }
}

impl Waiter<'_> {
    async fn poll(&mut self) -> Outcome<Result<Offsets, Pending>> {
        let read_at = Instant::now();
        let last_seen = self.last_seen.take();
        let offsets = match self.read_source().await? {
            Ok(offsets) => offsets,
            Err(pending) => return Ok(Err(pending)),
        };
        let unchanged = last_seen.filter(|(last, _)| *last == offsets);
        let since = unchanged.map_or_else(Instant::now, |(_, since)| since);
        self.last_seen = Some((offsets.clone(), since));
        let compared = self.compare(offsets).await?;
        if read_at.saturating_duration_since(since) < self.options.quiet {
            let (quiet, groups) =
                (self.options.quiet, Vec::from_iter(self.options.groups.clone()).join(", "));
            return Ok(Err(format!(
                "the offsets of group {groups} on the source must stay unchanged for {quiet:?}; stop any consumer \
                 that still commits"
            )));
        }
        Ok(compared)
    }

    async fn read_source(&mut self) -> Outcome<Result<Offsets, Pending>> {
        let query =
            Query { groups: &self.groups, topics: &self.options.topics, require_stable: true };
        let mut listing = Listing::read(self.source, query).await;
        match listing.failures.pop() {
            Some(failure) if failure.code() == Some(ErrorCode::UnstableOffsetCommit) => {
                return Ok(Err(format!(
                    "{failure}; wait for its transaction on the source to end"
                )));
            }
            Some(failure) => return Err(failure),
            None => {}
        }
        if let Some((_, group)) = listing.groups.iter().find(|(_, it)| is_share_group(it)) {
            let id = &group.group_id;
            return Err(failed(format_args!("{id} is a share group, whose state is not copied")));
        }
        let described = members::describe(self.source, &listing.groups).await?;
        if let Some((id, _)) = described.iter().find(|(_, it)| it.count != Some(0)) {
            return Ok(Err(format!(
                "group {id} still has members on the source; stop them. Static members stay in their group until \
                 their session times out"
            )));
        }
        match self.options.groups.iter().find(|id| !listing.offsets.contains_key(*id)) {
            Some(id) => Err(Failure::NotFound(format!(
                "the source shows no offsets of group {id} on the selected topics; check the ID, and that the user \
                 may describe the group"
            ))),
            None => Ok(Ok(listing.offsets)),
        }
    }

    /// Returns the offsets that the destination must have, if it has them.
    async fn compare(&mut self, mut wanted: Offsets) -> Outcome<Result<Offsets, Pending>> {
        let names = wanted.values().flat_map(Commits::keys).map(|name| name.topic.clone());
        let topics = TopicSelection::named(names.collect());
        self.store.refresh(self.destination).await?;
        let inventory = match Inventory::read(self.destination, &topics, &self.store).await {
            Err(Failure::NotFound(missing)) => {
                return Err(Failure::NotFound(format!(
                    "{missing}. A group has offsets on that topic; if it no longer reads it, add --exclude"
                )));
            }
            inventory => inventory?,
        };
        let layout = Layout::read(self.source, &topics).await?;
        for (name, topic) in &inventory.topics {
            topic.origin.check(&layout, name)?;
            if let Err(pending) = self.check_mirrored(name, topic)? {
                return Ok(Err(pending));
            }
        }
        let ends =
            offsets::list(self.source, layout.partitions(), Bound::HighWatermark).await.all()?;
        wanted.values_mut().for_each(|commits| groups::limit_to_ends(commits, &ends));

        let query = Query { groups: &self.groups, topics: &topics, require_stable: false };
        let mut copied = Listing::read(self.destination, query).await;
        copied.failures.pop().map_or(Ok(()), Err)?;
        if let Some((_, group)) = copied.groups.iter().find(|(_, it)| it.group_state != "Empty") {
            return Err(failed(format_args!(
                "group {} already has members on the destination, so the mirror cannot commit its offsets",
                group.group_id
            )));
        }
        for (group, commits) in &wanted {
            for (name, commit) in commits {
                let found = copied.offsets.get(group).and_then(|it| it.get(name));
                if found != Some(commit) {
                    let id = inventory.topics.get(&name.topic).map(|it| it.id).unwrap_or_default();
                    let problem =
                        self.store.of_topic(id).find_map(|it| self.store.group_offsets_problem(it));
                    return Ok(Err(format!(
                        "the offset of group {group} in {name} is {} on the source, but {} on the destination; {}",
                        commit.offset,
                        found.map_or("missing".to_owned(), |it| it.offset.to_string()),
                        problem.unwrap_or(
                            "`ottla mirror run` must be running, and select the group and the topic"
                        )
                    )));
                }
            }
        }
        self.check_retained(&wanted, &layout, &inventory.layout).await?;
        Ok(Ok(wanted))
    }

    /// Consumers that move to a mirror topic need its mirror to keep running.
    fn check_mirrored(&self, name: &str, topic: &Topic) -> Outcome<Result<(), Pending>> {
        if matches!(topic.phase, Phase::Promoted(_)) {
            return Ok(Ok(()));
        }
        if self.store.is_excluded(topic.id) {
            return Err(failed(format_args!(
                "the mirror excludes topic {name}, so its copy is stale; mirror it again, or add --exclude if no \
                 group reads it any more"
            )));
        }
        let mut checkpoints = self.store.of_topic(topic.id);
        if let Some(stop) = checkpoints.clone().find_map(|it| it.stop.as_ref()) {
            return Err(failed(format_args!(
                "topic {name} stopped ({}): {}",
                stop.cause,
                stop.explain(name)
            )));
        }
        let now_ms = now_millis();
        Ok(
            if checkpoints
                .all(|it| it.is_leased(now_ms) && it.state(it.written_ms) == State::Mirroring)
            {
                Ok(())
            } else {
                Err(format!("topic {name} is not being mirrored; check `{OTTLA} mirror status`"))
            },
        )
    }

    /// The destination has other segments than the source, so its retention can delete records sooner.
    async fn check_retained(
        &mut self,
        wanted: &Offsets,
        source: &Layout,
        copy: &Layout,
    ) -> Outcome {
        let source_starts = offsets::list(self.source, source.partitions(), Bound::LogStart).await;
        let starts = offsets::list(self.destination, copy.partitions(), Bound::LogStart).await;
        for (group, commits) in wanted {
            for (name, commit) in commits {
                let deleted = source_starts.get(name)?..starts.get(name)?;
                if deleted.contains(&commit.offset) {
                    return Err(failed(format_args!(
                        "group {group} is at offset {} of {name}, but the destination has deleted the records \
                         before {}; consume them on the source first",
                        commit.offset, deleted.end
                    )));
                }
            }
        }
        Ok(())
    }
}
