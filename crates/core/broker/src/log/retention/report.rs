//! Describes what a retention pass deleted, from the log before and after it. This reads no file.

use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::partition::PartitionName;
use ottla_runtime::{LogLimits, LogSubject, info_if};
use ottla_storage::Log;

const RETENTION: LogSubject = LogSubject::per_ten_seconds("retention", 50);
/// These deletions remove no record that a consumer could still read.
const SEGMENTS: LogSubject = LogSubject::per_minute("deleted local segments", 10);

/// The start and the size of a log.
pub(super) struct Extent {
    log_start: Offset,
    /// The base offset of the first local segment.
    first_base: Offset,
    bytes: u64,
}

/// The effect of a retention pass.
pub(super) struct Deletion {
    subject: LogSubject,
    line: String,
}

impl Extent {
    pub(super) fn of(log: &Log) -> Self {
        Self {
            log_start: log.log_start_offset(),
            first_base: log.segment_bases().next().unwrap_or(log.log_end_offset()),
            bytes: log.size_bytes(),
        }
    }
}

impl Deletion {
    /// Returns what `log` has lost since `before`, if anything.
    pub(super) fn since(before: &Extent, log: &Log) -> Option<Self> {
        let Extent { log_start, first_base, bytes } = Extent::of(log);
        let freed = before.bytes.saturating_sub(bytes);
        if log_start > before.log_start {
            let line = format!(
                "deleted offsets {} to {} ({freed} bytes): they exceed {}; the log start offset is {log_start}",
                before.log_start,
                log_start.0 - 1,
                exceeded_limit(log, bytes)
            );
            return Some(Self { subject: RETENTION, line });
        }
        if first_base <= before.first_base {
            return None;
        }
        let reason = if first_base > log_start && log.is_tiered() {
            format!("they exceed {} and are in remote storage", exceeded_limit(log, bytes))
        } else {
            format!("they are below the log start offset {log_start}")
        };
        let line = format!(
            "deleted the local segments of offsets {} to {} ({freed} bytes): {reason}",
            before.first_base,
            first_base.0 - 1
        );
        Some(Self { subject: SEGMENTS, line })
    }

    pub(super) fn log(&self, name: &PartitionName, limits: &LogLimits, now: Monotonic) {
        info_if!(limits.allows(self.subject, name.topic_id, now), partition = %name, "{}", self.line);
    }
}

/// Names the limit that deleted the newest of the deleted segments. The size limit never leaves fewer bytes than it allows.
fn exceeded_limit(log: &Log, remaining_bytes: u64) -> String {
    let settings = log.settings();
    let (prefix, ms, bytes) = match settings.local_retention {
        Some(local) if !local.is_copy_disabled => ("local.", local.ms, local.bytes),
        _ => ("", settings.topic.retention_ms, settings.topic.retention_bytes),
    };
    let is_by_size = ms < 0 || u64::try_from(bytes).is_ok_and(|limit| remaining_bytes >= limit);
    if is_by_size {
        format!("{prefix}retention.bytes={bytes}")
    } else {
        format!("{prefix}retention.ms={ms}")
    }
}
