//! Replays one metadata partition. The state machine does no I/O: it says what it needs, and gets the results.
//!
//! With each new leader it learns the log's offsets and reads its own last batch again. If the log no longer
//! has that batch, after an unclean election, a power loss or a restore, the replay starts over.

use std::sync::Arc;

use bytes::Bytes;
use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::{BatchHeader, BatchView, RecordError, WalkLimits, batches, records};

use super::retry::{Problem, Retry};
use super::snapshot::Snapshot;
use super::topic::KEY_PREFIX;
use super::{Logs, RequestId, codec};
use crate::{MetadataEvent, Problems};

const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 64 << 20 };

/// The fewest new records that justify a snapshot while the broker runs.
const SNAPSHOT_RECORDS_MIN: usize = 1000;

/// How long the loss of records to a configured retention stays a problem.
const LOSS_REPORT_MS: i64 = 600_000;

/// The consumer's next request to the partition's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The log start offset.
    Start,
    /// The high watermark, once it is known not to lag the previous leader's (KIP-207).
    End,
    /// The committed batches from this offset on.
    Records(Offset),
}

/// The replay of one metadata partition.
pub(super) struct Consumer {
    /// The request or job whose result the consumer waits for. Other results are stale.
    pub(super) request: Option<RequestId>,
    pub(super) retry: Retry,
    /// The state that the replay has discarded, until the driver takes it.
    pub(super) discarded: Vec<Snapshot>,
    state: Snapshot,
    phase: Phase,
    /// The end offset that the current leader last reported.
    target: Offset,
    refresh: Option<RequestId>,
    is_loaded: bool,
    /// The records replayed since the last snapshot, and that snapshot's entries.
    unsaved_records: usize,
    saved_entries: usize,
    is_snapshot_urgent: bool,
    /// Whether the configuration gives the topic a finite retention.
    expects_loss: bool,
    /// Whether the log lacks its first records, although the configuration does not expect that.
    has_lost_records: bool,
    loss: Problem,
    loss_reported_until: Monotonic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// A job loads the snapshot.
    Restoring,
    NeedsStart,
    NeedsEnd {
        start: Offset,
    },
    /// The next batch read must be the last one replayed.
    Verifying,
    Reading,
}

impl Consumer {
    /// Creates a consumer that waits for [`Consumer::on_restored`].
    pub(super) fn new(empty: Snapshot, expects_loss: bool, problems: &Arc<Problems>) -> Self {
        let name = format!("{REMOTE_LOG_METADATA_TOPIC}-{}", empty.index);
        Self {
            request: None,
            discarded: Vec::new(),
            loss: Problem::new(problems, format!("{name} retention")),
            retry: Retry::new(problems, name),
            state: empty,
            phase: Phase::Restoring,
            target: Offset::ZERO,
            refresh: None,
            is_loaded: false,
            unsaved_records: 0,
            saved_entries: 0,
            expects_loss,
            has_lost_records: false,
            is_snapshot_urgent: false,
            loss_reported_until: Monotonic(0),
        }
    }

    pub(super) const fn logs(&self) -> &Logs {
        &self.state.logs
    }

