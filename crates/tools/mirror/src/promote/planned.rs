//! A promotion after which clients repeat and skip nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_client::advice::OTTLA;
use ottla_client::failure::{Outcome, check, failed};
use ottla_client::{Cluster, TopicPartition, is_retriable, retry_until};
use ottla_protocol::mirror::MirrorState::{Active, Promoting};

use super::history::stopped;
use super::source::IdleSource;
use super::{POLL_INTERVAL, Promoter, Report, share_groups};
use crate::checkpoint::{Cause, Promotion};
use crate::groups::{self, Commits, Listing, Query};
use crate::inventory::Inventory;
use crate::layout::{Layout, Leader};
use crate::offsets::{self, Bound};
use crate::store::Store;
use crate::{Coverage, Selection, TopicSelection, advice, batches, topics, visibility};

/// The options of a planned promotion.
#[derive(Debug)]
pub struct Plan {
    /// The topics to promote.
    pub topics: TopicSelection,
    /// The groups that move with them.
    pub groups: Selection,
    /// How long the source's end offsets and group offsets must stay unchanged.
    pub quiet: Duration,
    /// How long a mirror may take to copy the last records.
    pub wait: Duration,
    /// Whether to continue although groups or topics may be left behind.
    pub allows_loss: bool,
    /// Whether to only check the promotion.
    pub dry_run: bool,
    /// Prints a line of progress.
    pub log: fn(&str),
}

impl Plan {
    /// Fails if the user has not accepted that groups or topics may be left behind.
    fn check_losses(&self, losses: &[String]) -> Outcome {
        if self.allows_loss || losses.is_empty() {
            return Ok(());
        }
        for loss in losses {
            (self.log)(&format!("ottla: {loss}"));
        }
        Err(failed(
            "nothing was promoted, because the groups or topics above may be left behind; resolve that, or add \
             --allow-loss to accept it",
        ))
    }
}

/// Promotes the topics once the source is idle and completely copied. If it is not, they stay mirror topics.
pub async fn planned(
    destination: &mut Cluster,
    source: &mut Cluster,
    plan: &Plan,
) -> Outcome<Report> {
    let mut store = Store::default();
    store.refresh(destination).await?;
    let inventory = Inventory::read(destination, &plan.topics, &store).await?;
    let (coverage, _) = Coverage::read(source, &inventory, &store, &plan.topics).await?;
    coverage.require_all().map_err(|failure| {
        let first = coverage.missing_topics.first().map_or("", |missing| &missing.message);
        failed(format_args!("nothing was promoted, because {failure}: {first}"))
    })?;
    let mut promoter = Promoter::new(destination, store, inventory, plan.dry_run);
    let warnings = &mut promoter.report.warnings;
    for name in &coverage.unmirrored_topics {
        let reason = if plan.topics.admits(name)? { "" } else { ", and is excluded" };
        warnings.push(format!("the source's topic {name} has no mirror topic{reason}"));
    }
    warnings.extend(coverage.warnings);
    let hidden = visibility::warnings(source, &plan.topics, !plan.groups.is_empty()).await;
    warnings.extend_from_slice(&hidden);
    if promoter.topics.is_empty() {
        return Ok(promoter.report);
    }
    if let Some(first) = coverage.unmirrored_topics.first() {
        (plan.log)(&format!(
            "leaving out {} source topic(s) without a mirror topic, such as {first}",
            coverage.unmirrored_topics.len()
        ));
    }
    // An interrupted promotion leaves the mirror paused. Resume it, because the source may have changed since.
    promoter.set_state(Promoting, Some(Active)).await?;
    let idle = promoter.read_source(source, plan).await?;
    // One error names all losses, because one option accepts them all.
    plan.check_losses(&[coverage.losses, hidden, idle.losses.clone()].concat())?;
    (plan.log)(&format!("checking that the source stays idle for {:?}", plan.quiet));
    tokio::time::sleep(plan.quiet).await;
    promoter.check_still_idle(source, &idle, plan).await?;
    promoter.await_records(&idle, plan).await?;
    if let Err(failure) = promoter.hand_over(source, &idle, plan).await {
        if let Err(failure) = promoter.set_state(Promoting, Some(Active)).await {
            (plan.log)(&format!(
                "the mirror stays paused until the command is repeated: {failure}"
            ));
        }
        return Err(failure);
    }
    promoter.finish().await
}

