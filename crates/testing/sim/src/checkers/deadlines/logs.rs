//! The unfinished background work on logs, judged by their segments, settings and files.

use std::path::Path;

use ottla_broker::Partition;
use ottla_protocol::ids::Offset;
use ottla_storage::{Disk, SegmentSummary};

use super::{Operation, Unfinished};
use crate::driver::Simulation;
use crate::driver::machine::Machine;
use crate::load::{CLEANUP_INTERVAL, Load};
use crate::time::{MILLISECOND, SECOND};

/// An upper bound on the fsyncs with which a log is compacted or switched.
const FSYNCS_PER_LOG: u64 = 20;

/// The size of a broker's logs.
#[derive(Default)]
pub(super) struct Backlog {
    logs: u64,
    pub(super) bytes: u64,
    /// The number of segments in the longest log.
    pub(super) segments_max: u64,
}

impl Backlog {
    /// The time that background work may have to wait, while every log is read and written twice.
    pub(super) const fn rewrite_time(&self, load: &Load) -> u64 {
        CLEANUP_INTERVAL
            + self.logs * FSYNCS_PER_LOG * load.disk.fsync
            + 4 * self.bytes * SECOND / load.disk.bytes_per_second
    }
}

/// The state of a replica's log.
struct Sample<'a> {
    machine: &'a Machine,
    replica: &'a Partition,
    segments: Vec<SegmentSummary>,
    last_stable: Offset,
    /// The end of the segments that must be deleted by now, according to their timestamps.
    expired_end: Offset,
    /// The same for `max.compaction.lag.ms`.
    overdue_end: Offset,
}

impl Simulation {
    pub(super) fn log_operations(&self, load: &Load) -> Vec<Unfinished> {
        let mut found = Vec::new();
        for machine in
            self.machines.all().iter().filter(|it| it.serves() && it.storage.fault().is_none())
        {
            let Some(broker) = machine.broker() else { continue };
            let (nodes, time) = ([broker.node_id()], self.backlog_of(machine).rewrite_time(load));
            let doubts_clock =
                broker.health_issues().iter().any(|it| it.cause.name() == "wall-clock");
            let mut add = |operation: Operation, what: String| {
                if doubts_clock && matches!(operation, Operation::Compaction | Operation::Retention)
                {
                    return;
                }
                let hold =
                    if operation == Operation::LogDeletion { self.replica_hold() } else { 0 };
                found.push(operation.of(format!("{what} on {}", machine.id), &nodes, time + hold));
            };
            let moving = self.sample_directories(machine, &mut add);
            for replica in broker.partitions.all() {
                let name = &replica.name;
                let state = self.invariants.image.partition(name.topic_id, name.index);
                if state.is_none_or(|state| !state.replicas.contains(&broker.node_id())) {
                    add(Operation::LogDeletion, format!("{name} ({})", name.topic_id));
                } else if let Some(sample) = Sample::new(machine, &replica, self.now) {
                    sample.leftovers(&mut add);
                    sample.retention(&mut add);
                    // As in Kafka, a log is not compacted while it moves.
                    if !moving.contains(&name.to_string()) {
                        sample.compaction(&mut add);
                    }
                }
            }
        }
        found
    }

    pub(super) fn backlog_of(&self, machine: &Machine) -> Backlog {
        let mut backlog = Backlog::default();
        for replica in machine.broker().iter().flat_map(|broker| broker.partitions.all()) {
            let size =
                replica.with_replica(|log, _| (log.size_bytes(), log.segment_count() as u64));
            let (bytes, segments) = size.unwrap_or_default();
            backlog.logs += 1;
            backlog.bytes += bytes;
            backlog.segments_max = backlog.segments_max.max(segments);
        }
        backlog
    }

    /// The time for which a broker keeps a removed replica: one and a half sessions, a confirmation of its metadata, and a check.
    const fn replica_hold(&self) -> u64 {
        let session = if self.topology.has_default_timeouts { 9 * SECOND } else { 3 * SECOND };
        session * 3 / 2 + 4 * SECOND
    }

    /// Adds the future logs and the deleted logs, except those that a health issue reports as kept. Returns the names of the partitions that move.
    fn sample_directories(
        &self,
        machine: &Machine,
        add: &mut impl FnMut(Operation, String),
    ) -> Vec<String> {
        let mut moving = Vec::new();
        for dir in self.topology.log_dirs() {
            for entry in machine.storage.disk.list(Path::new(dir)).unwrap_or_default() {
                if entry.name.ends_with("-future") {
                    moving.extend(entry.name.rsplit_once('.').map(|(name, _)| name.to_owned()));
                    add(Operation::DirectoryMove, format!("{dir}/{}", entry.name));
                } else if entry.name.ends_with("-delete") {
                    let path = format!("{dir}/{}", entry.name);
                    let mut issues = machine.broker().into_iter().flat_map(|it| it.health_issues());
                    if !issues.any(|issue| issue.subject == path) {
                        add(Operation::LogDeletion, path);
                    }
                }
            }
        }
        moving
    }
}

