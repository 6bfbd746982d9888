//! The rules for copying one partition between two leaders, without I/O.
//!
//! A cursor opens at the destination's end, once the source has confirmed the records before it. Any error closes it.

use std::rc::Rc;
use std::time::Instant;

use ottla_client::failure::{Failure, check, failed};
use ottla_client::time::show_duration;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::messages::fetch_response::PartitionData;

use super::ends::{End, Ends};
use super::shared::{Claim, Route, Shared};
use super::validation::Validation;
use crate::advice::of_source;
use crate::batches::{self, Converted, Markers};
use crate::checkpoint::{Cause, Sample, Stop};
use crate::epochs::{self, EpochEnd};
use crate::topics::is_purged_by_streams;

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(100, 5000);

pub(super) struct Cursor {
    shared: Rc<Shared>,
    pub(super) claim: Rc<Claim>,
    pub(super) route: Route,
    /// The destination's log end; `None` while the cursor is closed.
    position: Option<i64>,
    /// The end of the fetched offsets. Those above `position` have nothing to copy. It is not stored, because
    /// opening validates the source's history only up to `position`.
    fetched_end: i64,
    pub(super) markers: Markers,
    /// The fetch offset that the source's fetch session has.
    pub(super) in_session: Option<i64>,
    /// The mirrored record that the first fetch after opening must return again.
    expected: Option<Sample>,
    /// Whether the log start offset waits for the group offsets; see [`Claim::purgeable`].
    defers_purge: bool,
    /// The source's last stable offset, once a fetch has returned it.
    source_end: Option<i64>,
    destination_start: i64,
    /// A log start offset of the source that waits for the validation of the topic's other partitions.
    pending_start: Option<End>,
    stable_ends: Ends,
    high_watermarks: Ends,
    has_reported_compaction: bool,
    failures: u32,
    pub(super) retry_at: Instant,
}

/// The leaders' offsets for a partition whose cursor is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lookup {
    pub(super) position: i64,
    pub(super) source_start: i64,
    pub(super) source_high_watermark: i64,
    /// The end of [`Cursor::epoch_before`] the position, if there is one.
    pub(super) epoch_end: Option<EpochEnd>,
}

/// Why a cursor closes.
#[derive(Debug)]
pub(super) enum Halt {
    Retry(String),
    Stop(Stop),
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

impl Halt {
    pub(super) fn source(failure: impl std::borrow::Borrow<Failure>) -> Self {
        Self::Retry(of_source(failure.borrow()))
    }

    pub(super) fn destination(failure: impl std::borrow::Borrow<Failure>) -> Self {
        Self::Retry(format!("destination: {}", failure.borrow()))
    }
}

impl Cursor {
    pub(super) fn new(shared: Rc<Shared>, claim: Rc<Claim>, route: Route) -> Self {
        Self {
            defers_purge: is_purged_by_streams(&claim.name.topic)
                && !shared.options.groups.is_empty(),
            shared,
            claim,
            route,
            position: None,
            fetched_end: 0,
            markers: Markers::Copied,
            in_session: None,
            expected: None,
            source_end: None,
            destination_start: 0,
            pending_start: None,
            stable_ends: Ends::default(),
            high_watermarks: Ends::default(),
            has_reported_compaction: false,
            failures: 0,
            retry_at: Instant::now(),
        }
    }

    /// Whether the partition still belongs to this cursor. Check it after each `await`.
    pub(super) fn is_current(&self) -> bool {
        self.claim.route.get() == Some(self.route)
    }

    pub(super) fn should_open(&self, now: Instant) -> bool {
        self.position.is_none() && now >= self.retry_at && self.claim.are_epochs_stored()
    }

    pub(super) const fn position(&self) -> Option<i64> {
        self.position
    }

    pub(super) fn fetch_offset(&self) -> Option<i64> {
        self.next_to_copy().map(|next| self.expected.map_or(next, |sample| sample.offset))
    }

    fn next_to_copy(&self) -> Option<i64> {
        Some(self.copied_end()?.max(self.claim.checkpoint.borrow().first_offset))
    }

    /// The offset below which the destination has all committed records, between two rounds.
    fn copied_end(&self) -> Option<i64> {
        Some(self.position?.max(self.fetched_end))
    }

    pub(super) fn is_behind(&self) -> bool {
        self.position.is_some() && self.source_end > self.copied_end()
    }

    pub(super) fn epoch_before(&self, position: i64) -> Option<i32> {
        self.claim.checkpoint.borrow().epochs.before(position)
    }