    pub(super) const fn state(&self) -> &Snapshot {
        &self.state
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(super) const fn has_lost_records(&self) -> bool {
        self.has_lost_records
    }

    /// Returns what to request now; `None` while it waits for a result or backs off.
    pub(super) fn need(&self, now: Monotonic) -> Option<Need> {
        if self.request.is_some() {
            return None;
        }
        self.next_need(now)
    }

    /// Like [`Consumer::need`], but also while a request is in flight.
    pub(super) fn next_need(&self, now: Monotonic) -> Option<Need> {
        if !self.retry.is_due(now) {
            return None;
        }
        match self.phase {
            Phase::Restoring => None,
            Phase::NeedsStart => Some(Need::Start),
            Phase::NeedsEnd { .. } => Some(Need::End),
            Phase::Verifying => Some(Need::Records(self.state.next.plus(-1))),
            Phase::Reading => Some(Need::Records(self.state.next)),
        }
    }

    pub(super) fn on_restored(&mut self, snapshot: Snapshot) {
        self.saved_entries = snapshot.entries();
        self.state = snapshot;
        self.phase = Phase::NeedsStart;
        self.request = None;
    }

    pub(super) fn on_leader_changed(&mut self) {
        if self.phase != Phase::Restoring {
            self.phase = Phase::NeedsStart;
            self.request = None;
            self.retry.reset_backoff();
        }
    }

    /// Gets the end offset again, as from a new leader. The result of a request in flight is ignored.
    pub(super) fn refresh(&mut self, id: RequestId) {
        self.refresh = self.refresh.max(Some(id));
        self.on_leader_changed();
    }

    /// Returns the latest refresh, once the replay has reached an end offset that was requested after it.
    pub(super) fn refreshed(&self) -> Option<RequestId> {
        if self.has_caught_up() { self.refresh } else { None }
    }

    /// Handles the result of [`Need::Start`] or [`Need::End`].
    pub(super) fn on_offset(&mut self, offset: Offset, now: Monotonic) {
        match self.phase {
            Phase::NeedsStart => self.phase = Phase::NeedsEnd { start: offset },
            Phase::NeedsEnd { start } => self.on_range(start..offset, now),
            Phase::Restoring | Phase::Verifying | Phase::Reading => {}
        }
    }

    fn on_range(&mut self, log: std::ops::Range<Offset>, now: Monotonic) {
        if log.end < self.state.next {
            self.start_over(&format!("its log ends at offset {}", log.end));
        }
        if self.state.next < log.start {
            let lost = format!(
                "the offsets {} to {} were deleted, so the remote segments that they describe are \
                 unknown; set retention.ms=-1 and retention.bytes=-1 on the topic",
                self.state.next,
                log.start.plus(-1)
            );
            if !self.expects_loss {
                let hint = format!("to accept the loss, set {KEY_PREFIX}.retention.ms above 0");
                return self.stop(&format!("{lost}; {hint}"), now);
            }
            let message = format!("{REMOTE_LOG_METADATA_TOPIC}-{}: {lost}", self.state.index);
            self.loss.report(message);
            self.loss_reported_until = now.plus_millis(LOSS_REPORT_MS);
            self.state.next = log.start;
            self.state.last_crc = None;
            self.unsaved_records += 1;
        }
        self.on_log_start(log.start);
        let can_verify = self.state.last_crc.is_some() && log.start < self.state.next;
        self.phase = if can_verify { Phase::Verifying } else { Phase::Reading };
        self.target = log.end;
        if self.has_caught_up() {
            self.is_loaded = true;
            self.retry.succeed();
        }
    }

    /// Handles the leader's log start offset. Deleted records are a problem even after their replay, because
    /// only the brokers' snapshots still describe their segments.
    pub(super) fn on_log_start(&mut self, start: Offset) {
        let has_lost_records = start > Offset::ZERO;
        if self.expects_loss || start < Offset::ZERO || has_lost_records == self.has_lost_records {
            return;
        }
        self.has_lost_records = has_lost_records;
        self.is_snapshot_urgent = has_lost_records;
        if !has_lost_records {
            return self.loss.resolve();
        }
        self.loss.report(format!(
            "the offsets below {start} of {REMOTE_LOG_METADATA_TOPIC}-{index} were deleted, so a \
             broker without remote-log-metadata-{index}.snapshot cannot find the remote segments \
             that they describe. Copying and retention are paused for the affected partitions. \
             Back up that file and copy it to such brokers; then set {KEY_PREFIX}.retention.ms \
             above 0 and restart the brokers to accept the loss",
            index = self.state.index
        ));
    }

    /// Handles the result of [`Need::Records`], and calls `on_batch` for each batch that it applies.
    pub(super) fn on_records(
        &mut self,
        bytes: &[u8],
        now: Monotonic,
        mut on_batch: impl FnMut(&BatchHeader),
    ) {
        let before = self.state.next;
        for batch in batches(bytes) {
            let batch = match batch.and_then(|batch| batch.verify_crc().map(|()| batch)) {
                Ok(batch) => batch,
                Err(error) => return self.stop(&format!("{error}; run `ottla doctor`"), now),
            };
            let header = batch.header();
            if self.phase == Phase::Verifying {
                let is_last_replayed = header.next_offset() == self.state.next
                    && Some(header.crc) == self.state.last_crc;
                if !is_last_replayed {
                    return self.start_over("its log has other records than were replayed");
                }
                self.phase = Phase::Reading;
            } else if header.next_offset() > self.state.next {
                if let Err(reason) = self.apply(&batch) {
                    return self.stop(&reason, now);
                }
                on_batch(header);
            }
        }
        self.is_loaded |= self.has_caught_up();
        if self.state.next > before || self.has_caught_up() {
            self.retry.succeed();
        }
    }

    /// Handles OFFSET_OUT_OF_RANGE.
    pub(super) fn on_out_of_range(&mut self, now: Monotonic) {
        self.phase = Phase::NeedsStart;
        self.fail(&format!("offset {} is out of range", self.state.next), now);
    }

    /// Backs off after a failure that a retry may fix.
    pub(super) fn fail(&mut self, reason: &str, now: Monotonic) {
        let message = self.error(reason);
        self.retry.fail(now, message);
    }

    /// Drops the empty logs of deleted topics, and an old report of lost records.
    pub(super) fn prune(&mut self, topic_exists: impl Fn(Uuid) -> bool, now: Monotonic) {
        let logs = self.state.logs.iter();
        let unused = logs.filter(|(key, log)| log.is_empty() && !topic_exists(key.topic_id));
        let unused: Vec<_> = unused.map(|(key, _)| *key).collect();
        for key in unused {
            self.state.logs.remove(&key);
        }
        if now >= self.loss_reported_until && !self.has_lost_records {
            self.loss.resolve();
        }
    }

    /// Returns a snapshot once the new records outnumber the last one's entries, so that the total cost of
    /// snapshots is linear in the number of records. Also returns one as soon as the log has lost records.
    pub(super) fn take_due_snapshot(&mut self) -> Option<Snapshot> {
        let is_due = self.unsaved_records >= self.saved_entries.max(SNAPSHOT_RECORDS_MIN);
        if !self.is_loaded {
            return None;
        }
        let is_urgent = std::mem::take(&mut self.is_snapshot_urgent);
        if is_due || is_urgent { self.take_snapshot() } else { None }
    }

    /// Returns a snapshot if anything was replayed since the last one.
    pub(super) fn take_snapshot(&mut self) -> Option<Snapshot> {
        if std::mem::take(&mut self.unsaved_records) == 0 {
            return None;
        }
        self.saved_entries = self.state.entries();
        Some(self.state.clone())
    }

    fn has_caught_up(&self) -> bool {
        self.phase == Phase::Reading && self.state.next >= self.target
    }

    /// Applies all of a batch or, after an error, none of it.
    fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        let header = batch.header();
        let events = if header.is_control() { Vec::new() } else { self.decode(batch)? };
        self.unsaved_records += events.len().max(1);
        for event in events {
            self.state.logs.entry(event.partition()).or_default().apply(event);
        }
        self.state.next = header.next_offset();
        self.state.last_crc = Some(header.crc);
        Ok(())
    }

