//! The safety of tiered storage, checked after every job, request and change of the bucket: no retained record
//! loses its last copy, and no log start offset advances further than DeleteRecords and retention allow.

use std::borrow::Cow;

use bytes::Bytes;
use ottla_broker::Partition;
use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::ConfigResource;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::batches;
use ottla_storage::Log;

use crate::driver::Simulation;
use crate::model::{Batch, Bounds, Branches, Lineage, PartitionId, RECREATED, TOPIC, View};
use crate::tiering::{self, Retention, STORAGE_ENABLE};
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};
use crate::workload::Activity;

/// The suffixes of a remote segment's objects.
const SUFFIXES: [&str; 3] = ["log", "indexes", "rsm-manifest"];
/// The length of a topic id in a key.
const TOPIC_ID_LEN: usize = 22;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

#[derive(Default)]
pub(crate) struct TieredChecker {
    /// The latest time that any node's wall clock has shown, in milliseconds.
    wall_max: i64,
    /// The last time that followers could not rely on remote storage.
    pub(crate) impaired_at: Option<u64>,
    pub(super) has_final_consumers: bool,
}

impl Simulation {
    /// Whether a fault destroyed committed remote log metadata, without which remote segments are unreachable.
    pub(crate) fn has_lost_remote_metadata(&self) -> bool {
        let topic = self.invariants.image.topic(REMOTE_LOG_METADATA_TOPIC);
        topic.is_some_and(|topic| self.invariants.has_lossy_partition(topic.id))
    }

    /// Whether the partition's topic is deleted.
    fn may_lose_records(&self, (topic_id, _): PartitionId) -> bool {
        self.invariants.image.topic_by_id(topic_id).is_none()
    }

    /// Whether the newest metadata sets a topic's boolean setting to true.
    pub(super) fn is_set(&self, topic: &str, key: &str) -> bool {
        self.invariants.image.config_value(&ConfigResource::topic(topic), key) == Some("true")
    }

    /// The retained batches that end below `offset`. A replica whose first segment begins at that offset relies
    /// on remote storage for them.
    pub(super) fn archived_below(&self, topic: &str, index: i32, offset: i64) -> Vec<Bytes> {
        let id = self.invariants.image.topic(topic).map(|topic| (topic.id, index));
        let Some(branches) = id.and_then(|id| self.model.archive.partitions.get(&id)) else {
            return Vec::new();
        };
        let below =
            branches.all().filter(|batch| batch.last < offset && !branches.is_dispensable(batch));
        below.map(|batch| batch.bytes.clone()).collect()
    }

    /// Archives the new batches of a node's tiered replicas, and checks how their offsets have changed.
    pub(crate) fn check_tiered_replicas(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(tiering) = self.profile.tiering() else { return Ok(()) };
        let Some(broker) = self.machines[id].broker() else { return Ok(()) };
        let replicas = broker.partitions.all();
        self.tiered.wall_max = self.tiered.wall_max.max(self.machines[id].clock(self.now).wall.0);
        self.release_disabled_topic();
        self.model.leaders.may_miss_objects |= self.has_lost_remote_metadata();
        for replica in replicas {
            let name = &replica.name;
            // Deleted topics are included: a lagging broker still appends to them and serves them.
            if tiering::is_tiered(&name.topic) {
                let checked =
                    self.check_tiered_replica(id, &replica, tiering.retention(&name.topic));
                checked.map_err(|violation| violation.context(format_args!("{name} on {id}")))?;
            }
        }
        Ok(())
    }

    /// Allows the deletion of all records so far while their topic has tiered storage disabled.
    fn release_disabled_topic(&mut self) {
        if self.workload.has(Activity::TieringChanges)
            && let Some(topic) = self.invariants.image.topic(RECREATED)
            && !self.is_set(RECREATED, STORAGE_ENABLE)
        {
            for (index, _) in topic.partitions() {
                let branches = self.model.archive.of((topic.id, index.0));
                let end = branches.all().map(|batch| batch.last + 1).max();
                branches.released = branches.released.max(end.unwrap_or(0));
            }
        }
    }

