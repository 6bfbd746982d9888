//! Diagnoses why a group has consumer lag.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_broker::observability::names::shortened;
use ottla_client::admin::groups::{Group, GroupMember};
use ottla_client::admin::share_waiting::{WaitingByPartition, backoff_finding};
use ottla_client::admin::stuck::{Finding, RecordPosition};
use ottla_client::admin::transactions::ActiveProducer;
use ottla_client::failure::Outcome;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::Context;
use super::group::Position;
use super::health::{Degraded, degradation, describe_replicas};
use crate::api::{LagCause, RecordAt};
use crate::cluster::ByNode;
use crate::reports::clients::ClientReport;
use crate::reports::groups::{Commit, GroupReport};

/// The maximum number of partitions whose open transactions are looked up.
const TRANSACTIONS_MAX: usize = 20;
/// A member with lag counts as stuck after this long without an offset commit.
const STUCK_MS: i64 = 60_000;
/// A client counts as throttled for this long after its latest quota throttle ended.
const THROTTLED_MS: i64 = 10_000;
/// This many epoch changes within [`crate::cluster::EPOCH_WINDOW_MS`] count as a cause of lag.
const FREQUENT_REBALANCES: i32 = 3;
/// A member with at least this share of the group's lag counts as slower than the others.
const SLOW_SHARE: f64 = 0.8;
/// The time limit of a lookup that only adds detail.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

impl LagCause {
    const fn new(cause: &'static str, message: String) -> Self {
        Self { cause, message, record: None }
    }

    fn about(cause: &'static str, finding: Finding) -> Self {
        Self::new(cause, finding.message).at(Some(finding.record))
    }

    fn at(self, record: Option<RecordPosition>) -> Self {
        let record = record.map(|RecordPosition { partition, offset }| RecordAt {
            topic: partition.topic,
            partition: partition.partition,
            offset,
        });
        Self { record, ..self }
    }
}

/// Returns `None` if a lookup fails or takes too long, so that the page still shows the rest.
pub(super) async fn optional<T>(lookup: impl Future<Output = Outcome<T>>) -> Option<T> {
    tokio::time::timeout(OPTIONAL_TIMEOUT, lookup).await.ok()?.ok()
}

/// The data that the diagnosis of a group is based on.
struct Evidence<'a> {
    group: &'a Group,
    partitions: &'a [Position],
    now: i64,
    stuck: Vec<Finding>,
    backoff: Option<Finding>,
    transactions: Vec<ActiveProducer>,
    clients: Vec<ClientReport>,
    commits: Vec<Commit>,
    /// The number of group epoch changes, and the length in seconds of the period observed.
    changes: (i32, i64),
    /// The increase of the lag in records, and the length in seconds of the period observed.
    growth: Option<(i64, f64)>,
}

/// Finds the causes of a group's lag, the most significant first.
pub(super) async fn find(
    ctx: Context<'_>,
    kafka: &mut Kafka,
    group: &Group,
    partitions: &[Position],
    waiting: &WaitingByPartition,
) -> Vec<LagCause> {
    let cluster = &ctx.console.cluster;
    let mut causes = offline_partitions(ctx, partitions);
    let blocked: Vec<TopicPartition> = partitions
        .iter()
        .filter(|entry| is_blocked_by_transaction(entry))
        .take(TRANSACTIONS_MAX)
        .map(|entry| entry.row.partition.clone())
        .collect();
    let transactions = match blocked.is_empty() {
        true => Vec::new(),
        // If the lookup is denied or fails, the caller still gets the other causes.
        false => kafka.describe_producers(&blocked, None, true).await.unwrap_or_default(),
    };
    let clients = cluster.clients().await;
    let clients: Vec<ClientReport> = clients.into_values().flatten().flatten().collect();
    let commits = cluster.commits(BrokerId(group.coordinator), &group.id).await;
    let samples = cluster.groups().await;
    let lag_in = |reports: &ByNode<Vec<GroupReport>>| {
        let mut all = reports.values().flatten().flatten();
        all.find(|one| one.id == group.id && one.unknown_lag_partitions == 0).map(|one| one.lag)
    };
    let before = samples.before.as_ref().and_then(|(old, seconds)| Some((lag_in(old)?, *seconds)));
    let growth = lag_in(&samples.latest).zip(before);
    let rows: Vec<_> = partitions.iter().map(|entry| &entry.row).collect();
    let evidence = Evidence {
        stuck: optional(kafka.find_stuck(group, &rows)).await.unwrap_or_default(),
        backoff: backoff_finding(waiting),
        group,
        partitions,
        now: cluster.broker.env().now().wall.0,
        transactions,
        clients,
        commits,
        changes: cluster.epoch_changes(&group.id),
        growth: growth.map(|(now, (then, seconds))| (now - then, seconds)),
    };
    causes.extend(evidence.causes());
    causes
}