impl<'a> Sample<'a> {
    fn new(machine: &'a Machine, replica: &'a Partition, now: u64) -> Option<Self> {
        let (wall, lag_ms) =
            (machine.clock(now).wall, replica.topic_settings().max_compaction_lag_ms);
        let sample = replica.with_replica(|log, offsets| {
            let end_of_older = |age_ms: i64| {
                if !(0..(now / MILLISECOND) as i64).contains(&age_ms) {
                    return Offset::ZERO;
                }
                let newer = log
                    .reader()
                    .offset_for_timestamp(ottla_protocol::ids::Timestamp(wall.0 - age_ms));
                newer.map_or(Offset::ZERO, |found| found.map_or(offsets.log_end, |it| it.offset))
            };
            Self {
                machine,
                replica,
                segments: log.segment_summaries().collect(),
                last_stable: offsets.last_stable,
                expired_end: end_of_older(log.settings().topic.retention_ms),
                overdue_end: end_of_older(lag_ms),
            }
        });
        sample.ok()
    }

    /// The segments that background work may touch.
    fn stable_segments(&self) -> impl Iterator<Item = &SegmentSummary> {
        self.segments.iter().filter(|segment| segment.is_sealed && segment.next <= self.last_stable)
    }

    fn path(&self) -> String {
        format!("{}/{}", self.replica.directory().path.display(), self.replica.name)
    }

    fn describe(&self, offset: Offset) -> String {
        format!("{} ({}) from offset {offset}", self.path(), self.replica.name.topic_id)
    }

    /// Adds the expired segments of a log without tiered storage.
    fn retention(&self, add: &mut impl FnMut(Operation, String)) {
        let config = self.replica.log_settings();
        let mut rest: i64 = self.segments.iter().map(|segment| i64::from(segment.size_bytes)).sum();
        for segment in self
            .stable_segments()
            .filter(|_| config.topic.cleanup_policy.delete && config.local_retention.is_none())
        {
            rest -= i64::from(segment.size_bytes);
            if (0..=rest).contains(&config.topic.retention_bytes)
                || segment.next <= self.expired_end
            {
                add(Operation::Retention, self.describe(segment.base));
            }
        }
    }

    fn compaction(&self, add: &mut impl FnMut(Operation, String)) {
        let config = self.replica.topic_settings();
        if !config.cleanup_policy.compact {
            return;
        }
        let first_dirty = self.cleaner_offset().unwrap_or(Offset::ZERO);
        let (mut dirty, mut total, mut is_overdue) = (0.0, 0.0, false);
        for segment in self.stable_segments() {
            total += f64::from(segment.size_bytes);
            if segment.base >= first_dirty && segment.size_bytes > 0 {
                dirty += f64::from(segment.size_bytes);
                is_overdue |= segment.next <= self.overdue_end;
            }
        }
        if is_overdue || dirty > total * config.min_cleanable_dirty_ratio {
            add(Operation::Compaction, self.describe(first_dirty));
        }
    }

    fn cleaner_offset(&self) -> Option<Offset> {
        let (name, path) =
            (&self.replica.name, self.replica.directory().path.join("cleaner-offset-checkpoint"));
        let text = String::from_utf8(self.machine.storage.disk.get(path)?).ok()?;
        let prefix = format!("{} {} ", name.topic, name.index);
        text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).map(Offset)
    }

    /// Adds the files that belong to no segment.
    fn leftovers(&self, add: &mut impl FnMut(Operation, String)) {
        let path = self.path();
        let bases: Vec<_> = self.segments.iter().map(|segment| segment.base).collect();
        for file in self.machine.storage.disk.list(Path::new(&path)).unwrap_or_default() {
            if is_leftover(&file.name, &bases) {
                add(Operation::FileDeletion, format!("{path}/{}", file.name));
            }
        }
    }
}

/// Whether a file must leave the directory of a log whose segments have these base offsets.
fn is_leftover(name: &str, bases: &[Offset]) -> bool {
    let Some(base) = name.split('.').next().and_then(|it| it.parse().ok()).map(Offset) else {
        return false;
    };
    // Recovery keeps these for the operator.
    if name.ends_with(".corrupt") {
        return false;
    }
    // Each compaction deletes files with the same names, so those count only when their segment is gone.
    base < bases[0] || (!bases.contains(&base) && !name.contains(".snapshot"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_corrupt_file_may_outlive_its_segment() {
        assert!(!is_leftover("5.log.0.corrupt", &[Offset(9)]));
        assert!(is_leftover("5.log.deleted", &[Offset(9)]));
    }
}
