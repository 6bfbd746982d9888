//! Looks for signs that the owner of remote segments is running. Their absence proves nothing, so its successor
//! also delays deletions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_config::{BrokerConfig, keys};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Timestamp};
use ottla_tiered::restore::TopicRecord;

use super::bucket::{Bucket, StoreArgs};
use crate::failure::{Outcome, failed, print_error};
use crate::time::now_millis;

/// A watch lasts a quarter longer than the interval of the owner's catalog, within these bounds.
const WATCH_MIN: Duration = Duration::from_secs(3);
const WATCH_MAX: Duration = Duration::from_secs(60);
/// How much longer than its intervals a busy broker may take to upload its catalog.
const UPLOAD_MARGIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(300);

/// Describes an interval of the owner's catalog that is too long for a watch to notice a busy owner.
pub(crate) fn blind_spot(interval: Duration) -> Option<String> {
    (interval > WATCH_MAX).then(|| {
        format!(
            "the owner writes its catalog only every {} s, so watching it for {} s cannot tell whether it is running",
            interval.as_secs(),
            WATCH_MAX.as_secs()
        )
    })
}

/// Reads the catalog until `is_done`, for up to two of its `interval`s. Returns false if that time ends.
pub(crate) async fn poll_catalog(
    store: &StoreArgs,
    interval: Duration,
    mut is_done: impl FnMut(&Bucket) -> bool,
) -> Outcome<bool> {
    let config = store.load()?;
    let interval = interval.min(WATCH_MAX);
    let limit = 2 * interval + UPLOAD_MARGIN;
    let deadline = Instant::now() + limit;
    print_error(format_args!("ottla: waiting up to {} s for the owner's catalog", limit.as_secs()));
    loop {
        let is_last = Instant::now() >= deadline;
        let is_done = is_done(&Bucket::open_catalog(&config).await?);
        if is_done || is_last {
            return Ok(is_done);
        }
        tokio::time::sleep((interval / 4).max(POLL_INTERVAL_MIN)).await;
    }
}

/// Waits until an owner that writes its catalog every `interval` would have done so since `earlier` was read.
pub(crate) async fn wait(earlier: &Bucket, interval: Duration) {
    let length = (interval + interval / 4).clamp(WATCH_MIN, WATCH_MAX);
    print_error(format_args!("ottla: watching the owner's objects for {} s", length.as_secs()));
    tokio::time::sleep(length.saturating_sub(earlier.listed_at.elapsed())).await;
}

/// Whether broker `node` of the cluster `cluster_id`, or of the owner of one of `topics`, is changing its catalog in
/// the store of `config`. Fails if the store cannot show that.
pub(crate) async fn is_broker_running(
    config: &BrokerConfig,
    cluster_id: &str,
    node: BrokerId,
    topics: &BTreeSet<Uuid>,
) -> Outcome<bool> {
    let earlier = Bucket::open_catalog(config).await?;
    let watched = watched_topics(&earlier, cluster_id, topics);
    let owners: BTreeSet<_> = watched.iter().filter_map(TopicRecord::describer).collect();
    let own_interval_ms = config.get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).unsigned_abs();
    let interval_ms = watched.iter().filter_map(TopicRecord::interval_ms).max();
    let interval = Duration::from_millis(interval_ms.unwrap_or(own_interval_ms));
    if let Some(damage) = earlier.damage.first() {
        return Err(failed(damage));
    }
    if owners.is_empty() {
        return Err(failed(format_args!("{} has no catalog of its cluster", earlier.location())));
    }
    if let Some(cause) = blind_spot(interval) {
        return Err(failed(cause));
    }
    wait(&earlier, interval).await;
    let later = Bucket::open_catalog(config).await?;
    let has_written = |owner: &Uuid| {
        later.catalog.written_ms(*owner, node) != earlier.catalog.written_ms(*owner, node)
    };
    Ok(owners.iter().any(has_written))
}

/// The catalog's entries for `topics`. If it has none of them, the entries that the cluster `cluster_id` describes.
fn watched_topics<'a>(
    bucket: &'a Bucket,
    cluster_id: &str,
    topics: &BTreeSet<Uuid>,
) -> Vec<TopicRecord<'a>> {
    let mut entries = bucket.catalog.topics(&bucket.inventory);
    if entries.iter().any(|entry| topics.contains(&entry.id)) {
        entries.retain(|entry| topics.contains(&entry.id));
    } else {
        entries.retain(|entry| {
            entry.describer().is_some_and(|id| bucket.catalog.is_named(id, cluster_id))
        });
    }
    entries
}

/// Returns the end of a deletion delay that begins now.
pub(crate) fn delay_end(delay: Duration) -> Timestamp {
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Timestamp(now_millis().saturating_add(delay_ms))
}