/// Reports the group's offline partitions, as one cause for each set of replicas.
fn offline_partitions(ctx: Context<'_>, partitions: &[Position]) -> Vec<LagCause> {
    let image = ctx.console.cluster.broker.image();
    let mut by_replicas: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for entry in partitions {
        let TopicPartition { topic, partition } = &entry.row.partition;
        let Some(topic) = image.topic(topic) else { continue };
        let Some(found) = topic.partition(PartitionIndex(*partition)) else { continue };
        if let Some(Degraded::Offline(nodes)) = degradation(&image, found) {
            by_replicas.entry(nodes).or_default().push(entry.row.partition.to_string());
        }
    }
    let causes = by_replicas.iter().map(|(nodes, names)| {
        let reason = describe_replicas(nodes, |id| image.is_alive(id));
        let message = format!("{} cannot be read: {reason}", abbreviate(names));
        LagCause::new("node", message)
    });
    causes.collect()
}

/// Whether the group has committed up to the last stable offset, where an open transaction begins.
fn is_blocked_by_transaction(entry: &Position) -> bool {
    let (Some(state), Some(committed)) = (&entry.state, &entry.row.committed) else {
        return false;
    };
    state.last_stable_offset < state.high_watermark && committed.offset == state.last_stable_offset
}

impl Evidence<'_> {
    fn causes(&self) -> Vec<LagCause> {
        let lag: i64 = self.partitions.iter().map(Position::lag).sum();
        let mut causes = Vec::new();
        if lag == 0 {
            return causes;
        }
        causes.extend(self.stuck.iter().map(|found| LagCause::about("member", found.clone())));
        causes.extend(self.backoff.clone().map(|found| LagCause::about("backoff", found)));
        causes.extend(self.transactions.iter().map(|found| self.transaction(found)));
        let members = &self.group.members;
        causes.extend(members.iter().filter_map(|member| self.throttle(member)));
        let changing = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
        let (changes, seconds) = self.changes;
        if changes >= FREQUENT_REBALANCES {
            let message = format!(
                "group membership changed {changes} times in the last {}, and each rebalance \
                 interrupts consumption; look for members that restart or time out \
                 (max.poll.interval.ms, session.timeout.ms)",
                format_duration(seconds * 1000)
            );
            causes.push(LagCause::new("rebalance", message));
        } else if changing.contains(&&*self.group.state) {
            let message =
                "the group is rebalancing: its members are waiting for each other".to_owned();
            causes.push(LagCause::new("rebalance", message));
        }
        if members.is_empty() {
            let message = "the group has no active members".to_owned();
            let rows: Vec<_> = self.partitions.iter().map(|entry| &entry.row).collect();
            // A share group's stored start offset trails its acknowledgements.
            let next = RecordPosition::most_lagging(&rows).filter(|_| self.group.kind != "share");
            causes.push(LagCause::new("nobody", message).at(next));
        }
        if causes.is_empty() {
            causes.extend(members.iter().filter_map(|member| self.member(member, lag)));
        }
        causes.extend(members.iter().filter_map(|member| self.uncommitted(member)));
        if let Some((growth, seconds)) = self.growth.filter(|(growth, _)| *growth > 0)
            && causes.is_empty()
        {
            let message = format!(
                "producers are faster than the consumers: lag grew by {growth} records in {}; add \
                 consumers, up to one per partition",
                format_duration((seconds * 1000.0) as i64)
            );
            causes.push(LagCause::new("pace", message));
        }
        causes
    }

    fn transaction(&self, found: &ActiveProducer) -> LagCause {
        let ActiveProducer { partition, producer, transaction } = found;
        let (start, id) = (producer.current_txn_start_offset, producer.producer_id);
        let owner = match transaction {
            Some(known) => format!("{:?} (producer {id})", &*known.transactional_id),
            None => format!("producer {id}"),
        };
        let begun = transaction.as_ref().map(|known| known.transaction_start_time_ms);
        let since = begun.filter(|begun| *begun >= 0).unwrap_or(producer.last_timestamp);
        let target = format!("{}:{}", partition.topic, partition.partition);
        let arguments = match target.starts_with('-') {
            true => format!("--start-offset {start} -- {target}"),
            false => format!("{target} --start-offset {start}"),
        };
        let end = match found.is_hanging() {
            true => format!(
                "It is a hanging transaction that no coordinator will end; abort it with `ottla \
                 txn abort {arguments}`"
            ),
            false => "Consumers with isolation.level=read_committed wait until it ends".to_owned(),
        };
        let age = format_duration(self.now - since);
        let message = format!(
            "an open transaction of {owner} has blocked {partition} at offset {start} for {age}. {end}"
        );
        LagCause::new("transaction", message)
    }

    fn throttle(&self, member: &GroupMember) -> Option<LagCause> {
        let host = member.host.trim_start_matches('/');
        let client_id = shortened(&member.client_id);
        let is_member = |ClientReport { connection: client, .. }: &&ClientReport| {
            let address = client.address.rsplit_once(':').map_or("", |(address, _)| address);
            client.client_id == client_id && address.trim_matches(['[', ']']) == host
        };
        let mut clients = self.clients.iter().filter(is_member);
        clients.find(|client| client.throttled_until > self.now - THROTTLED_MS)?;
        let name = name(member);
        let message = format!("a quota throttles {name}; run `ottla quota list` to see the quotas");
        Some(LagCause::new("throttle", message))
    }

    /// Reports a member whose partitions have records but no committed offset.
    fn uncommitted(&self, member: &GroupMember) -> Option<LagCause> {
        let lagging =
            self.partitions.iter().filter(|entry| entry.is_uncommitted && entry.lag() > 0);
        let assigned = lagging
            .filter(|entry| entry.row.member.as_ref().is_some_and(|owner| owner.id == member.id));
        let names: Vec<_> = assigned.clone().map(|entry| entry.row.partition.to_string()).collect();
        let worst = assigned.max_by_key(|entry| entry.lag())?;
        let partition = worst.row.partition.clone();
        let first =
            worst.state.map(|state| RecordPosition { partition, offset: state.log_start_offset });
        let message = format!(
            "{} has no committed offset in {}, so the lag counts from the log start: the member is \
             stuck before its first commit, does not commit, or started at the log end",
            name(member),
            abbreviate(&names)
        );
        Some(LagCause::new("uncommitted", message).at(first))
    }

    /// Reports a member that is stuck, or that has most of the group's lag.
    fn member(&self, member: &GroupMember, group_lag: i64) -> Option<LagCause> {
        let is_assigned = |entry: &&Position| {
            entry.row.member.as_ref().is_some_and(|reader| reader.id == member.id)
        };
        let lagging: Vec<&Position> =
            self.partitions.iter().filter(is_assigned).filter(|entry| entry.lag() > 0).collect();
        let lag: i64 = lagging.iter().map(|entry| entry.lag()).sum();
        let is_in = |commit: &&Commit| {
            let mut partitions = lagging.iter().map(|entry| &entry.row.partition);
            partitions.any(|p| p.topic == commit.topic && p.partition == commit.partition)
        };
        let last = self.commits.iter().filter(is_in).map(|commit| commit.at).max();
        let idle = last.map(|last| self.now - last).filter(|idle| *idle >= STUCK_MS);
        let share = lag as f64 / group_lag as f64;
        let name = name(member);
        let message = match idle {
            _ if lag == 0 => return None,
            Some(idle) => format!(
                "{name} has a lag of {lag} records and has committed nothing for {}: it is stuck, \
                 or takes that long to process a batch",
                format_duration(idle)
            ),
            None if self.group.members.len() > 1 && share >= SLOW_SHARE => {
                format!(
                    "{name} is slower than the others: it accounts for {lag} of the group's lag \
                     of {group_lag} records"
                )
            }
            None => return None,
        };
        Some(LagCause::new("member", message))
    }
}