    fn check_tiered_replica(
        &mut self,
        id: NodeId,
        replica: &Partition,
        retention: Retention,
    ) -> Result<(), Violation> {
        let (name, Some(mut view)) = (&replica.name, view_of(replica)) else { return Ok(()) };
        let partition_id = (name.topic_id, name.index.0);
        let branches = self.model.archive.of(partition_id);
        branches.correct_lineage(id, &mut view);
        let before = branches.replicas.get(&id);
        if before == Some(&view) {
            return Ok(());
        }
        let (old, new) = (before.map(|view| view.bounds).unwrap_or_default(), view.bounds);
        let has_new_role = before.is_none_or(|before| before.leads != view.leads);
        let disk = &self.machines[id].storage.disk;
        let dir = replica.directory().path.join(name.to_string());
        let read_segment = |base: Offset| disk.get(dir.join(format!("{:020}.log", base.0)));
        let archived =
            replica.with_replica(|log, _| archive_log(branches, log, &view, read_segment));
        if archived.ok().flatten().is_none() {
            return Ok(());
        }
        // A replica may learn that tiered storage was disabled only after it is enabled again.
        if !view.is_tiered && name.topic == RECREATED && self.workload.has(Activity::TieringChanges)
        {
            branches.released = branches.released.max(new.local_start);
        }
        let is_excused = self.may_lose_records(partition_id);
        if new.log_start > old.log_start {
            self.trace.note(self.now, format_args!("{name} on {id} starts at {}", new.log_start));
            if !is_excused {
                self.check_log_start(partition_id, &view, retention)?;
            }
            if name.topic == TOPIC || name.topic == RECREATED {
                let history = self.model.ledger.of(partition_id);
                history.expired = history.expired.max(new.log_start);
            }
        }
        let is_rebuilt = new.local_start > old.log_end.max(new.log_start) && view.leads.is_none();
        self.model.archive.counts.follower_rebuilds += u64::from(is_rebuilt);
        let has_stale_store = self.bucket.substitute_of(id).is_some_and(|store| store.is_stale);
        let branches = self.model.archive.of(partition_id);
        branches.update(id, view.clone());
        if !is_excused
            && !has_stale_store
            && (has_new_role || new.local_start != old.local_start || new.log_start < old.log_start)
            && let Some(offset) = branches.first_lost(&view)
        {
            let message = format!("offset {offset} is neither local nor in the bucket: {view:?}");
            return Err(ViolationKind::LastCopyDeleted.with(message));
        }
        Ok(())
    }

    /// Checks that a replica may drop the records below its new log start offset.
    fn check_log_start(
        &self,
        partition_id: PartitionId,
        view: &View,
        retention: Retention,
    ) -> Result<(), Violation> {
        let Bounds { log_start, log_end, .. } = view.bounds;
        let branches = &self.model.archive.partitions[&partition_id];
        let history = self.model.ledger.partitions.get(&partition_id);
        let requested = history.map_or(0, |history| history.delete_requested);
        let kept = branches.walk(&view.lineage, log_start..log_end);
        let kept_bytes: usize = kept.map(|batch| batch.bytes.len()).sum();
        let may_go = |batch: &Batch| {
            // A leader that has lost its files must not release the remote records.
            (branches.is_dispensable(batch) && !batch.is_offloaded)
                || retention.ms.is_some_and(|ms| batch.max_timestamp <= self.tiered.wall_max - ms)
        };
        // The replica has dropped the leader epoch of the last deleted batch. Only a leader's is on record.
        let leader = view.leads.and_then(|epoch| branches.leaders.get(&epoch));
        let is_expired = match leader.and_then(|leader| branches.at(&leader.lineage, log_start - 1))
        {
            Some(batch) => may_go(batch),
            None => branches.all().any(|batch| batch.last == log_start - 1 && may_go(batch)),
        };
        if is_expired
            || log_start <= requested.max(branches.released).max(branches.start_max)
            || retention.bytes.is_some_and(|bytes| kept_bytes as i64 >= bytes)
        {
            return Ok(());
        }
        Err(ViolationKind::RetentionExceeded.with(format!(
            "the log starts at {log_start} and keeps {kept_bytes} bytes, with DeleteRecords up to \
             {requested} and {retention:?}: {view:?}"
        )))
    }

    /// Once all objects of a segment exist, checks that it holds the replicas' batches and records the copies.
    pub(crate) fn check_put(&mut self, key: &str) -> Result<(), Violation> {
        let (partition_id, segment) = parse_key(key);
        let objects =
            SUFFIXES.map(|suffix| self.bucket.objects.get(&format!("{segment}.{suffix}")));
        let [Some(log), Some(_), Some(_)] = objects else { return Ok(()) };
        let corrupt = |cause: String| {
            ViolationKind::RecordCorrupt.with(format!("{segment}.log in the bucket: {cause}"))
        };
        let bytes = decompress(&log.bytes).map_err(|error| corrupt(error.to_string()))?;
        for batch in batches(&bytes) {
            let batch = batch.map_err(|error| corrupt(error.to_string()))?;
            let (archive, base) = (&mut self.model.archive, batch.header().base_offset);
            let furthest = archive.furthest_copies.entry(partition_id).or_insert(-1);
            if base.0 > *furthest {
                (*furthest, archive.progress_at) = (base.0, self.now);
            }
            if !archive.of(partition_id).add_copy(segment, &batch) {
                return Err(corrupt(format!(
                    "the batch at offset {base} differs from the replicas'"
                )));
            }
        }
        self.model.archive.counts.segments_copied += 1;
        Ok(())
    }

