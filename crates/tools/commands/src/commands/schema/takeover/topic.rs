//! Checks and replays the old registry's topic.

use std::time::{Duration, Instant};

use ottla_protocol::records::{Record, TimestampType};
use ottla_server::OfflineRegistry;

use super::Check;
use super::server::TOPIC;
use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::advice::{OTTLA, operands};
use crate::client::consume::{Fetcher, Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, failed};

/// The most that any node accepts.
const STATE_BYTES_MAX: usize = 3584 << 20;
const SKIPPED_MAX: usize = 10_000;

struct Replay<'a> {
    registry: &'a mut OfflineRegistry,
    check: Check,
    records: u64,
}

pub(super) async fn check(cluster: &mut Cluster, name: &str) -> Outcome<Check> {
    let mut check = Check::new(format!("{name} has one partition, and is compacted and durable"));
    let partitions = match cluster.topic(name).await {
        Err(failure) if failure.is_not_found() => {
            check.differs(
                format!("topic {name} does not exist"),
                &format!("set {TOPIC} to the old registry's topic, or use `{OTTLA} schema import`"),
            );
            return Ok(check);
        }
        topic => topic?.partitions,
    };
    if partitions.len() != 1 {
        check.differs(
            format!("{name} has {} partitions, but needs exactly one", partitions.len()),
            "use another topic, and `ottla schema import`",
        );
    }
    let replicas = partitions.first().map_or(0, |partition| partition.replica_nodes.len());
    let wanted = cluster.nodes.len().min(3);
    if replicas < wanted {
        check.differs(
            format!("{name} has only {replicas} replica(s)"),
            &format!("raise its replication factor to {wanted}"),
        );
    }
    let entries = cluster.describe_config(&ConfigResource::topic(name), false).await?;
    for (key, wanted) in [
        ("cleanup.policy", "compact"),
        ("flush.messages", "1"),
        ("min.insync.replicas", "2"),
        ("unclean.leader.election.enable", "false"),
    ] {
        let entry = entries.iter().find(|entry| entry.name == key);
        let value = entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default().trim();
        let is_own = entry.is_some_and(|entry| entry.is_set(ConfigType::Topic));
        let is_safe = match key {
            // A node does not trust a broker's default.
            "cleanup.policy" => is_own && value == wanted,
            "min.insync.replicas" => {
                replicas < 3 || value.parse().is_ok_and(|count: u32| count > 1)
            }
            _ => value.eq_ignore_ascii_case(wanted),
        };
        if !is_safe {
            let verb = if is_own { "has" } else { "inherits" };
            check.differs(
                format!("{name} {verb} {key}={value}, so it can lose schemas"),
                &format!("run `{OTTLA} config set topic {} {key}={wanted}`", operands(&[name])),
            );
        }
    }
    Ok(check)
}

pub(super) async fn replay(
    cluster: &mut Cluster,
    name: &str,
    registry: &mut OfflineRegistry,
) -> Outcome<Check> {
    let partitions = cluster.partitions_of(&[name.to_owned()]).await?;
    let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let mut fetcher = Fetcher::new(starts, IsolationLevel::ReadCommitted);
    fetcher.ends = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
    fetcher.settings.reset = None;
    if [partitions.len(), fetcher.positions.len(), fetcher.ends.len()] != [1; 3] {
        return Err(failed(format!("{name} does not have exactly one readable partition")));
    }
    let mut replay = Replay { registry, check: Check::new(""), records: 0 };
    let mut progressed = Instant::now();
    loop {
        fetcher.remove_ended();
        let Some(before) = fetcher.positions.values().next().copied() else { break };
        fetcher.poll(cluster, Duration::from_millis(500), &mut replay).await?;
        if fetcher.positions.values().next() != Some(&before) {
            progressed = Instant::now();
        } else if progressed.elapsed() > cluster.target.timeout {
            return Err(failed(format!(
                "timed out reading {name} at offset {before}; run `{OTTLA} cluster health`"
            )));
        }
    }
    let mebibytes = replay.registry.bytes().div_ceil(1 << 20);
    Ok(Check {
        summary: format!("{} record(s) load into {mebibytes} MiB", replay.records),
        ..replay.check
    })
}

impl Sink for Replay<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        let [key, value] =
            [&record.key, &record.value].map(|bytes| bytes.as_deref().unwrap_or_default());
        self.records += 1;
        if let Err(reason) = self.registry.replay(key, value, record.offset.0) {
            self.check.differs(
                format!("Ottla skips offset {}: {reason:.1000}", record.offset),
                "Ottla cannot load this record with any setting; make sure that no client needs it",
            );
        }
        if self.check.differences.len() > SKIPPED_MAX {
            return Err(failed(format!(
                "{partition} has more than {SKIPPED_MAX} invalid records; check {TOPIC}"
            )));
        }
        if self.registry.bytes() > STATE_BYTES_MAX {
            return Err(failed(format!(
                "the schemas exceed a node's limit of {} MiB",
                STATE_BYTES_MAX >> 20
            )));
        }
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }
}