fn name(member: &GroupMember) -> String {
    format!("member {:?} at {}", member.client_id, member.host.trim_start_matches('/'))
}

fn abbreviate(names: &[String]) -> String {
    match names {
        [one] => one.clone(),
        [first, second] => format!("{first} and {second}"),
        [first, ..] => format!("{first} and {} more partitions", names.len() - 1),
        [] => String::new(),
    }
}

/// Formats a duration in whole seconds, minutes or hours.
fn format_duration(millis: i64) -> String {
    match millis.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use ottla_client::admin::groups::CommittedOffset;
    use ottla_client::admin::lag::PartitionLag;

    use super::*;

    const NOW: i64 = 1_000_000_000;

    fn member(id: &str) -> GroupMember {
        GroupMember {
            id: id.to_owned(),
            instance: None,
            client_id: format!("client-{id}"),
            host: "/10.0.0.1".to_owned(),
            partitions: Vec::new(),
            target: None,
            epoch: None,
        }
    }

    fn entry(partition: i32, member: &GroupMember, lag: i64) -> Position {
        let committed =
            CommittedOffset { offset: 100, leader_epoch: None, metadata: String::new() };
        let row = PartitionLag {
            partition: TopicPartition::new("t", partition),
            committed: Some(committed),
            end: Some(100 + lag),
            member: Some(member.clone()),
            told_lag: None,
        };
        Position { row, state: None, is_uncommitted: false }
    }

    fn group(members: &[GroupMember]) -> Group {
        Group {
            id: "g".to_owned(),
            state: "Stable".to_owned(),
            kind: "classic",
            assignor: "range".to_owned(),
            coordinator: 1,
            epochs: None,
            members: members.to_vec(),
        }
    }

    fn causes(change: impl FnOnce(&mut Evidence<'_>), lags: [i64; 2]) -> Vec<LagCause> {
        let members = [member("a"), member("b")];
        let [a, b] = &members;
        let group = group(&members);
        let partitions = [entry(0, a, lags[0]), entry(1, b, lags[1])];
        let mut evidence = Evidence {
            group: &group,
            partitions: &partitions,
            now: NOW,
            stuck: Vec::new(),
            backoff: None,
            transactions: Vec::new(),
            clients: Vec::new(),
            commits: Vec::new(),
            changes: (0, 60),
            growth: None,
        };
        change(&mut evidence);
        evidence.causes()
    }

    #[test]
    fn each_cause_is_named() {
        assert_eq!(causes(|_| (), [0, 0]), []);
        assert_eq!(causes(|_| (), [10, 10]), []);
        let slow = causes(|_| (), [95, 5]);
        assert!(slow[0].message.contains("\"client-a\" at 10.0.0.1 is slower"), "{slow:?}");
        let commit = |partition, ago: i64| Commit { topic: "t".into(), partition, at: NOW - ago };
        let commits = [commit(0, 200_000), commit(1, 5)];
        let stuck = causes(|evidence| evidence.commits = commits.to_vec(), [50, 50]);
        assert!(stuck[0].message.contains("committed nothing for 3 min"), "{stuck:?}");
        let client = |client_id: &str, until| ClientReport {
            connection: crate::api::Connection {
                client_id: client_id.to_owned(),
                address: "10.0.0.1:5".to_owned(),
                ..Default::default()
            },
            throttled_until: until,
            ..ClientReport::default()
        };
        let clients = [client("client-a", 0), client("client-b", NOW + 100)];
        let throttled = causes(|evidence| evidence.clients = clients.to_vec(), [10, 10]);
        assert_eq!(throttled.len(), 1);
        assert!(throttled[0].message.contains("throttles member \"client-b\""), "{throttled:?}");
        let rebalancing = causes(|evidence| evidence.changes = (7, 300), [10, 10]);
        assert!(rebalancing[0].message.contains("7 times in the last 5 min"), "{rebalancing:?}");
        let pace = causes(|evidence| evidence.growth = Some((500, 10.0)), [10, 10]);
        assert_eq!(pace[0].cause, "pace");
    }
}