    pub(super) fn open(&mut self, lookup: Lookup, now_ms: i64) -> Result<(), Halt> {
        let Lookup { position, source_start, .. } = lookup;
        self.check_history(lookup)?;
        let mut checkpoint = self.claim.checkpoint.borrow_mut();
        let name = &self.claim.name;
        if position > 0 && checkpoint.epochs.is_empty() {
            self.accept_gap(Cause::NoCheckpoint.with(format!(
                "the checkpoint is lost, so the records before offset {position} cannot be validated"
            )), None)?;
            checkpoint.epochs.assign(epochs::UNKNOWN, 0..position);
        }
        let wanted = position.max(checkpoint.first_offset);
        if source_start > wanted {
            if checkpoint.has_caught_up || position > checkpoint.first_offset {
                let stop = Cause::LogStartPassed.with(format!(
                    "the source deleted offsets {wanted} to {} before they were copied",
                    source_start - 1
                ));
                let harmless = if checkpoint.has_caught_up {
                    is_purged_by_streams(&name.topic)
                        .then_some("Kafka Streams purges its repartition topics")
                } else {
                    // The destination follows the log start, so the result equals that of a later first copy.
                    Some("this is the first copy")
                };
                self.accept_gap(stop, harmless)?;
                checkpoint.skipped_offsets += source_start - wanted;
            }
            checkpoint.first_offset = source_start;
            checkpoint.epochs.assign(epochs::UNKNOWN, position..source_start);
            self.claim.gaps.borrow_mut().push(wanted..source_start);
            // A growing backoff would let the source delete more each time.
            self.failures = 0;
        }
        if position == 0 {
            // The destination has no record that this could delete.
            self.claim.validated_start.set(source_start);
        }
        let synced_ms = *checkpoint.synced_ms.get_or_insert(now_ms);
        checkpoint.complete_ms.get_or_insert(synced_ms);
        checkpoint.position = position;
        checkpoint.validated_epoch = Some(self.route.source.epoch);
        self.position = Some(position);
        self.fetched_end = position;
        self.expected =
            checkpoint.sample.filter(|it| (source_start..position).contains(&it.offset));
        Ok(())
    }

    /// Checks that the source still has the mirrored records.
    pub(super) fn check_history(&self, lookup: Lookup) -> Result<(), Halt> {
        let position = lookup.position;
        let leader_epoch = self.route.source.epoch;
        match self.epoch_before(position).zip(lookup.epoch_end) {
            // A deposed leader that is cut off looks the same as a restored cluster, so this is no evidence.
            Some((epoch, _)) if (0..epoch).contains(&leader_epoch) => {
                Err(Halt::source(failed(format_args!(
                    "the leader has epoch {leader_epoch}, but the mirror has copied epoch {epoch}; the broker is cut \
                 off from its controllers, or a restore has truncated the source"
                ))))
            }
            Some((epoch, end)) => {
                let is_compacted = self.claim.tombstone_retention_ms.get().is_some();
                Ok(end.check(EpochEnd { epoch, offset: position }, is_compacted)?)
            }
            None if lookup.source_high_watermark < position => {
                Err(Halt::Stop(Cause::SourceTruncated.with(format!(
                    "the mirror is at offset {position}, but the source ends at {}",
                    lookup.source_high_watermark
                ))))
            }
            None => Ok(()),
        }
    }

    /// Logs a gap and continues, if it is `harmless` for a reason or `--skip-gaps` applies.
    fn accept_gap(&self, stop: Stop, harmless: Option<&str>) -> Result<(), Stop> {
        let name = &self.claim.name;
        let allowed = || self.shared.skips_gaps(&name.topic).then_some("of --skip-gaps");
        let Some(reason) = harmless.or_else(allowed) else { return Err(stop) };
        self.shared.log(&format!("{name}: {}; continuing, because {reason}", stop.evidence));
        Ok(())
    }

    /// Returns the batches to append. Their epochs must be stored first.
    pub(super) fn on_fetched(
        &mut self,
        data: &PartitionData,
        now_ms: i64,
    ) -> Result<Converted, Halt> {
        let Some((position, from)) = self.position.zip(self.next_to_copy()) else {
            return Ok(Converted::default());
        };
        check("failed to fetch", data.error_code, None).map_err(Halt::source)?;
        self.check_sample(data)?;
        let converted =
            batches::convert(data, from, position, self.markers).map_err(Halt::source)?;
        let stable =
            if data.last_stable_offset < 0 { data.high_watermark } else { data.last_stable_offset };
        // Some brokers omit both offsets while they wait for remote storage.
        self.source_end = (stable >= 0).then_some(stable.max(converted.fetched_end));
        if self.expected.is_none() {
            self.claim.source_start.update(|start| start.max(data.log_start_offset));
        }
        if let Some(end) = self.source_end {
            let mut checkpoint = self.claim.checkpoint.borrow_mut();
            checkpoint.source_end = Some(end);
            checkpoint.unstable_offsets = data.high_watermark.saturating_sub(end).max(0);
        }
        if let Some((first, _)) = converted.epochs.first() {
            if let Some(last) =
                self.epoch_before(position).filter(|last| (0..*last).contains(first))
            {
                return Err(Halt::Stop(Cause::SourceTruncated.with(format!(
                    "the mirror has copied leader epoch {last} up to offset {position}, but the source continues with epoch {first}"
                ))));
            }
            self.check_tombstones(&converted, now_ms)?;
        }
        self.fetched_end = converted.fetched_end;
        let epochs = &mut self.claim.checkpoint.borrow_mut().epochs;
        converted.epochs.iter().for_each(|(epoch, offsets)| epochs.assign(*epoch, offsets.clone()));
        Ok(converted)
    }