    /// Checks that an object that has just been deleted was not the last copy of a retained record.
    pub(crate) fn check_delete(&mut self, key: &str, by: NodeId) -> Result<(), Violation> {
        let (partition_id, segment) = parse_key(key);
        let is_excused = self.may_lose_records(partition_id);
        self.model.archive.counts.objects_deleted += 1;
        let topic = self.invariants.image.topic_by_id(partition_id.0);
        let limit_ms = self
            .profile
            .tiering()
            .zip(topic)
            .and_then(|(tiering, topic)| tiering.retention(&topic.name).ms);
        // The batches of a discarded branch expire without a change of the log start offset.
        let expired_until = limit_ms.map(|ms| self.tiered.wall_max - ms);
        let is_retained = |batch: &&Batch| !is_excused && Some(batch.max_timestamp) > expired_until;
        let has_misplaced_copies = self.model.archive.has_misplaced_copies;
        let branches = self.model.archive.of(partition_id);
        if let Some(batch) = branches.only_in(segment).find(is_retained) {
            let message = format!("node {by} deleted {key}, which retained offset {}", batch.base);
            return Err(ViolationKind::LastCopyDeleted.with(message));
        }
        branches.remove_copies(segment);
        if !is_excused
            && !has_misplaced_copies
            && let Some((_, leader)) = branches.leaders.last_key_value()
            && let Some(offset) = branches.first_lost(leader)
        {
            let message =
                format!("node {by} deleted {key}, the last copy of offset {offset} of {leader:?}");
            return Err(ViolationKind::LastCopyDeleted.with(message));
        }
        Ok(())
    }
}

/// Splits `topic-TOPICID/PARTITION/START-SEGMENTID.suffix` into the partition and the key without its suffix.
pub(super) fn parse_key(key: &str) -> (PartitionId, &str) {
    let parse = || {
        let mut parts = key.split('/');
        let (topic, index) = (parts.next()?, parts.next()?);
        let id = topic.get(topic.len().checked_sub(TOPIC_ID_LEN)?..)?;
        let partition_id: PartitionId = (id.parse().ok()?, index.parse().ok()?);
        Some((partition_id, key.rsplit_once('.')?.0))
    };
    parse().unwrap_or_else(|| panic!("{key} is not a key in the layout of Aiven's plug-in"))
}

/// The state of a replica; `None` if it is offline or removed.
pub(super) fn view_of(replica: &Partition) -> Option<View> {
    let leads = replica.is_leader().then(|| replica.leader_epoch().0);
    let view = replica.with_replica(|log, offsets| {
        let epochs = log.epochs().iter().map(|entry| (entry.epoch.0, entry.start_offset.0));
        let lineage = Lineage(epochs.collect());
        let local_start = log.local_log_start_offset().0;
        let first_known = lineage.0.first().map_or(local_start, |first| local_start.min(first.1));
        let bounds = Bounds {
            log_start: offsets.log_start.0.max(first_known),
            local_start,
            high_watermark: offsets.high_watermark.0,
            log_end: offsets.log_end.0,
        };
        View { lineage, bounds, leads, is_tiered: log.is_tiered() }
    });
    view.ok()
}

/// Adds the local batches that the archive lacks. `None` if the files lack them too.
///
/// Retention continues while a segment is unreadable. `read_segment` then returns its file, past the disk's faults.
fn archive_log(
    branches: &mut Branches,
    log: &Log,
    view: &View,
    read_segment: impl Fn(Offset) -> Option<Vec<u8>>,
) -> Option<()> {
    let Bounds { local_start, log_end, .. } = view.bounds;
    let known = branches.walk(&view.lineage, local_start..log_end).last();
    let mut next = known.map_or(local_start, |batch| batch.last + 1);
    while next < log_end {
        let from = Offset(next);
        let slice = log.read(from, 1 << 20, Offset(log_end), true).ok();
        let bytes = match slice.and_then(|slice| slice.read().ok()) {
            Some(bytes) => bytes,
            None => read_segment(log.segment_bases().take_while(|base| *base <= from).last()?)?,
        };
        for batch in batches(&bytes).map_while(Result::ok) {
            if (from..Offset(log_end)).contains(&batch.header().last_offset()) {
                next = next.max(branches.add(&batch).last + 1);
            }
        }
        if next == from.0 {
            return None;
        }
    }
    Some(())
}

/// The segment file in a `.log` object, which is either that file or a sequence of zstd frames.
fn decompress(object: &[u8]) -> std::io::Result<Cow<'_, [u8]>> {
    if object.starts_with(&ZSTD_MAGIC) {
        zstd::stream::decode_all(object).map(Cow::Owned)
    } else {
        Ok(Cow::Borrowed(object))
    }
}
