//! Looks for signs that the owner of remote segments is running. Their absence proves nothing, so its successor
//! also delays deletions.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_config::{BrokerConfig, keys};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Timestamp};
use ottla_tiered::restore::TopicRecord;

use super::bucket::Bucket;
use crate::failure::{Outcome, print_error};
use crate::time::now_millis;

/// A watch lasts a quarter longer than the interval of the owner's catalog, within these bounds.
const WATCH_MIN: Duration = Duration::from_secs(3);
const WATCH_MAX: Duration = Duration::from_secs(60);

/// Waits until an owner that writes its catalog every `interval` would have done so since `earlier` was read.
pub(super) async fn wait(earlier: &Bucket, interval: Duration) {
    let length = (interval + interval / 4).clamp(WATCH_MIN, WATCH_MAX);
    print_error(format_args!("ottla: watching the owner's objects for {} s", length.as_secs()));
    tokio::time::sleep(length.saturating_sub(earlier.listed_at.elapsed())).await;
}

/// Whether broker `node` of the cluster that owns one of `topics` is changing its catalog in the store of `config`.
pub(crate) async fn is_broker_running(
    config: &BrokerConfig,
    node: BrokerId,
    topics: &BTreeSet<Uuid>,
) -> Outcome<bool> {
    let earlier = Bucket::open_catalog(config).await?;
    let owned: Vec<_> =
        topics.iter().filter_map(|id| earlier.catalog.topic(*id, &earlier.inventory)).collect();
    let owners: BTreeSet<_> = owned.iter().filter_map(TopicRecord::owner).collect();
    if owners.is_empty() {
        return Ok(false);
    }
    let own_interval_ms = config.get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).unsigned_abs();
    let interval_ms = owned.iter().filter_map(TopicRecord::interval_ms).max();
    wait(&earlier, Duration::from_millis(interval_ms.unwrap_or(own_interval_ms))).await;
    let later = Bucket::open_catalog(config).await?;
    Ok(owners
        .iter()
        .any(|id| later.catalog.written_ms(*id, node) != earlier.catalog.written_ms(*id, node)))
}

/// Returns the end of a deletion delay that begins now.
pub(crate) fn delay_end(delay: Duration) -> Timestamp {
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Timestamp(now_millis().saturating_add(delay_ms))
}