    fn check_sample(&mut self, data: &PartitionData) -> Result<(), Halt> {
        let Some(expected) = self.expected else { return Ok(()) };
        match batches::contradicts(data, expected).map_err(Halt::source)? {
            Some(true) => return Err(expected.replaced().into()),
            Some(false) => self.expected = None,
            // The response ends before the sample's offset, so the next fetch repeats the check.
            None => {}
        }
        Ok(())
    }

    /// A tombstone that the source has removed before the mirror fetched it leaves its key alive on the destination.
    /// A fetch in which no offset is missing has lost none, however late it is.
    fn check_tombstones(&mut self, converted: &Converted, now_ms: i64) -> Result<(), Stop> {
        let Some(retention_ms) = self.claim.tombstone_retention_ms.get() else { return Ok(()) };
        let mut checkpoint = self.claim.checkpoint.borrow_mut();
        if self.position <= Some(self.claim.source_start.get()) {
            // The destination retains no key that could be stale, so a first copy begins now.
            checkpoint.synced_ms = Some(now_ms);
            checkpoint.has_caught_up = false;
        }
        let behind_ms = checkpoint.behind_ms(now_ms);
        if behind_ms <= retention_ms {
            self.has_reported_compaction = false;
        } else if converted.is_compacted && !self.has_reported_compaction {
            let stop = Cause::CompactionPassed.with(format!(
                "the source has compacted offsets while the mirror was behind for {}, longer than \
                 delete.retention.ms={retention_ms}, so the copy may lack tombstones",
                show_duration(behind_ms)
            ));
            self.accept_gap(stop, None)?;
            self.has_reported_compaction = true;
        }
        Ok(())
    }

    /// Records that a fetch from `sent_ms` has succeeded.
    pub(super) fn on_fetch_succeeded(&mut self, sent_ms: i64) {
        // Compaction can remove the expected record together with all later ones.
        let is_compacted = self.claim.tombstone_retention_ms.get().is_some();
        if self.source_end.is_none() || (self.expected.is_some() && !is_compacted) {
            return;
        }
        self.claim.validated_ms.set(Some(sent_ms));
        let offset = self.claim.source_start.get();
        if offset > self.claim.validated_start.get() {
            self.pending_start.get_or_insert(End { offset, seen_ms: sent_ms });
        }
    }

    pub(super) const fn has_pending_start(&self) -> bool {
        self.pending_start.is_some()
    }

    pub(super) fn accept_pending_start(&mut self, validation: Validation) {
        let accepted =
            self.pending_start.take_if(|start| validation.allows_log_start(start.seen_ms));
        if let Some(start) = accepted {
            self.claim.validated_start.update(|offset| offset.max(start.offset));
        }
    }

    /// The log start offset that the destination should have.
    pub(super) fn log_start(&self) -> i64 {
        let start = self.claim.validated_start.get();
        if self.defers_purge { start.min(self.claim.purgeable.get()) } else { start }
    }

    pub(super) fn can_raise_log_start(&self) -> bool {
        self.position
            .is_some_and(|position| self.log_start().min(position) > self.destination_start)
    }

    pub(super) fn on_appended(&mut self, appended: &Converted, log_start: i64) {
        self.position = Some(appended.end);
        self.destination_start = log_start;
        let mut checkpoint = self.claim.checkpoint.borrow_mut();
        checkpoint.position = appended.end;
        checkpoint.sample = appended.sample.or(checkpoint.sample);
    }

    /// Ends a round. `fetched_ms` is when its fetch was sent, unless the round was throttled.
    pub(super) fn on_round(&mut self, fetched_ms: Option<i64>, now_ms: i64) {
        let Some(position) = self.copied_end() else { return };
        let mut checkpoint = self.claim.checkpoint.borrow_mut();
        let fetched = self.source_end.zip(fetched_ms);
        if fetched.is_some() {
            checkpoint.error = None;
            self.failures = 0;
        }
        if checkpoint.error.is_none() {
            checkpoint.healthy_ms = now_ms;
        }
        let Some((offset, seen_ms)) = fetched else { return };
        let high_watermark = End { offset: offset + checkpoint.unstable_offsets, seen_ms };
        self.high_watermarks.advance(high_watermark, position, &mut checkpoint.complete_ms);
        let has_passed_an_end =
            self.stable_ends.advance(End { offset, seen_ms }, position, &mut checkpoint.synced_ms);
        if has_passed_an_end && !checkpoint.has_caught_up {
            checkpoint.has_caught_up = true;
            self.shared.wake_leases.notify_one();
        }
    }

    pub(super) fn close(&mut self, halt: Halt) {
        self.position = None;
        self.in_session = None;
        self.source_end = None;
        self.retry_at = Instant::now() + BACKOFF.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        let mut checkpoint = self.claim.checkpoint.borrow_mut();
        match halt {
            Halt::Retry(error) => {
                checkpoint.error = Some(error);
                self.shared.wake_routing.notify_one();
            }
            Halt::Stop(stop) => {
                checkpoint.stop = Some(stop);
                self.claim.route.set(None);
                self.shared.wake_leases.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests;