impl Promoter<'_> {
    async fn read_source(&mut self, source: &mut Cluster, plan: &Plan) -> Outcome<IdleSource> {
        let query = Query { groups: &plan.groups, topics: &self.selection, require_stable: true };
        let mut idle = IdleSource::read(source, &self.topics, query).await?;
        let groups = &idle.share_groups;
        let left = share_groups::losses(source, self.destination, groups, &self.topics).await;
        idle.losses.extend(left);
        Ok(idle)
    }

    async fn check_still_idle(
        &mut self,
        source: &mut Cluster,
        earlier: &IdleSource,
        plan: &Plan,
    ) -> Outcome {
        let idle = self.read_source(source, plan).await?;
        idle.check_unchanged_since(earlier)?;
        plan.check_losses(&idle.losses)
    }

    async fn await_records(&mut self, source: &IdleSource, plan: &Plan) -> Outcome {
        let started = Instant::now();
        let mut is_first = true;
        while let Some(lag) = self.find_lag(source).await? {
            if started.elapsed() >= plan.wait {
                return Err(failed(format_args!(
                    "{lag} after {:?}; check `{OTTLA} mirror status`, and repeat the command",
                    plan.wait
                )));
            }
            if std::mem::take(&mut is_first) {
                (plan.log)(&format!("waiting for the mirror: {lag}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Describes a partition that lacks records. Fails if one can no longer equal the source's.
    async fn find_lag(&mut self, source: &IdleSource) -> Outcome<Option<String>> {
        let positions = list_all(self.destination, &self.selection, Bound::HighWatermark).await?;
        self.store.refresh(self.destination).await?;
        if let Some(name) = positions.keys().find(|name| !source.ends.contains_key(name)) {
            let evidence = format!("the source no longer has partition {}", name.partition);
            return Err(stopped(name, &Cause::SourceTruncated.with(evidence)));
        }
        let mut lag = None;
        for (name, &end) in &source.ends {
            if let Some(stop) = self.checkpoint(name).and_then(|it| it.stop.as_ref()) {
                return Err(stopped(name, stop));
            }
            match positions.get(name) {
                Some(&position) if position == end => {}
                Some(&position) if position < end && self.is_excluded(name) => {
                    return Err(failed(format_args!(
                        "{name} lacks {} offsets, because the mirror excludes its topic; mirror it again, or promote \
                         the stale copy with --force",
                        end - position
                    )));
                }
                Some(&position) if position < end => {
                    lag = Some(format!("{name} lacks {} offsets", end - position))
                }
                None => lag = Some(format!("the destination lacks partition {name}")),
                Some(position) => {
                    return Err(failed(format_args!(
                        "the source's end offset of {name} was {end}, but the mirror is at {position}; stop the \
                         producers, and run `{}`",
                        advice::verify(&name.topic)
                    )));
                }
            }
        }
        Ok(lag)
    }

    fn is_excluded(&self, name: &TopicPartition) -> bool {
        self.topics.get(&name.topic).is_some_and(|topic| self.store.is_excluded(topic.id))
    }

    /// Stops the mirror, and does the rest of its work.
    async fn hand_over(&mut self, source: &mut Cluster, idle: &IdleSource, plan: &Plan) -> Outcome {
        self.set_state(Active, Some(Promoting)).await?;
        self.await_state(Some(Promoting)).await?;
        self.check_history(source, idle).await?;
        let offsets = self.final_offsets(source, idle).await?;
        self.check_coordinators(source, idle, plan).await?;
        self.copy_settings(source).await?;
        for (group, commits) in &offsets {
            let rejected = self.commit(group, commits).await?;
            self.check_rejected(group, commits, &rejected).await?;
            self.report.groups.push(group.clone());
        }
        self.report.warnings.extend(idle.losses.iter().cloned());
        self.check_still_idle(source, idle, plan).await?;
        let promotions = self.topics.iter().map(|(name, topic)| {
            let ends =
                idle.ends.range(TopicPartition::new(name, 0)..=TopicPartition::new(name, i32::MAX));
            Promotion {
                origin: topic.origin.0.clone(),
                forced: false,
                ends: ends.map(|(name, end)| (name.partition, Some(*end))).collect(),
                lag_records: Some(0),
                lag_ms: Some(0),
            }
        });
        self.record(promotions.collect()).await
    }

    /// The destination has other segments than the source, so its retention can delete offsets sooner. A group
    /// there moves to the log start, unless it would skip a record.
    async fn final_offsets(
        &mut self,
        source: &mut Cluster,
        idle: &IdleSource,
    ) -> Outcome<BTreeMap<String, Commits>> {
        let source_starts = list_all(source, &self.selection, Bound::LogStart).await?;
        let starts = list_all(self.destination, &self.selection, Bound::LogStart).await?;
        let mut offsets = idle.offsets.clone();
        for (group, commits) in &mut offsets {
            groups::limit_to_ends(commits, &idle.ends);
            for (name, commit) in commits {
                let deleted =
                    source_starts.get(name).zip(starts.get(name)).map(|(from, to)| *from..*to);
                let Some(deleted) = deleted.filter(|it| it.contains(&commit.offset)) else {
                    continue;
                };
                if may_have_records(source, name, commit.offset..deleted.end).await? {
                    return Err(failed(format_args!(
                        "group {group} is at offset {} of {name}, but the destination has deleted the records \
                         before {}; consume them on the source, or leave the group out with --groups",
                        commit.offset, deleted.end
                    )));
                }
                commit.offset = deleted.end;
            }
        }
        Ok(offsets)
    }

    /// The source does not list a group without a coordinator, whose copied offsets may be old.
    async fn check_coordinators(
        &mut self,
        source: &mut Cluster,
        idle: &IdleSource,
        plan: &Plan,
    ) -> Outcome {
        let query = Query { groups: &plan.groups, topics: &self.selection, require_stable: false };
        let copied = Listing::read(self.destination, query).await.offsets;
        for group in copied.keys().filter(|group| !idle.offsets.contains_key(*group)) {
            let found = match source.list_consumer_group_offsets(group).await {
                Err(failure) if is_retriable(&failure) || idle.denied.contains(group) => {
                    return Err(failure);
                }
                found => found.unwrap_or_default(),
            };
            if found.keys().any(|name| self.topics.contains_key(&name.topic)) {
                return Err(failed(format_args!(
                    "the source's coordinator has only just loaded group \
                     {group}; repeat the command"
                )));
            }
            self.report.warnings.push(format!(
                "the source shows no offsets of group {group}; those on the destination stay"
            ));
        }
        Ok(())
    }

    async fn copy_settings(&mut self, source: &mut Cluster) -> Outcome {
        let layout = Layout::read(source, &self.selection).await?;
        let described = topics::describe_at_leaders(source, &layout).await?;
        let wanted = described.into_iter().map(|(name, settings)| Ok((name, settings?)));
        let wanted = wanted.collect::<Outcome<BTreeMap<_, _>>>()?;
        self.alter(Promoting, |name, topic| {
            wanted.get(name).map(|it| topic.settings.changes_for(it)).unwrap_or_default()
        })
        .await
    }

    /// A group may have moved before its producers. It must not be behind its offsets on the source, though.
    async fn check_rejected(
        &mut self,
        group: &str,
        commits: &Commits,
        rejected: &BTreeMap<TopicPartition, i16>,
    ) -> Outcome {
        if rejected.is_empty() {
            return Ok(());
        }
        let code = rejected.values().find(|code| !groups::is_in_use(**code));
        check(
            format_args!("failed to commit the offsets of group {group}"),
            *code.unwrap_or(&0),
            None,
        )?;
        let own = self.destination.list_consumer_group_offsets(group).await?;
        let mut ahead = None;
        for (name, commit) in commits {
            let own = own.get(name).map(|it| it.offset);
            let wanted = commit.offset;
            let state = format!(
                "clients have used group {group} on the destination: its offset of {name} is {}, but {wanted} on the source",
                own.map_or("missing".to_owned(), |it| it.to_string())
            );
            if own < Some(wanted) {
                return Err(failed(format_args!(
                    "{state}; stop them and delete that offset, or leave the group out with --groups"
                )));
            } else if own > Some(wanted) {
                ahead.get_or_insert(state);
            }
        }
        self.report.warnings.extend(ahead.map(|state| {
            format!("{state}; its offsets on the destination are kept, which is correct if the group has moved before \
                its producers")
        }));
        Ok(())
    }
}

async fn may_have_records(
    source: &mut Cluster,
    name: &TopicPartition,
    mut offsets: Range<i64>,
) -> Outcome<bool> {
    let (_, leader) = Leader::find(source, name).await?;
    let mut is_found = false;
    while !is_found && !offsets.is_empty() {
        let next = batches::fetch_records(source, name, leader, offsets.start, &mut |record| {
            is_found |= offsets.contains(&record.offset.0);
            Ok(())
        })
        .await?;
        // A fetch without progress does not show that the offsets are empty.
        is_found |= next == offsets.start;
        offsets.start = next;
    }
    Ok(is_found)
}

async fn list_all(
    cluster: &mut Cluster,
    topics: &TopicSelection,
    bound: Bound,
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    retry_until(cluster.deadline(), async || {
        let layout = Layout::read(cluster, topics).await?;
        offsets::list(cluster, layout.partitions(), bound).await.all()
    })
    .await
}
