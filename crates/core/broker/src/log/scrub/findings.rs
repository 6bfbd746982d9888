//! The corrupt batches that a directory's scrubber has found: their health issues, and a checkpoint that keeps them
//! across restarts. Each is read again periodically, which notices every way in which data is deleted or
//! replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use ottla_protocol::ids::{Monotonic, Offset, PartitionIndex};
use ottla_replication::partition::{Directory, Partition, PartitionId};
use ottla_storage::dirs::files;
use ottla_storage::{BatchLocation, CorruptBatch, Recheck, ScrubStart, checkpoint};

use super::ADVICE;
use crate::log::context::LogContext;
use crate::observability::health::HEALTH_CHECK_INTERVAL_MS;

/// The file in each log directory that lists its corrupt batches. It exists only while there are any.
const CHECKPOINT: &str = "ottla-corrupt-batch-checkpoint";

/// The limits on tracked batches, for one log and for one directory.
const PER_LOG_MAX: usize = 16;
const BATCHES_MAX: usize = 256;

/// The batches of one log. A value is `None` until a batch from the checkpoint has been read again.
type Batches = BTreeMap<BatchLocation, Option<CorruptBatch>>;

#[derive(Default)]
pub(super) struct Findings {
    is_loaded: bool,
    by_log: BTreeMap<PartitionId, Batches>,
    /// Logs with corrupt batches beyond the limits. They are verified again when a tracked batch is gone.
    untracked: BTreeSet<PartitionId>,
    next_check: Monotonic,
    is_report_stale: bool,
    is_checkpoint_stale: bool,
}

impl Findings {
    pub(super) fn need_checks(&self) -> bool {
        !self.is_loaded || !self.by_log.is_empty() || self.is_checkpoint_stale
    }

    pub(super) fn count(&self) -> usize {
        self.by_log.values().flat_map(Batches::values).flatten().count()
    }

    /// Tracks a batch if it is also corrupt in the log's current segment.
    pub(super) fn confirm(
        &mut self,
        ctx: &LogContext,
        directory: &Directory,
        log: PartitionId,
        location: BatchLocation,
    ) {
        let known = self.by_log.get(&log);
        if known.is_some_and(|known| known.contains_key(&location)) {
            return;
        }
        if known.is_some_and(|known| known.len() >= PER_LOG_MAX) || self.count() >= BATCHES_MAX {
            self.untracked.insert(log);
        } else if let Recheck::Corrupt(corrupt) = read_again(ctx, directory, log, location) {
            self.by_log.entry(log).or_default().insert(location, Some(corrupt));
            self.is_report_stale = true;
            self.is_checkpoint_stale = true;
        }
    }

    /// Forgets the batches that are gone, and returns the logs to verify again because of that. Unless
    /// `is_thorough`, it reads only the first remaining batch of each log, and no unreadable one: a bad sector
    /// can stall the disk.
    pub(super) fn recheck(
        &mut self,
        ctx: &LogContext,
        directory: &Directory,
        now: Monotonic,
        is_thorough: bool,
    ) -> BTreeSet<PartitionId> {
        let mut replaced = BTreeSet::new();
        if now < self.next_check && !is_thorough {
            return replaced;
        }
        self.next_check = now.plus_millis(HEALTH_CHECK_INTERVAL_MS / 2);
        self.load(ctx, directory);
        for (log, batches) in &mut self.by_log {
            let mut is_corrupt = false;
            let before = batches.len();
            batches.retain(|location, known| {
                let skips = |known: &CorruptBatch| is_corrupt || known.is_unreadable;
                if !is_thorough && known.as_ref().is_some_and(skips) {
                    return has_segment(ctx, directory, *log, location.segment);
                }
                match read_again(ctx, directory, *log, *location) {
                    Recheck::Corrupt(corrupt) => {
                        *known = Some(corrupt);
                        is_corrupt = true;
                    }
                    Recheck::Gone => return false,
                    Recheck::Unknown => {}
                }
                true
            });
            if batches.len() < before {
                replaced.insert(*log);
            }
            self.is_report_stale = true;
        }
        self.by_log.retain(|_, batches| !batches.is_empty());
        if !replaced.is_empty() {
            self.is_checkpoint_stale = true;
            replaced.append(&mut self.untracked);
        }
        replaced
    }

    /// Returns the health issue's message for each partition, if they may have changed since the last call.
    pub(super) fn take_messages(&mut self, ctx: &LogContext) -> Option<BTreeMap<String, String>> {
        let messages = self.by_log.iter().filter_map(|((topic_id, index), batches)| {
            let partition = ctx.partitions.get(*topic_id, index.0)?;
            Some((partition.name.to_string(), message(&partition, batches)?))
        });
        std::mem::take(&mut self.is_report_stale).then(|| messages.collect())
    }

