//! Writes the records that a share group rejects or fails to process to its dead-letter topic (KIP-1191).
//!
//! The records first enter the Archiving state, are then written to the topic, and finally become Archived.
//! After a leader change, the new leader repeats the write for the records that are still Archiving.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_config::keys;
use ottla_coordinator::{DeadLetters, ShareKey};
use ottla_metadata::Command;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{CreateTopicsRequest, ProduceRequest, ProduceResponse};
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, Record, RecordHeader, WalkLimits, batches, records, upconvert_all,
};
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_rpc::{Sender, TrafficClass};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_tiered::reader::Poll;

use super::{SharePartitionManager, SharedPartition, settings};
use crate::log::append::BatchValidator;
use crate::log::topic_config;
use crate::observability::health::Cause;

/// A Produce version that every broker in the cluster supports, and that identifies topics by name.
const PRODUCE_VERSION: i16 = 11;

/// The maximum attempts to write a batch. After the last one, the records are archived without dead letters.
const ATTEMPTS_MAX: u32 = 5;

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(1000, 30_000);

/// The interval between checks of whether an appended batch is replicated.
const REPLICATION_CHECK_MS: i64 = 20;

/// The interval between attempts to read source records from remote storage.
const REMOTE_CHECK_MS: i64 = 100;

/// How long the work waits for remote storage. Archiving records hold back the share partition, so their dead
/// letters are then written without key and value.
const REMOTE_WAIT_MS: i64 = 120_000;

/// The maximum records in a dead-letter batch.
const RECORDS_MAX: i64 = 500;

/// The bytes per read of the source partition. A larger batch is still read whole.
const READ_BYTES: u32 = 1 << 20;

/// The maximum decompressed size of a source batch.
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 256 << 20 };

/// An upper bound on a dead letter's size, excluding its key, value and group id.
const OVERHEAD_BYTES: usize = 700;

/// The records of one share partition that have yet to be written to the group's dead-letter topic.
pub struct DeadLetterWork {
    shared: Arc<SharedPartition>,
    remaining: VecDeque<DeadLetters>,
    failures: u32,
    appended: Option<Appended>,
    /// When the work stops waiting for remote storage; `None` if the last remote read succeeded.
    remote_deadline: Option<Monotonic>,
}

/// A dead-letter batch that is appended locally but may not be replicated yet.
struct Appended {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    end: Offset,
    /// The source offset of the batch's last record.
    last: i64,
    /// When to stop waiting for replication.
    deadline: Monotonic,
}

/// The dead-letter partition to write to, and its settings.
struct Target {
    topic: ByteString,
    index: PartitionIndex,
    leader: BrokerId,
    /// Whether dead letters include the source record's key and value.
    copy_records: bool,
    bytes_max: usize,
}

/// The reason that the dead-letter topic cannot be written.
enum TargetError {
    /// The group no longer has a dead-letter topic.
    Disabled,
    /// An operator must fix the configuration.
    Permanent(String),
    /// A retry may succeed.
    Retriable(String),
}

impl DeadLetterWork {
    pub(super) fn new(shared: &Arc<SharedPartition>, letters: Vec<DeadLetters>) -> Box<Self> {
        let (shared, remaining) = (Arc::clone(shared), letters.into());
        Box::new(Self { shared, remaining, failures: 0, appended: None, remote_deadline: None })
    }

    /// Returns the work for the Archiving records of a newly loaded share partition; `None` if it has none.
    pub(super) fn resume(shared: &Arc<SharedPartition>) -> Option<Box<Self>> {
        let letters = shared.dead_letters();
        (!letters.is_empty()).then(|| Self::new(shared, letters))
    }

    /// Returns the share partition that the records belong to.
    #[must_use]
    pub fn key(&self) -> &ShareKey {
        &self.shared.key
    }
}