    fn decode(&self, batch: &BatchView<'_>) -> Result<Vec<MetadataEvent>, String> {
        let base = batch.header().base_offset;
        let malformed =
            |error: RecordError| format!("the batch at offset {base} is malformed: {error}");
        let mut events = Vec::new();
        for record in records(batch, &LIMITS).map_err(malformed)? {
            let record = record.map_err(malformed)?;
            let offset = record.offset;
            if offset < self.state.next {
                continue;
            }
            let value = Bytes::copy_from_slice(record.value.as_deref().unwrap_or_default());
            let event = codec::decode(value).map_err(|error| {
                format!(
                    "the record at offset {offset} is unreadable: {error}; inspect it with \
                     kafka-dump-log --remote-log-metadata-decoder, and upgrade this broker if a \
                     newer release wrote it"
                )
            })?;
            let Some(event) = event else { continue };
            let expected = self.state.topic.index_for(event.partition());
            if expected != self.state.index {
                return Err(format!(
                    "the record at offset {offset} belongs in partition {expected}; the topic's \
                     partition count must never change"
                ));
            }
            events.push(event);
        }
        Ok(events)
    }

    /// Stops before records that cannot be replayed: any later state would be wrong.
    fn stop(&mut self, reason: &str, now: Monotonic) {
        self.phase = Phase::NeedsStart;
        self.is_loaded = false;
        let message = self.error(reason);
        self.retry.fail_permanently(now, message);
    }

