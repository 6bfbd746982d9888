//! Combines the options and client properties of `topic consume`.

use std::collections::BTreeSet;

use super::{Args, position};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::commands::topic::properties::{PropertyArgs, agreed};
use crate::failure::{Failure, Outcome};
use crate::io::consume::{ConsumerSettings, ReadOptions, Start, Stop, Subscription};
use crate::pattern::Pattern;
use crate::properties::Properties;

pub(super) fn read_options(
    args: &Args,
    given: &mut PropertyArgs,
    file: &Properties,
) -> Outcome<ReadOptions> {
    let file_has = |key, value| file.first(&[key]).is_some_and(|it| it.eq_ignore_ascii_case(value));
    let mut settings = ConsumerSettings { end: args.until, ..consumer_settings(given)? };
    if !given.flag("enable.auto.commit")?.unwrap_or(!file_has("enable.auto.commit", "false")) {
        settings.commit_interval = None;
    }
    let reset = given
        .choice("auto.offset.reset", &[("earliest", Start::Earliest), ("latest", Start::Latest)])?;
    if reset == Some(Start::Latest) {
        settings.fetch.reset = Some(OffsetSpec::Latest);
    }
    let reset = agreed(
        "--from-beginning and auto.offset.reset",
        args.from_beginning.then_some(Start::Earliest),
        reset,
    )?;
    let start = args.from.or(reset).unwrap_or(Start::Earliest);
    if args.until.is_some_and(|end| position::is_reversed(start, end)) {
        return Err(Failure::Usage("--until is before --from; swap them".to_owned()));
    }
    let level = given
        .choice("isolation.level", &[("read_committed", true), ("read_uncommitted", false)])?;
    let is_committed =
        agreed("--read-committed and isolation.level", args.read_committed.then_some(true), level)?;
    let group = agreed("--group and group.id", args.group.clone(), given.text("group.id"))?;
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
        isolation: match is_committed.unwrap_or(file_has("isolation.level", "read_committed")) {
            true => IsolationLevel::ReadCommitted,
            false => IsolationLevel::ReadUncommitted,
        },
        group,
        settings,
    })
}

fn consumer_settings(given: &mut PropertyArgs) -> Outcome<ConsumerSettings> {
    let mut settings = ConsumerSettings::default();
    given.set_number("fetch.min.bytes", &mut settings.fetch.bytes_min)?;
    given.set_number("fetch.max.bytes", &mut settings.fetch.bytes_max)?;
    given.set_number("max.partition.fetch.bytes", &mut settings.fetch.partition_bytes_max)?;
    given.set_millis("fetch.max.wait.ms", &mut settings.fetch_wait)?;
    given.set_millis("metadata.max.age.ms", &mut settings.metadata_age_max)?;
    given.set_millis("session.timeout.ms", &mut settings.member.session_timeout)?;
    given.set_millis("heartbeat.interval.ms", &mut settings.member.heartbeat_interval)?;
    given.set_millis("max.poll.interval.ms", &mut settings.member.rebalance_timeout)?;
    if settings.member.heartbeat_interval >= settings.member.session_timeout {
        return Err(Failure::Usage(
            "heartbeat.interval.ms must be less than session.timeout.ms".to_owned(),
        ));
    }
    settings.member.instance_id = given.text("group.instance.id").map(Into::into);
    settings.commit_interval =
        given.millis("auto.commit.interval.ms")?.or(settings.commit_interval);
    settings.includes_internal = given.flag("exclude.internal.topics")? == Some(false);
    Ok(settings)
}
