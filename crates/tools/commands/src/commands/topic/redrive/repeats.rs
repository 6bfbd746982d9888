//! Finds the dead letters that a run with other options may have written already.

use std::collections::{BTreeMap, BTreeSet};

use super::Args;
use super::progress::{Progress, may_overlap};
use super::written::Written;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::list;

/// The dead letters that other runs have written, and those among them that this run selects.
#[derive(Default)]
pub(super) struct Repeats {
    /// By partition and progress group.
    written: BTreeMap<TopicPartition, BTreeMap<String, Written>>,
    /// Why some progress groups may be missing.
    failure: Option<Failure>,
    selected: Selected,
}

#[derive(Default)]
struct Selected {
    count: u64,
    groups: BTreeSet<String>,
    /// Each lies within one written range.
    skips: Vec<Span>,
    /// Whether some of those dead letters may not have been written.
    is_inexact: bool,
}

struct Span {
    partition: i32,
    first: i64,
    last: i64,
}

impl Repeats {
    /// Reads the topic's other progress groups, as far as the user may describe them.
    pub(super) async fn load(args: &Args, progress: &Progress, cluster: &mut Cluster) -> Self {
        let mut repeats = Self::default();
        repeats.failure = repeats.read_groups(args, &progress.group, cluster).await.err();
        repeats
    }

    async fn read_groups(&mut self, args: &Args, own: &str, cluster: &mut Cluster) -> Outcome {
        let listing = cluster.list_available_groups().await?;
        for group in listing.groups.iter().map(|listed| &*listed.group_id) {
            if group == own || !may_overlap(group, args) {
                continue;
            }
            let offsets = match cluster.list_consumer_group_offsets(group).await {
                Err(failure) if failure.is_not_found() => continue,
                offsets => offsets?,
            };
            for (partition, committed) in offsets {
                self.written
                    .entry(partition)
                    .or_default()
                    .insert(group.to_owned(), Written::of(&committed));
            }
        }
        listing.failures.into_iter().next().map_or(Ok(()), Err)
    }

    /// Notes that this run may write a dead letter. The offsets of a partition must ascend.
    pub(super) fn select(&mut self, partition: &TopicPartition, offset: i64) {
        let groups = self.written.get(partition).into_iter().flatten();
        let found = groups.filter_map(|(group, it)| Some((group, it, it.range_of(offset)?)));
        let Some((group, written, range)) = found.min_by_key(|(_, it, _)| it.is_inexact) else {
            return;
        };
        let selected = &mut self.selected;
        selected.count += 1;
        selected.is_inexact |= written.is_inexact;
        if !selected.groups.contains(group) {
            selected.groups.insert(group.clone());
        }
        let partition = partition.partition;
        match selected.skips.last_mut() {
            Some(span) if span.partition == partition && span.last >= range.start => {
                span.last = offset
            }
            _ => selected.skips.push(Span { partition, first: offset, last: offset }),
        }
    }

    /// Whether another run may have written a dead letter, although [`Self::check`] reports none. The first pass ends
    /// earlier than the second if it has counted markers towards the limit.
    pub(super) fn is_unreported(&self, partition: &TopicPartition, offset: i64) -> bool {
        let mut groups = self.written.get(partition).into_iter().flat_map(BTreeMap::values);
        self.selected.count == 0 && groups.any(|written| written.range_of(offset).is_some())
    }

    /// Fails if the run may write a dead letter a second time.
    pub(super) fn check(&self) -> Outcome {
        let Selected { count, groups, skips, is_inexact } = &self.selected;
        if *count == 0 {
            let Some(failure) = &self.failure else { return Ok(()) };
            return Err(failed(format_args!(
                "failed to check whether another run has already written these dead letters: {failure}; try again, or \
                 pass --allow-repeats"
            )));
        }
        let groups = list(groups.iter().map(|group| format!("{group:?}")));
        let skips = skips.iter().map(|it| format!("{}:{}-{}", it.partition, it.first, it.last));
        let skips = skips.collect::<Vec<_>>().join(",");
        if *is_inexact {
            return Err(failed(format_args!(
                "a run with other options may already have written up to {count} of these dead letters, and its progress \
                 group {groups} does not say which. To write them anyway, add --allow-repeats. --skip {skips} leaves them \
                 out, including any that were never written"
            )));
        }
        Err(failed(format_args!(
            "a run with other options has already written {count} of these dead letters (progress group {groups}). To \
             leave them out, add --skip {skips}; to write them again, add --allow-repeats"
        )))
    }
}