    fn start_over(&mut self, reason: &str) {
        let Snapshot { topic, index, next, .. } = self.state;
        tracing::warn!(
            "{REMOTE_LOG_METADATA_TOPIC}-{index} lost records below offset {next}: {reason}; \
             replaying it from the start"
        );
        self.discarded.push(std::mem::replace(&mut self.state, Snapshot::empty(topic, index)));
        self.phase = Phase::NeedsStart;
        self.is_loaded = false;
        self.unsaved_records = 0;
        self.saved_entries = 0;
    }

    fn error(&self, reason: &str) -> String {
        format!("failed to read {REMOTE_LOG_METADATA_TOPIC}-{}: {reason}", self.state.index)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;
    use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression};

    use super::*;
    use crate::ProblemKind;
    use crate::metadata::fixtures::{PARTITION, TOPIC, segment};
    use crate::metadata::topic::Topic;

    const NOW: Monotonic = Monotonic(1);

    fn consumer(snapshot: Snapshot, expects_loss: bool) -> (Consumer, Arc<Problems>) {
        let problems = Arc::new(Problems::default());
        let mut consumer = Consumer::new(Snapshot::empty(TOPIC, 0), expects_loss, &problems);
        assert_eq!(consumer.need(NOW), None);
        consumer.on_restored(snapshot);
        (consumer, problems)
    }

    fn list(consumer: &mut Consumer, log: std::ops::Range<i64>) {
        assert_eq!(consumer.need(NOW), Some(Need::Start));
        consumer.on_offset(Offset(log.start), NOW);
        assert_eq!(consumer.need(NOW), Some(Need::End));
        consumer.on_offset(Offset(log.end), NOW);
    }

    fn add(number: u8) -> Bytes {
        codec::encode(&MetadataEvent::Add(segment(number))).unwrap()
    }

    fn read(consumer: &mut Consumer, base: i64, values: &[Bytes]) {
        let (base_offset, compression) = (Offset(base), Compression::Gzip);
        let mut batch =
            BatchBuilder::new(BatchOptions { base_offset, compression, ..Default::default() });
        for value in values {
            batch.append(Timestamp(1), None, Some(value.as_ref())).unwrap();
        }
        consumer.on_records(&batch.build().unwrap(), NOW, |_| {});
    }

    fn segments(consumer: &Consumer) -> usize {
        consumer.logs().get(&PARTITION).map_or(0, crate::RemoteLog::len)
    }

    fn snapshot_of_two() -> Snapshot {
        let (mut consumer, _) = consumer(Snapshot::empty(TOPIC, 0), false);
        list(&mut consumer, 0..2);
        read(&mut consumer, 0, &[add(0), add(1)]);
        consumer.take_snapshot().unwrap()
    }

    #[test]
    fn a_partition_is_loaded_at_the_end_offset() {
        let (mut consumer, _) = consumer(Snapshot::empty(TOPIC, 0), false);
        list(&mut consumer, 0..3);
        assert_eq!(consumer.take_snapshot(), None);
        read(&mut consumer, 0, &[add(0), add(1)]);
        assert_eq!((segments(&consumer), consumer.is_loaded()), (2, false));
        read(&mut consumer, 2, &[add(2)]);
        assert_eq!((segments(&consumer), consumer.is_loaded()), (3, true));
        assert_eq!(consumer.take_due_snapshot(), None);
    }

    #[test]
    fn a_refresh_completes_at_a_newly_requested_end_offset() {
        let (mut consumer, _) = consumer(Snapshot::empty(TOPIC, 0), false);
        list(&mut consumer, 0..0);
        consumer.request = Some(RequestId(0));
        consumer.refresh(RequestId(1));
        assert_eq!((consumer.refreshed(), consumer.is_loaded()), (None, true));
        list(&mut consumer, 0..1);
        assert_eq!(consumer.refreshed(), None);
        read(&mut consumer, 0, &[add(0)]);
        assert_eq!(consumer.refreshed(), Some(RequestId(1)));
    }