    fn load(&mut self, ctx: &LogContext, directory: &Directory) {
        if std::mem::replace(&mut self.is_loaded, true) || directory.offline().is_some() {
            return;
        }
        let path = directory.path.join(CHECKPOINT);
        let Ok(text) = files::read_text(ctx.disk(), &path) else {
            // The next pass finds the batches again.
            return tracing::debug!("failed to read {}", path.display());
        };
        let expected = "TOPIC_ID PARTITION SEGMENT POSITION OFFSET FINGERPRINT";
        match checkpoint::parse_lines(&text.unwrap_or_default(), expected, parse_line) {
            Ok(entries) => entries.into_iter().take(BATCHES_MAX).for_each(|(log, location)| {
                self.by_log.entry(log).or_default().insert(location, None);
            }),
            Err(error) => {
                tracing::warn!("ignoring {}: {error}", path.display());
                self.is_checkpoint_stale = true;
            }
        }
    }

    /// Brings the directory's checkpoint up to date.
    pub(super) fn save(&mut self, ctx: &LogContext, directory: &Directory) {
        if !std::mem::take(&mut self.is_checkpoint_stale) || directory.offline().is_some() {
            return;
        }
        let all = self.by_log.iter().flat_map(|(log, all)| all.keys().map(move |at| (log, at)));
        let text = checkpoint::render_lines(all.map(|((topic_id, index), location)| {
            let BatchLocation { segment, position, first_offset, fingerprint } = location;
            move |line: &mut String| {
                write!(line, "{topic_id} {index} {segment} {position} {first_offset} {fingerprint}")
            }
        }));
        let path = directory.path.join(CHECKPOINT);
        let saved = if self.by_log.is_empty() {
            files::remove(ctx.disk(), &path).map(drop)
        } else {
            files::replace(ctx.disk(), &path, text.as_bytes())
        };
        if let Err(error) = saved {
            tracing::debug!("failed to save the list of corrupt batches; retrying: {error}");
            self.is_checkpoint_stale = true;
        }
    }
}

fn parse_line(line: &str) -> Option<(PartitionId, BatchLocation)> {
    let fields: Vec<_> = line.split(' ').collect();
    let [topic_id, index, segment, position, first_offset, fingerprint] = fields[..] else {
        return None;
    };
    let location = BatchLocation {
        segment: Offset(segment.parse().ok()?),
        position: position.parse().ok()?,
        first_offset: Offset(first_offset.parse().ok()?),
        fingerprint: fingerprint.parse().ok()?,
    };
    Some(((topic_id.parse().ok()?, PartitionIndex(index.parse().ok()?)), location))
}

/// Reads a batch again, and asks for its repair. It counts as gone if its log has left the directory.
fn read_again(
    ctx: &LogContext,
    directory: &Directory,
    log: PartitionId,
    location: BatchLocation,
) -> Recheck {
    let Some(partition) = ctx.replica_in(directory, log) else { return Recheck::Gone };
    match partition.with_replica(|log, _| log.begin_scrub(location.segment)) {
        Ok(ScrubStart::Ready(segment)) => {
            let found = segment.recheck(location);
            if matches!(found, Recheck::Corrupt(_)) {
                partition.report_damage(location.first_offset);
            }
            found
        }
        Ok(ScrubStart::Gone) => Recheck::Gone,
        Ok(ScrubStart::Missing | ScrubStart::Unavailable(_)) | Err(_) => Recheck::Unknown,
    }
}

/// Whether the segment exists, or may exist in an offline directory.
fn has_segment(ctx: &LogContext, directory: &Directory, log: PartitionId, base: Offset) -> bool {
    let partition = ctx.replica_in(directory, log);
    partition
        .is_some_and(|found| found.with_replica(|log, _| log.has_segment(base)).unwrap_or(true))
}

fn message(partition: &Partition, batches: &Batches) -> Option<String> {
    let mut all = batches.values().flatten();
    let CorruptBatch { location, last_offset, path, reason, .. } = all.next()?;
    let more = if all.next().is_some() { "; later batches are corrupt too" } else { "" };
    let name = &partition.name;
    let (position, first_offset) = (location.position, location.first_offset);
    Some(format!(
        "{name} has a corrupt batch in {} at position {position}, which affects offsets \
         {first_offset} to {last_offset}: {reason}{more}. {ADVICE}",
        path.display(),
    ))
}
