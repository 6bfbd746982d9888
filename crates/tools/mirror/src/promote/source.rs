//! Checks that no client uses the topics on the source.

use std::collections::BTreeMap;

use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, TopicPartition, is_retriable, retry_until};
use ottla_protocol::ErrorCode;

use crate::groups::{Commits, Listing, Query, is_share_group, name_some};
use crate::inventory::Topic;
use crate::layout::Layout;
use crate::members;
use crate::offsets::{self, Bound};

/// The source's topics at a time without an open transaction or a group member.
pub(super) struct IdleSource {
    pub(super) ends: BTreeMap<TopicPartition, i64>,
    pub(super) offsets: BTreeMap<String, Commits>,
    /// The groups whose offsets the user may not read.
    pub(super) denied: Vec<String>,
    /// The selected share groups, whatever their topics.
    pub(super) share_groups: Vec<String>,
    /// Why groups or records may be left behind.
    pub(super) losses: Vec<String>,
}

impl IdleSource {
    pub(super) async fn read(
        source: &mut Cluster,
        topics: &BTreeMap<String, Topic>,
        query: Query<'_>,
    ) -> Outcome<Self> {
        retry_until(source.deadline(), async || {
            let layout = Layout::read(source, query.topics).await?;
            for (name, topic) in topics {
                topic.origin.check(&layout, name)?;
            }
            let ends = stable_ends(source, &layout).await?;
            let unchecked = check_log_ends(source, &layout, &ends).await?;
            let listing = list_groups(source, query).await?;
            let hidden = check_no_members(source, &listing, query).await?;
            let share_groups = listing.groups.iter().filter(|(_, it)| is_share_group(it));
            let share_groups = share_groups.map(|(_, it)| it.group_id.to_string()).collect();
            let doubt = listing.doubt.as_ref().map(|it| {
                format!("source: {it}; grant Describe on that topic, or wait for the brokers")
            });
            let losses =
                [doubt, listing.denial(), hidden, unchecked].into_iter().flatten().collect();
            let Listing { offsets, denied, .. } = listing;
            Ok(Self { ends, offsets, denied, share_groups, losses })
        })
        .await
    }

    pub(super) fn check_unchanged_since(&self, earlier: &Self) -> Outcome {
        if let Some((name, end)) =
            self.ends.iter().find(|(name, end)| earlier.ends.get(name) != Some(end))
        {
            let before = earlier.ends.get(name).unwrap_or(&0);
            return Err(failed(format_args!(
                "the source's end offset of {name} moved from {before} to {end}; stop its producers, and repeat the command"
            )));
        }
        match self.offsets.iter().find(|(id, commits)| earlier.offsets.get(*id) != Some(commits)) {
            Some((id, _)) => Err(failed(format_args!(
                "group {id} still commits offsets on the source; stop its consumers, and repeat the command"
            ))),
            None => Ok(()),
        }
    }
}

async fn stable_ends(
    source: &mut Cluster,
    layout: &Layout,
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    let ends = offsets::list(source, layout.partitions(), Bound::HighWatermark).await.all()?;
    let stable = offsets::list(source, layout.partitions(), Bound::LastStable).await.all()?;
    match stable.iter().find(|(name, stable)| ends.get(name) > Some(stable)) {
        Some((name, offset)) => Err(failed(format_args!(
            "{name} has an open transaction on the source, at offset {offset}; stop its producer, wait for the \
             transaction to end, and repeat the command"
        ))),
        None => Ok(ends),
    }
}

/// With too few in-sync replicas, the high watermark hides writes with `acks=1`. Describes that loss if the source
/// rejects the lookup, as one that is not Apache Kafka may.
async fn check_log_ends(
    source: &mut Cluster,
    layout: &Layout,
    high_watermarks: &BTreeMap<TopicPartition, i64>,
) -> Outcome<Option<String>> {
    let log_ends = offsets::list(source, layout.partitions(), Bound::LogEnd).await;
    let mut warning = None;
    for (name, end) in high_watermarks {
        match log_ends.get(name) {
            Ok(log_end) if log_end <= *end => {}
            Ok(_) => {
                return Err(failed(format_args!(
                    "the source's end offset of {name} has moved beyond its high watermark {end}; stop its \
                     producers, check its in-sync replicas, and repeat the command"
                )));
            }
            Err(failure) if is_retriable(&failure) => return Err(failure),
            Err(failure) => {
                warning = Some(format!(
                    "the source may have records beyond the high watermark of {name}: {failure}"
                ));
            }
        }
    }
    Ok(warning)
}

async fn list_groups(source: &mut Cluster, query: Query<'_>) -> Outcome<Listing> {
    let mut listing = Listing::read(source, query).await;
    if let Some(failure) = listing.failures.pop() {
        return Err(match failure.code() {
            Some(ErrorCode::UnstableOffsetCommit) => failed(format_args!(
                "{failure}; wait for its open transaction on the source to end, and repeat the command"
            )),
            _ => failure,
        });
    }
    if let Some(unmatched) = listing.describe_unmatched(query.groups) {
        return Err(failed(format_args!(
            "{unmatched}; correct it, or pass --no-groups to promote without group offsets"
        )));
    }
    Ok(listing)
}

/// Fails if a group with members has offsets on the topics, or is assigned one. Describes the groups
/// without such offsets whose assignment ACLs hide.
async fn check_no_members(
    source: &mut Cluster,
    listing: &Listing,
    query: Query<'_>,
) -> Outcome<Option<String>> {
    let mut hidden = Vec::new();
    for (id, members) in members::describe(source, &listing.groups).await? {
        let mut uses_topics = listing.offsets.contains_key(&id);
        for topic in &members.topics {
            uses_topics |= query.topics.contains(topic)?;
        }
        if uses_topics && members.count != Some(0) {
            let count = members.count.map_or("members".to_owned(), |it| format!("{it} member(s)"));
            return Err(failed(format_args!(
                "group {id} still has {count} on the source; stop them, and repeat the command. Static members \
                 and Streams applications stay in their group until their session times out"
            )));
        }
        hidden.extend(members.count.is_none().then_some(id));
    }
    Ok(name_some(&hidden).map(|groups| {
        format!(
            "group {groups} has members on the source, and ACLs hide whether they read these topics; grant \
             Describe on that group and on its topics, or select the groups with --groups"
        )
    }))
}