    #[test]
    fn a_snapshot_is_loaded_once_the_log_confirms_its_last_batch() {
        let (mut consumer, _) = consumer(snapshot_of_two(), false);
        list(&mut consumer, 0..2);
        assert_eq!(consumer.need(NOW), Some(Need::Records(Offset(1))));
        assert!(!consumer.is_loaded());
        read(&mut consumer, 0, &[add(0), add(1)]);
        assert_eq!((segments(&consumer), consumer.is_loaded()), (2, true));
    }

    #[test]
    fn a_shorter_or_different_log_is_replayed_from_the_start() {
        let (mut shorter, _) = consumer(snapshot_of_two(), false);
        list(&mut shorter, 0..1);
        assert_eq!(shorter.discarded, [snapshot_of_two()]);
        assert_eq!((segments(&shorter), shorter.need(NOW)), (0, Some(Need::Records(Offset(0)))));

        let (mut different, _) = consumer(snapshot_of_two(), false);
        list(&mut different, 0..2);
        read(&mut different, 0, &[add(0), add(5)]);
        assert_eq!((segments(&different), different.need(NOW)), (0, Some(Need::Start)));
    }

    #[test]
    fn an_unreadable_record_stops_the_replay() {
        let (mut consumer, problems) = consumer(Snapshot::empty(TOPIC, 0), false);
        list(&mut consumer, 0..0);
        assert!(consumer.is_loaded());
        read(&mut consumer, 0, &[Bytes::from_static(&[1, 9, 0]), add(0)]);
        assert_eq!((segments(&consumer), consumer.is_loaded()), (0, false));
        let problems = problems.of(ProblemKind::Metadata);
        assert!(problems["__remote_log_metadata-0"].contains("offset 0"), "{problems:?}");
    }

    #[test]
    fn a_record_in_the_wrong_partition_stops_the_replay() {
        let topic = Topic { partitions: 2, ..TOPIC };
        let other = 1 - topic.index_for(PARTITION);
        let (mut consumer, _) = consumer(Snapshot::empty(topic, other), false);
        list(&mut consumer, 0..1);
        read(&mut consumer, 0, &[add(0)]);
        assert!(!consumer.is_loaded());
    }

    #[test]
    fn records_deleted_after_their_replay_are_a_lasting_problem_and_are_saved() {
        for expects_loss in [false, true] {
            let (mut consumer, problems) = consumer(Snapshot::empty(TOPIC, 0), expects_loss);
            list(&mut consumer, 0..2);
            read(&mut consumer, 0, &[add(0), add(1)]);
            consumer.on_log_start(Offset(2));
            consumer.prune(|_| true, Monotonic::NEVER);
            assert_eq!((segments(&consumer), consumer.is_loaded()), (2, true));
            assert_eq!(consumer.has_lost_records(), !expects_loss);
            assert_eq!(consumer.take_due_snapshot().is_none(), expects_loss);
            assert_eq!(problems.of(ProblemKind::Metadata).is_empty(), expects_loss);
        }
    }

    #[test]
    fn a_snapshot_does_not_hide_deleted_records() {
        let (mut consumer, problems) = consumer(snapshot_of_two(), false);
        list(&mut consumer, 2..2);
        assert!(consumer.is_loaded() && consumer.has_lost_records());
        assert_eq!(problems.of(ProblemKind::Metadata).len(), 1);
    }

    #[test]
    fn deleted_records_are_skipped_only_with_a_configured_retention() {
        for expects_loss in [false, true] {
            let (mut consumer, problems) = consumer(Snapshot::empty(TOPIC, 0), expects_loss);
            list(&mut consumer, 5..6);
            assert_eq!(consumer.need(NOW), expects_loss.then_some(Need::Records(Offset(5))));
            assert_eq!(problems.of(ProblemKind::Metadata).len(), 1);
        }
    }
}
