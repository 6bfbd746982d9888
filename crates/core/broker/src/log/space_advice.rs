//! Tells the operator what takes a log directory's space, and how to free it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::SuspendedRetention;
use ottla_metadata::names::topic_operand;
use ottla_protocol::ids::Now;
use ottla_replication::partition::Partition;

use super::Retention;

const TOPICS_NAMED_MAX: usize = 3;
/// A shorter retention would delete records before any consumer has them.
const RETENTION_MS_MIN: i64 = 1000;
const LOCAL_RETENTION: &str = "local.retention.ms";

/// The replicas of one topic in the directory.
#[derive(Default)]
struct Usage {
    bytes: u64,
    /// The bytes that the settings do not keep.
    expired_bytes: u64,
    /// Whether a segment has both deleted and retained records.
    is_partly_deleted: bool,
    /// The setting that expires the local segments; `None` if none does.
    setting: Option<&'static str>,
    /// The reason why `setting` is not `retention.ms`.
    remark: &'static str,
    /// The retention that a restore has suspended.
    restored: Option<SuspendedRetention>,
}

/// Returns the advice for a directory with these `replicas`. Takes their locks.
pub(super) fn advise(replicas: &[Arc<Partition>], retention: &Retention, now: Now) -> String {
    let mut topics = BTreeMap::<&str, Usage>::new();
    for replica in replicas {
        topics.entry(&replica.name.topic).or_default().add(replica, retention, now);
    }
    let mut topics: Vec<_> = topics.into_iter().filter(|(_, usage)| usage.bytes > 0).collect();
    if topics.is_empty() {
        return "No topic has records there, so retention can free nothing. Delete other files, or add disk space"
            .to_owned();
    }
    let outlook = match topics.iter().map(|(_, usage)| usage.expired_bytes).sum() {
        0 => "The current settings can free nothing".to_owned(),
        bytes => format!(
            "Retention frees {} once those records are replicated and, if tiered, copied",
            show(bytes)
        ),
    };
    topics.sort_by_key(|(_, usage)| Reverse(usage.bytes));
    let resumption = resumption(&topics).unwrap_or_default();
    topics.truncate(TOPICS_NAMED_MAX);
    let largest: Vec<_> = topics
        .iter()
        .map(|(name, usage)| {
            let rest = if usage.is_partly_deleted {
                ", with deleted records whose segment needs another trim"
            } else {
                ""
            };
            format!("{name} ({}{}{rest})", show(usage.bytes), usage.remark)
        })
        .collect();
    // Deleting the records of a small topic would free too little space to justify their loss.
    let total: u64 = topics.iter().map(|(_, usage)| usage.bytes).sum();
    let mut large = topics.iter().filter(|(_, usage)| usage.bytes >= total / 4);
    let lowering = large.find_map(|(name, usage)| usage.lowering(name, replicas, now));
    format!(
        "{resumption}The largest topics there are {}. {outlook}. {}You can delete records with `ottla topic trim-prefix`, \
         delete topics, or add disk space. `ottla top` names the producers to stop or throttle",
        largest.join(", "),
        lowering.unwrap_or_default()
    )
}

/// Names the first of `topics` whose retention a restore has suspended. They may hold records that nobody needs.
fn resumption(topics: &[(&str, Usage)]) -> Option<String> {
    let restored = topics.iter().filter_map(|(name, usage)| {
        let change = usage.restored?;
        Some(format!("{name} ({}; {change})", show(usage.bytes)))
    });
    let named: Vec<_> = restored.take(TOPICS_NAMED_MAX).collect();
    (!named.is_empty()).then(|| {
        format!(
            "First resume the retention that a restore has suspended, if the expired records may be deleted: {}. ",
            named.join(", ")
        )
    })
}

impl Usage {
    /// Returns the command that expires a quarter of the topic, unless that much has expired and only waits.
    fn lowering(&self, name: &str, replicas: &[Arc<Partition>], now: Now) -> Option<String> {
        let wanted = self.bytes.div_ceil(4);
        let setting = self.setting?;
        if self.expired_bytes >= wanted {
            return None;
        }
        let own = replicas.iter().filter(|replica| replica.name.topic == name);
        let dated = own.filter_map(|replica| {
            replica.with_replica(|log, _| log.retention_timestamps()).ok()?.ok()
        });
        let mut segments: Vec<_> = dated.flatten().collect();
        segments.sort_unstable();
        let mut freed = 0;
        let (newest_to_delete, _) = segments.iter().find(|(_, bytes)| {
            freed += bytes;
            freed >= wanted
        })?;
        let ms = now.wall.0.saturating_sub(newest_to_delete.0).saturating_sub(1);
        if ms < RETENTION_MS_MIN {
            return None;
        }
        let freed = show(freed);
        let command = format!("ottla config set topic {}", topic_operand(name));
        let loss = "and from then on all its segments of that age, so afterwards restore the value, and \
                    bound the topic with retention.bytes";
        Some(match setting {
            LOCAL_RETENTION => format!(
                "`{command} {setting}={ms}` frees {freed} if a store on another disk accepts the copies. \
                 Otherwise `{command} retention.ms={ms} {setting}=-2` deletes those and its remote records, {loss}. "
            ),
            _ => format!("`{command} {setting}={ms}` deletes at least {freed} of it, {loss}. "),
        })
    }

    fn add(&mut self, replica: &Partition, retention: &Retention, now: Now) {
        let settings = Arc::clone(&replica.topic_settings());
        let is_suspended = retention.is_suspended(replica);
        self.setting = None;
        self.restored = SuspendedRetention::decode(settings.retention_ms)
            .filter(|_| settings.cleanup_policy.delete);
        if is_suspended {
            self.remark = ", retention suspended";
        } else if replica.name.topic.starts_with("__") {
            self.remark = ", internal";
        } else if settings.tiering().is_some_and(|tiering| !tiering.copy_disabled) {
            self.setting = Some(LOCAL_RETENTION);
            self.remark = ", tiered";
        } else if settings.cleanup_policy.delete {
            self.setting = Some("retention.ms");
            self.remark = "";
        } else {
            self.remark = ", no retention by its cleanup.policy";
        }
        // An offline or deleted replica adds nothing.
        let _ = replica.with_replica(|log, _| {
            self.bytes += log.size_bytes();
            let start = log.log_start_offset();
            self.is_partly_deleted |= start < log.log_end_offset()
                && log
                    .segment_bases()
                    .filter(|base| *base <= start)
                    .last()
                    .is_some_and(|base| base < start);
            self.expired_bytes +=
                if is_suspended { 0 } else { log.expired_bytes(now).unwrap_or(0) };
        });
    }
}

fn show(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes.div_ceil(1024)),
        mebibytes => format!("{mebibytes} MiB"),
    }
}