impl SharePartitionManager {
    /// Runs the next step of `work`: writes a batch, or checks the replication of the last one.
    pub(crate) fn write_dead_letters(&self, mut work: Box<DeadLetterWork>) {
        // Drop the work of a stale or failed share partition: its next load resumes the work.
        if work.shared.is_stale() || work.shared.has_failed() {
            return;
        }
        let now = self.deps.runtime.now();
        if let Some(appended) = work.appended.take() {
            return self.check_replication(work, appended, now);
        }
        let Some(next) = work.remaining.front().copied() else { return };
        let target = match self.dead_letter_target(&work.shared) {
            Ok(target) => target,
            Err(TargetError::Retriable(reason)) => return self.dead_letters_failed(work, &reason),
            Err(error) => {
                if let TargetError::Permanent(reason) = error {
                    self.report_dead_letter_failure(&work, &reason, now);
                }
                return self.archive_all(&work);
            }
        };
        let last = next.last.min(next.first.saturating_add(RECORDS_MAX - 1));
        let sources = match target.copy_records {
            true => self.sources(&mut work, next.first, last, now),
            false => Ok(Some(Sources::empty(last))),
        };
        let Some(sources) = sources.transpose() else {
            return self.deps.runtime.submit_at(now.monotonic.plus_millis(REMOTE_CHECK_MS), work);
        };
        let built = sources
            .and_then(|sources| self.dead_letter_batch(&work.shared, next, &sources, &target, now));
        let (batch, last) = match built {
            Ok(batch) => batch,
            Err(reason) => return self.dead_letters_failed(work, &reason),
        };
        let [total, _] = &self.deps.metrics.dead_letter_batches;
        total.add(1);
        if target.leader == self.deps.cache.node_id() {
            self.append_dead_letters(work, &target, &batch, last, now);
        } else {
            self.send_dead_letters(work, target, batch, last);
        }
    }

    fn check_replication(&self, mut work: Box<DeadLetterWork>, appended: Appended, now: Now) {
        match appended.partition.offsets_if_led_since(appended.epoch) {
            Ok(offsets) if offsets.high_watermark >= appended.end => {
                self.dead_letters_written(work, appended.last);
            }
            Ok(_) if now.monotonic < appended.deadline => {
                work.appended = Some(appended);
                self.deps.runtime.submit_at(now.monotonic.plus_millis(REPLICATION_CHECK_MS), work);
            }
            Ok(_) => {
                self.dead_letters_failed(work, "timed out waiting for the records to be replicated")
            }
            Err(error) => self.dead_letters_failed(work, &error.to_string()),
        }
    }

    fn append_dead_letters(
        &self,
        mut work: Box<DeadLetterWork>,
        target: &Target,
        batch: &[u8],
        last: i64,
        now: Now,
    ) {
        let image = self.deps.cache.image();
        let topic = image.topic(&target.topic).ok_or(ErrorCode::UnknownTopicOrPartition);
        let partition = match topic.and_then(|t| self.deps.partitions.find(t, target.index.0)) {
            Ok(partition) => partition,
            Err(error) => return self.dead_letters_failed(work, &error.to_string()),
        };
        if let Err(error) = partition.check_in_sync() {
            return self.dead_letters_failed(work, &error.to_string());
        }
        let validator = &mut BatchValidator::default();
        match self.deps.logs.append_batch(validator, &partition, batch, PRODUCE_VERSION, None, now)
        {
            Ok(outcome) => {
                let timeout = self.deps.cache.duration(keys::REQUEST_TIMEOUT_MS);
                let deadline = now.monotonic.plus(timeout);
                let (epoch, end) = (outcome.epoch, outcome.appended.last_offset.plus(1));
                work.appended = Some(Appended { partition, epoch, end, last, deadline });
                self.deps.runtime.submit(work);
            }
            Err(error) => self.dead_letters_failed(work, &error.to_string()),
        }
    }

