//! Combines the options and client properties of `topic consume`.

use std::collections::BTreeSet;

use super::{Args, Isolation, position};
use crate::client::Cluster;
use crate::client::admin::offsets::IsolationLevel;
use crate::client::advice::OTTLA;
use crate::commands::topic::properties::{PropertyArgs, agreed};
use crate::failure::{Failure, Outcome, print_error};
use crate::io::consume::{ConsumerSettings, ReadOptions, Start, Stop, Subscription};
use crate::pattern::Pattern;
use crate::properties::Properties;

pub(super) fn read_options(
    args: &Args,
    given: &mut PropertyArgs,
    file: &Properties,
) -> Outcome<ReadOptions> {
    let file_has = |key, value| file.first(&[key]).is_some_and(|it| it.eq_ignore_ascii_case(value));
    given.set_default("auto.offset.reset", "earliest");
    let Isolation { read_committed, read_uncommitted } = args.isolation;
    let is_uncommitted =
        read_uncommitted || (!read_committed && file_has("isolation.level", "read_uncommitted"));
    let level = if is_uncommitted { "read_uncommitted" } else { "read_committed" };
    given.set_default("isolation.level", level);
    let named = given.values().text("group.id").map(str::to_owned);
    let group = agreed("--group and group.id", args.group.clone(), named)?;
    if let Some(group) = &group {
        given.set_default("group.id", group);
        if file_has("enable.auto.commit", "false") {
            given.set_default("enable.auto.commit", "false");
        }
    }
    let values = given.values();
    let (reset, isolation) = (values.start()?, values.isolation());
    let beginning = args.from_beginning.then_some(Start::Earliest);
    agreed("--from-beginning and auto.offset.reset", beginning, Some(reset))?;
    let committed = read_committed.then_some(IsolationLevel::ReadCommitted);
    agreed("--read-committed and isolation.level", committed, Some(isolation))?;
    let uncommitted = read_uncommitted.then_some(IsolationLevel::ReadUncommitted);
    agreed("--read-uncommitted and isolation.level", uncommitted, Some(isolation))?;
    let mut settings = ConsumerSettings { end: args.until, ..values.consumer()? };
    settings.fetch.tracks_transactions = true;
    settings.requires_commit &= args.from.is_none();
    let start = args.from.unwrap_or(reset);
    if args.until.is_some_and(|end| position::is_reversed(start, end)) {
        return Err(Failure::Usage("--until is before --from; swap them".to_owned()));
    }
    // That protocol assigns partitions gradually, so a member cannot tell when it has read all of its own.
    if group.is_some() && settings.member.is_consumer_protocol && !args.follow {
        return Err(Failure::Usage("group.protocol=consumer requires --follow".to_owned()));
    }
    if group.is_some() && !args.partitions.is_empty() {
        return Err(Failure::Usage("group.id cannot be combined with --partition".to_owned()));
    }
    Ok(ReadOptions {
        subscription: match &args.topics.matching {
            Some(pattern) => Subscription::Pattern(Pattern::new(pattern)?),
            None => Subscription::Topics(
                BTreeSet::from_iter(args.topics.topic.clone()).into_iter().collect(),
            ),
        },
        partitions: args.partitions.clone(),
        start,
        stop: if args.follow { Stop::Never } else { Stop::AtEnds },
        isolation,
        group,
        settings,
    })
}

/// Warns if the group's committed offsets override the requested start position.
pub(super) async fn check_start(
    args: &Args,
    reading: &ReadOptions,
    cluster: &mut Cluster,
) -> Outcome {
    let has_start = args.from.is_some() || args.from_beginning;
    if !has_start {
        return Ok(());
    }
    let Some(group) = &reading.group else { return Ok(()) };
    let committed = match cluster.list_consumer_group_offsets(group).await {
        Err(failure) if failure.is_not_found() => return Ok(()),
        committed => committed?,
    };
    let topics = match &reading.subscription {
        Subscription::Topics(names) => names.clone(),
        Subscription::Pattern(pattern) => {
            cluster.matching_topics(pattern).await.unwrap_or_default()
        }
    };
    let count = committed.keys().filter(|partition| topics.contains(&partition.topic)).count();
    if count > 0 {
        print_error(format_args!(
            "ottla: warning: the start position has no effect on {count} partition(s) in which group \
             {group} has committed offsets; to change those, run `{OTTLA} group reset`"
        ));
    }
    Ok(())
}
