//! Judges each lagging partition, and describes the partitions that share a cause together.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::evidence::{Lagging, NextRecord, RECENT_MS};
use super::{LagCause, Observed, RecordPosition};
use crate::admin::groups::{Group, GroupMember};
use crate::admin::share_waiting::backoff_cause;
use crate::admin::transactions::ActiveProducer;
use crate::advice::{OTTLA, operands};
use crate::time::show_duration;
use crate::{TopicPartition, now_millis};

/// The most stuck partitions, transactions and throttled members that get a cause of their own.
const NAMED_MAX: usize = 3;
/// A younger transaction is an ordinary one.
const TRANSACTION_MS_MIN: i64 = 5_000;
/// A consumer that needs less time for its lag keeps up, whatever the records' timestamps are.
const BACKLOG_SECONDS_MIN: f64 = 15.0;
/// A consumer catches up only if it is this much faster than the producers.
const CATCH_UP_FACTOR: f64 = 1.1;
/// How long an expired acquisition lock counts as a cause.
const EXPIRY_RECENT_MS: i64 = 300_000;
const FREQUENT_REBALANCES: i32 = 3;
const REBALANCING: [&str; 4] =
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// A member with this share of the lag counts as slower than the others.
const SLOW_PERCENT: i128 = 80;

/// Why a partition has lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The lag is that of ordinary activity.
    Current,
    Transaction,
    Uncommitted,
    Unassigned,
    Stuck(i64),
    /// The partition has a member and its offset has not changed for a minute, but the next record was not examined.
    Unchanged,
    TooSlow,
    CatchingUp,
    Unknown,
}

/// All evidence about one group.
pub(super) struct Diagnosis<'a> {
    pub(super) group: &'a Group,
    pub(super) observed: &'a Observed,
    pub(super) lagging: &'a [Lagging<'a>],
    pub(super) has_rows: bool,
}

type Partitions<'a> = Vec<&'a Lagging<'a>>;

impl<'a> Diagnosis<'a> {
    pub(super) fn causes(&self) -> Vec<LagCause> {
        let offline = self.observed.offline.iter().map(|(partitions, why)| {
            cause("node", format!("{} cannot be read: {why}", abbreviate(partitions.iter())))
        });
        let mut causes: Vec<_> = offline.chain(self.stuck()).collect();
        causes.extend(self.expired_locks().into_iter().chain(self.unwritten_dead_letters()));
        causes.extend(backoff_cause(&self.observed.waiting));
        causes.extend(
            self.with(&[Verdict::Transaction]).into_iter().take(NAMED_MAX).map(transaction),
        );
        causes.extend(self.throttles());
        causes.extend(self.uncommitted());
        let of_group = self.rebalance().into_iter().chain(self.nobody());
        causes.extend(of_group.chain(self.unassigned()).chain(self.slow_member()));
        causes.extend(self.too_slow().into_iter().chain(self.catching_up()));
        let is_explained = |it: &LagCause| ["nobody", "rebalance"].contains(&it.name);
        if !causes.iter().any(is_explained) {
            causes.extend(self.unknown());
        }
        causes
    }

    fn judge(&self, partition: &Lagging<'_>) -> Verdict {
        let Some(position) = partition.position() else { return Verdict::Uncommitted };
        // `None` if the start of the recent records is unknown.
        let has_old_records = partition.recent_start.map(|start| start > position);
        if partition.is_at_transaction() {
            let is_long = match &partition.transaction {
                Some(transaction) => transaction_age_ms(transaction) >= TRANSACTION_MS_MIN,
                None => has_old_records == Some(true),
            };
            return if is_long { Verdict::Transaction } else { Verdict::Current };
        }
        let should_be_assigned = self.group.state == "Stable" && self.group.kind != "share";
        if should_be_assigned && partition.row.member.is_none() {
            return Verdict::Unassigned;
        }
        if let NextRecord::Overdue(offset) = partition.next {
            return Verdict::Stuck(offset);
        }
        let has_no_due_record = matches!(partition.next, NextRecord::NotDue | NextRecord::Absent);
        if has_no_due_record || has_old_records == Some(false) {
            return Verdict::Current;
        }
        let has_member_without_progress = partition.is_unchanged();
        if has_member_without_progress {
            return Verdict::Unchanged;
        }
        if has_old_records.is_none() {
            return Verdict::Unknown;
        }
        judge_pace(partition)
    }