    fn send_dead_letters(
        &self,
        work: Box<DeadLetterWork>,
        target: Target,
        batch: Vec<u8>,
        last: i64,
    ) {
        let data = PartitionProduceData {
            index: target.index.0,
            records: Some(Records::from(Bytes::from(batch))),
            ..Default::default()
        };
        let topic = TopicProduceData {
            name: target.topic,
            partition_data: vec![data],
            ..Default::default()
        };
        let timeout = self.deps.cache.duration(keys::REQUEST_TIMEOUT_MS);
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![topic],
            ..Default::default()
        };
        let on_response = move |shares: &Self, response| match produce_error(response) {
            None => shares.dead_letters_written(work, last),
            Some(reason) => shares.dead_letters_failed(work, &reason),
        };
        let (class, to) = (TrafficClass::DeadLetters, target.leader);
        self.send_to_broker(class, to, PRODUCE_VERSION, &request, timeout, on_response);
    }

    /// Archives the records up to source offset `last`, which are now in the dead-letter topic. Then submits
    /// the remaining work, if any.
    fn dead_letters_written(&self, mut work: Box<DeadLetterWork>, last: i64) {
        work.failures = 0;
        if let Some(first) = work.remaining.front_mut() {
            self.archive_dead_letters(&work.shared, first.first, last);
            first.first = last + 1;
        }
        work.remaining.retain(|letters| letters.first <= letters.last);
        if work.remaining.is_empty() {
            self.evict_group(&work.key().group);
        } else {
            self.deps.runtime.submit(work);
        }
    }

    fn dead_letters_failed(&self, mut work: Box<DeadLetterWork>, reason: &str) {
        let now = self.deps.runtime.now();
        let [_, failed] = &self.deps.metrics.dead_letter_batches;
        failed.add(1);
        work.failures += 1;
        if work.failures >= ATTEMPTS_MAX {
            self.report_dead_letter_failure(&work, reason, now);
            return self.archive_all(&work);
        }
        tracing::debug!(
            "failed to write dead-letter records of {}: {reason}; retrying",
            work.key()
        );
        let backoff = BACKOFF.delay(work.failures - 1);
        self.deps.runtime.submit_at(now.monotonic.plus(backoff), work);
    }

    /// Archives the remaining records without writing dead letters.
    fn archive_all(&self, work: &DeadLetterWork) {
        for letters in &work.remaining {
            self.archive_dead_letters(&work.shared, letters.first, letters.last);
        }
        self.evict_group(&work.key().group);
    }

    fn archive_dead_letters(&self, shared: &Arc<SharedPartition>, first: i64, last: i64) {
        if let Some(change) = shared.update_records(|records| records.archive(first, last)) {
            drop(self.persist(shared, change));
        }
    }

    fn report_dead_letter_failure(&self, work: &DeadLetterWork, reason: &str, now: Now) {
        let group = &work.key().group;
        self.deps.health.record(Cause::DeadLetters, group, now, || {
            format!(
                "share group {group} archives records without writing them to its dead-letter \
                 topic: {reason}"
            )
        });
    }

    /// Returns the dead-letter partition for `shared`. If the topic is missing and automatic creation is
    /// enabled, requests its creation and returns a retriable error.
    fn dead_letter_target(&self, shared: &SharedPartition) -> Result<Target, TargetError> {
        let group = settings(&self.deps.cache, &shared.key.group);
        let name = group.share_dead_letter_topic;
        if name.is_empty() {
            return Err(TargetError::Disabled);
        }
        let config = self.deps.cache.config();
        let prefix = config.get(keys::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
        if !name.starts_with(prefix) {
            return Err(TargetError::Permanent(format!(
                "errors.deadletterqueue.topic.name={name} does not start with {prefix}, which \
                 errors.deadletterqueue.topic.name.prefix requires"
            )));
        }
        let image = self.deps.cache.image();
        let Some(topic) = image.topic(&name) else {
            if !config.get(keys::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE) {
                return Err(TargetError::Permanent(format!(
                    "topic {name} does not exist; create it with \
                     errors.deadletterqueue.group.enable=true"
                )));
            }
            self.create_dead_letter_topic(&name);
            return Err(TargetError::Retriable(format!("topic {name} does not exist yet")));
        };
        let settings = topic_config::config(&image, &config, &name);
        if !settings.takes_dead_letters {
            return Err(TargetError::Permanent(format!(
                "topic {name} is not enabled as a dead-letter topic; set \
                 errors.deadletterqueue.group.enable=true on it"
            )));
        }
        let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX).max(1);
        let index = PartitionIndex(shared.key.partition.rem_euclid(count));
        let leader = topic.partition(index).and_then(|partition| partition.leader());
        let leader = leader
            .ok_or_else(|| TargetError::Retriable(format!("{name}-{} has no leader", index.0)))?;
        Ok(Target {
            topic: name.into(),
            index,
            leader,
            copy_records: group.share_dead_letter_copies,
            bytes_max: usize::try_from(settings.max_message_bytes).unwrap_or(0),
        })
    }

    fn create_dead_letter_topic(&self, name: &str) {
        let configs = vec![
            topic_config::setting("errors.deadletterqueue.group.enable", "true"),
            topic_config::setting("message.timestamp.type", "CreateTime"),
        ];
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            configs,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let now = self.deps.runtime.now();
        drop(self.deps.controller.send_command(now, Command::CreateTopics(request)));
    }

    /// Builds a batch from as many of `letters` as fit. Returns it with the source offset of its last record.
    fn dead_letter_batch(
        &self,
        shared: &SharedPartition,
        letters: DeadLetters,
        sources: &Sources,
        target: &Target,
        now: Now,
    ) -> Result<(Vec<u8>, i64), String> {
        let overhead = OVERHEAD_BYTES + shared.key.group.len();
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let (mut bytes, mut until) = (0, letters.first);
        for offset in letters.first..=sources.until {
            let source = sources.found.get(&offset);
            let len = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
            let copied = source.map_or(0, |(key, value)| len(key) + len(value));
            // Omit the key and value if they would exceed the dead-letter topic's `max.message.bytes`.
            let source = source.filter(|_| overhead + copied <= target.bytes_max);
            let size = overhead + source.map_or(0, |_| copied);
            if offset > letters.first && bytes + size > target.bytes_max {
                break;
            }
            let headers = headers(shared, &letters, offset);
            let record = Record {
                offset: Offset(offset - letters.first),
                timestamp: now.wall,
                key: source.and_then(|(key, _)| key.as_deref()).map(Cow::Borrowed),
                value: source.and_then(|(_, value)| value.as_deref()).map(Cow::Borrowed),
                headers: headers.iter().map(header).collect(),
            };
            batch.append_record(&record).map_err(|error| error.to_string())?;
            (bytes, until) = (bytes + size, offset);
        }
        Ok((batch.build().map_err(|error| error.to_string())?, until))
    }

    /// Reads the source records from `first` to `last`, or as many as fit in [`READ_BYTES`]. Returns `None`
    /// while they have yet to arrive from remote storage.
    fn sources(
        &self,
        work: &mut DeadLetterWork,
        first: i64,
        last: i64,
        now: Now,
    ) -> Result<Option<Sources>, String> {
        let partition = &work.shared.partition;
        let start = partition.consumer_offsets().map_err(|error| error.to_string())?.log_start.0;
        if start > first {
            return Ok(Some(Sources::empty(last.min(start - 1))));
        }
        let read = Read::blocking(Offset(first), Isolation::Uncommitted, READ_BYTES);
        let bytes = match partition.read(&read) {
            Ok(outcome) => match outcome.slice {
                Some(slice) => Bytes::from(slice.read().map_err(|error| error.to_string())?),
                None => Bytes::new(),
            },
            Err(PartitionError::MovedToTieredStorage(_)) => {
                let Some(bytes) = self.remote_sources(work, &read, now) else { return Ok(None) };
                bytes
            }
            Err(error) => return Err(error.to_string()),
        };
        Ok(Some(Sources::parse(&bytes, first, last)))
    }

    /// Reads batches from remote storage. Returns `None` while waiting, and empty bytes after
    /// [`REMOTE_WAIT_MS`].
    fn remote_sources(&self, work: &mut DeadLetterWork, read: &Read, now: Now) -> Option<Bytes> {
        let waiter = Waiter::new(Arc::new(NoWake));
        waiter.spend();
        let reader = self.deps.remote.as_ref();
        let cause = match reader.map(|reader| reader.read(&work.shared.partition, read, &waiter)) {
            Some(Ok(Poll::Ready(found))) => {
                work.remote_deadline = None;
                return Some(found.records);
            }
            Some(Ok(Poll::Pending)) => "the download has not finished".to_owned(),
            Some(Ok(Poll::Throttled(_))) => "remote reads are throttled".to_owned(),
            Some(Err(error)) => error.to_string(),
            None => "this broker has no tiered storage".to_owned(),
        };
        let deadline = now.monotonic.plus_millis(REMOTE_WAIT_MS);
        if now.monotonic < *work.remote_deadline.get_or_insert(deadline) {
            return None;
        }
        let (group, name) = (&work.key().group, &work.shared.partition.name);
        self.deps.health.record(Cause::DeadLetters, group, now, || {
            format!(
                "share group {group} writes dead letters without key and value: failed to read \
                 offset {} of {name} from remote storage within {REMOTE_WAIT_MS} ms: {cause}",
                read.offset
            )
        });
        Some(Bytes::new())
    }
}

/// Returns the KIP-1191 headers that give a dead letter's origin and cause.
fn headers(
    shared: &SharedPartition,
    letters: &DeadLetters,
    offset: i64,
) -> [(&'static str, String); 6] {
    let reason = match letters.rejected {
        true => "Offset rejected by client.",
        false => "Offset delivery count exceeded the threshold.",
    };
    [
        ("__dlq.errors.topic", shared.partition.name.topic.to_string()),
        ("__dlq.errors.partition", shared.key.partition.to_string()),
        ("__dlq.errors.offset", offset.to_string()),
        ("__dlq.errors.group", shared.key.group.to_string()),
        ("__dlq.errors.delivery.count", letters.count.to_string()),
        ("__dlq.errors.message", reason.to_owned()),
    ]
}

fn header<'a>((name, value): &'a (&'static str, String)) -> RecordHeader<'a> {
    RecordHeader {
        key: Cow::Borrowed(name.as_bytes()),
        value: Some(Cow::Borrowed(value.as_bytes())),
    }
}

type Content = (Option<Vec<u8>>, Option<Vec<u8>>);

/// The keys and values read from the source partition.
struct Sources {
    /// The records by offset; those removed by compaction or retention are missing.
    found: BTreeMap<i64, Content>,
    /// The last offset that the read covered.
    until: i64,
}

impl Sources {
    fn empty(until: i64) -> Self {
        Self { found: BTreeMap::new(), until }
    }

    /// Extracts the records from `first` to `last` that the batches in `bytes` contain.
    fn parse(bytes: &[u8], first: i64, last: i64) -> Self {
        let mut sources = Self::empty(if bytes.is_empty() { last } else { first });
        // Ignore an incomplete last batch: the read may end inside one.
        let converted = upconvert_all(bytes, &LIMITS).unwrap_or_default();
        for batch in batches(&converted).map_while(Result::ok) {
            if batch.header().base_offset.0 > last {
                sources.until = last;
                break;
            }
            for record in records(&batch, &LIMITS).into_iter().flatten() {
                // An unreadable record gets a dead letter without key and value.
                let Ok(record) = record else { break };
                if (first..=last).contains(&record.offset.0) {
                    let content =
                        (record.key.map(Cow::into_owned), record.value.map(Cow::into_owned));
                    sources.found.insert(record.offset.0, content);
                }
            }
            sources.until = batch.header().last_offset().0.clamp(first, last);
        }
        sources
    }
}

/// Ignores wake-ups: the work polls remote storage on a timer.
struct NoWake;

impl Wake for NoWake {
    fn wake(&self) {}
}

/// Returns the error message of a Produce response; `None` if the batch was written.
fn produce_error(response: Option<ProduceResponse>) -> Option<String> {
    let topics = response.into_iter().flat_map(|response| response.responses);
    let part = topics.flat_map(|topic| topic.partition_responses).next();
    let Some(part) = part else { return Some("no response from the partition leader".to_owned()) };
    match ErrorCode::from_code(part.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => None,
        error => Some(part.error_message.map_or(error.to_string(), |m| m.to_string())),
    }
}