    fn with(&self, verdicts: &[Verdict]) -> Partitions<'a> {
        self.lagging.iter().filter(|one| verdicts.contains(&self.judge(one))).collect()
    }

    fn stuck(&self) -> Vec<LagCause> {
        let (mut causes, mut others) = (Vec::new(), self.with(&[Verdict::Unchanged]));
        for one in self.lagging {
            let (Verdict::Stuck(offset), Some(member)) = (self.judge(one), &one.row.member) else {
                continue;
            };
            if causes.len() == NAMED_MAX {
                others.push(one);
                continue;
            }
            let partition = one.row.partition.clone();
            let message = format!(
                "{} seems stuck at offset {offset} of {partition}: the committed offset has not changed for {}, \
                 with a lag of {}. If the member has just started, check again after its first commit",
                name(member),
                show_duration(one.commits.map_or(0, |it| it.age_ms)),
                lag(one)
            );
            causes.push(LagCause {
                name: "member",
                message,
                record: Some(RecordPosition { partition, offset }),
            });
        }
        causes.extend(summary_with_record("member", &others, |names| {
            format!("the committed offset has not changed for a minute in {names}")
        }));
        causes
    }

    fn expired_locks(&self) -> Option<LagCause> {
        let partitions: Partitions<'_> = self.lagging.iter().filter(|it| has_expiry(it)).collect();
        let reports = || partitions.iter().filter_map(|one| one.deliveries);
        summary("locks", &partitions, |names| {
            format!(
                "{} acquisition lock(s) have expired in {names}, the latest {} ago, so those tasks run again; raise \
                 the group's share.record.lock.duration.ms, or set ottla.share.acquire.mode=record_limit and a \
                 lower max.poll.records",
                reports().map(|it| it.expired_locks).fold(0, i64::saturating_add),
                show_duration(reports().filter_map(|it| it.last_expiry_ms).min().unwrap_or(0))
            )
        })
    }

    fn unwritten_dead_letters(&self) -> Option<LagCause> {
        let mut partitions = self.with(&[Verdict::Unknown]);
        partitions.retain(|one| awaits_dead_letters(one));
        summary("dead-letters", &partitions, |names| {
            format!(
                "delivery in {names} waits until dead letters are written; run `{OTTLA} cluster health`"
            )
        })
    }

    fn is_throttled(&self, one: &Lagging<'_>) -> bool {
        one.row.member.as_ref().is_some_and(|it| self.observed.throttled.contains(&it.id))
    }

    fn throttles(&self) -> impl Iterator<Item = LagCause> {
        // The members of a share group have no partitions of their own.
        let has_lag = |member: &GroupMember| {
            self.lagging
                .iter()
                .any(|one| one.row.member.as_ref().is_none_or(|it| it.id == member.id))
        };
        let members = self
            .group
            .members
            .iter()
            .filter(move |it| self.observed.throttled.contains(&it.id) && has_lag(it));
        members.take(NAMED_MAX).map(|member| {
            cause(
                "throttle",
                format!(
                    "a quota throttles {}; run `{OTTLA} quota list` to see the quotas",
                    name(member)
                ),
            )
        })
    }

    fn uncommitted(&self) -> Option<LagCause> {
        let partitions = self.with(&[Verdict::Uncommitted]);
        let member = partitions.first()?.row.member.as_ref()?;
        summary_with_record("uncommitted", &partitions, |names| {
            format!(
                "the group has no committed offset in {names}, so the lag counts from the log start: {} is \
                 stuck before its first commit, does not commit, or started at the log end",
                name(member)
            )
        })
    }

    fn rebalance(&self) -> Option<LagCause> {
        let (changes, seconds) = self.observed.epoch_changes;
        let is_behind = self.lagging.iter().any(|one| self.judge(one) != Verdict::Current);
        // A rebalance hides the assignments, so a group without commits has no rows.
        let message = if self.lagging.is_empty() && self.has_rows {
            return None;
        } else if changes >= FREQUENT_REBALANCES && is_behind {
            format!(
                "group membership changed {changes} times in the last {}, and each rebalance interrupts \
                 consumption; look for members that restart or time out (max.poll.interval.ms, session.timeout.ms)",
                show_duration(seconds * 1000)
            )
        } else if REBALANCING.contains(&self.group.state.as_str()) {
            "the group is rebalancing".to_owned()
        } else {
            return None;
        };
        Some(cause("rebalance", message))
    }

    fn nobody(&self) -> Option<LagCause> {
        if !self.group.members.is_empty() {
            return None;
        }
        let all: Partitions<'_> = self.lagging.iter().collect();
        let mut found =
            summary_with_record("nobody", &all, |_| "the group has no active members".to_owned())?;
        // On a broker that reports no deliveries, a share group's start offset trails its acknowledgements.
        if self.group.kind == "share" && all.iter().any(|partition| partition.deliveries.is_none())
        {
            found.record = None;
        }
        Some(found)
    }

    fn unassigned(&self) -> Option<LagCause> {
        summary("unassigned", &self.with(&[Verdict::Unassigned]), |names| {
            format!("no member is assigned {names}; check the members' subscriptions")
        })
    }

    /// Compares only the partitions that no record or transaction blocks.
    fn slow_member(&self) -> Option<LagCause> {
        let behind = [Verdict::TooSlow, Verdict::CatchingUp, Verdict::Unknown];
        let mut by_member: BTreeMap<&str, Partitions<'_>> = BTreeMap::new();
        for one in self.with(&behind).into_iter().filter(|one| one.recent_start.is_some()) {
            by_member.entry(&one.row.member.as_ref()?.id).or_default().push(one);
        }
        let worst = by_member.into_values().max_by_key(|own| total(own))?;
        let member = worst.first()?.row.member.as_ref()?;
        let own = total(&worst);
        let all = total(&self.with(&behind)) + total(&self.with(&[Verdict::Current]));
        let assigned = self.group.members.iter().filter(|member| !member.partitions.is_empty());
        let has_peers = assigned.count() > 1 && self.group.kind != "share";
        if !has_peers || own * 100 < all * SLOW_PERCENT {
            return None;
        }
        summary("member", &worst, |names| {
            format!(
                "{} is slower than the others, or has busier partitions: it has a lag of {own} in {names}",
                name(member)
            )
        })
    }

    fn too_slow(&self) -> Option<LagCause> {
        let partitions = self.with(&[Verdict::TooSlow]);
        let owners: BTreeSet<_> =
            partitions.iter().filter_map(|one| Some(&one.row.member.as_ref()?.id)).collect();
        let can_spread =
            self.group.members.iter().any(|it| owners.contains(&it.id) && it.partitions.len() > 1);
        let advice = if partitions.iter().all(|one| self.is_throttled(one)) {
            "raise the quota"
        } else if can_spread {
            "speed up the processing, roll back a slow deployment, or add consumers, up to one per partition"
        } else {
            "speed up the processing, or roll back a slow deployment; more consumers cannot help, because each has one partition"
        };
        summary("pace", &partitions, |names| {
            let (consumed, produced) = rates(&partitions);
            format!(
                "the consumers do not catch up in {names}: they commit {consumed:.1} records/s, and producers \
                 write {produced:.1}; {advice}"
            )
        })
    }

    fn catching_up(&self) -> Option<LagCause> {
        let partitions = self.with(&[Verdict::CatchingUp]);
        summary("backlog", &partitions, |names| {
            let (consumed, produced) = rates(&partitions);
            format!(
                "the consumers work through a backlog in {names} at {consumed:.1} records/s; records with a current \
                 timestamp arrive at {produced:.1}/s"
            )
        })
    }

    fn unknown(&self) -> Option<LagCause> {
        let mut partitions = self.with(&[Verdict::Unknown]);
        let is_waiting = |one: &Lagging<'_>| {
            let waiting = self.observed.waiting.get(&one.row.partition);
            waiting.is_some_and(|it| it.holds_window || it.count >= lag(one))
        };
        partitions.retain(|one| {
            !(self.is_throttled(one)
                || is_waiting(one)
                || has_expiry(one)
                || awaits_dead_letters(one))
        });
        summary("unknown", &partitions, |names| {
            format!(
                "the cause of the lag in {names} is unknown; check again in a minute, and read the consumers' logs"
            )
        })
    }
}

/// Compares the rates of the consumer and the producers in a partition that has a backlog of old records.
fn judge_pace(partition: &Lagging<'_>) -> Verdict {
    let Some(commits) = partition.commits.filter(|commits| commits.rate > 0.0) else {
        return Verdict::Unknown;
    };
    // The lag counts from the last commit, so the time since then is deducted: the consumer may have kept its rate.
    let backlog_seconds = lag(partition) as f64 / commits.rate - commits.age_ms as f64 / 1000.0;
    if backlog_seconds < BACKLOG_SECONDS_MIN {
        return Verdict::Current;
    }
    // The rate describes the past if the commits have ceased.
    if commits.age_ms > RECENT_MS {
        return Verdict::Unknown;
    }
    if commits.rate > produce_rate(partition) * CATCH_UP_FACTOR {
        Verdict::CatchingUp
    } else {
        Verdict::TooSlow
    }
}

fn has_expiry(one: &Lagging<'_>) -> bool {
    one.deliveries.and_then(|it| it.last_expiry_ms).is_some_and(|ms| ms < EXPIRY_RECENT_MS)
}

/// Whether the members hold no record, while dead letters are unwritten.
fn awaits_dead_letters(one: &Lagging<'_>) -> bool {
    one.deliveries.is_some_and(|it| it.unwritten_dead_letters > 0 && it.in_flight == 0)
}

fn transaction(one: &Lagging<'_>) -> LagCause {
    let partition = &one.row.partition;
    let Some(found @ ActiveProducer { producer, transaction, .. }) = &one.transaction else {
        return cause(
            "transaction",
            format!(
                "an open transaction blocks read_committed consumers in {partition}; run `{OTTLA} txn list`"
            ),
        );
    };
    let (start, id) = (producer.current_txn_start_offset, producer.producer_id);
    let owner = match transaction {
        Some(known) => format!("{:?} (producer {id})", &*known.transactional_id),
        None => format!("producer {id}"),
    };
    let target = format!("{}:{}", partition.topic, partition.partition);
    let arguments = format!("--start-offset {start} {}", operands(&[&target]));
    let end = if found.is_hanging() {
        format!(
            "It is a hanging transaction that no coordinator will end; abort it with `{OTTLA} txn abort {arguments}`"
        )
    } else {
        "Consumers with isolation.level=read_committed wait until it ends".to_owned()
    };
    let age = show_duration(transaction_age_ms(found));
    cause(
        "transaction",
        format!(
            "an open transaction of {owner} has blocked {partition} at offset {start} for {age}. {end}"
        ),
    )
}

fn transaction_age_ms(found: &ActiveProducer) -> i64 {
    let begun = found.transaction.as_ref().map(|known| known.transaction_start_time_ms);
    now_millis()
        .saturating_sub(begun.filter(|begun| *begun >= 0).unwrap_or(found.producer.last_timestamp))
}

const fn cause(name: &'static str, message: String) -> LagCause {
    LagCause { name, message, record: None }
}

/// One cause for all `partitions`, if there are any.
fn summary(
    name: &'static str,
    partitions: &[&Lagging<'_>],
    message: impl FnOnce(String) -> String,
) -> Option<LagCause> {
    (!partitions.is_empty())
        .then(|| cause(name, message(abbreviate(partitions.iter().map(|it| &it.row.partition)))))
}

/// Like [`summary`], with the next record of the partition with the highest lag.
fn summary_with_record(
    name: &'static str,
    partitions: &[&Lagging<'_>],
    message: impl FnOnce(String) -> String,
) -> Option<LagCause> {
    let rows: Vec<_> = partitions.iter().map(|it| it.row).collect();
    Some(LagCause {
        record: RecordPosition::most_lagging(&rows),
        ..summary(name, partitions, message)?
    })
}

fn lag(one: &Lagging<'_>) -> i64 {
    one.row.lag().unwrap_or(0)
}

fn total(partitions: &[&Lagging<'_>]) -> i128 {
    partitions.iter().map(|one| i128::from(lag(one))).sum()
}

fn produce_rate(one: &Lagging<'_>) -> f64 {
    let recent = one.row.end.zip(one.recent_start).map_or(0, |(end, start)| (end - start).max(0));
    recent as f64 * 1000.0 / RECENT_MS as f64
}

/// The records per second that are consumed and produced.
fn rates(partitions: &[&Lagging<'_>]) -> (f64, f64) {
    let consumed = partitions.iter().filter_map(|one| one.commits).map(|it| it.rate).sum();
    (consumed, partitions.iter().map(|one| produce_rate(one)).sum())
}

fn name(member: &GroupMember) -> impl Display {
    format!("member {:?} at {}", member.client_id, member.host.trim_start_matches('/'))
}

fn abbreviate<'a>(mut partitions: impl ExactSizeIterator<Item = &'a TopicPartition>) -> String {
    match (partitions.next(), partitions.len(), partitions.next()) {
        (Some(first), 1, Some(second)) => format!("{first} and {second}"),
        (Some(first), 0, _) => first.to_string(),
        (Some(first), others, _) => format!("{first} and {others} more partitions"),
        (None, ..) => String::new(),
    }
}
