//! Checks the objects of a running partition under the keys that its brokers request.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::Uuid;
use ottla_tiered::RemoteSegment;
use ottla_tiered::layout::Layout;
use ottla_tiered::restore::{LivePartition, StoredTopic};

use super::metadata::MetadataTopic;
use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::shared::store::scan::Scan;

const CONCURRENT_PROBES: usize = 32;

/// The missing and corrupt objects, by segment id.
pub(super) type Defects = BTreeMap<Uuid, Vec<String>>;

/// Returns the served segments of which the listing lacks a key.
pub(super) fn unlisted<'a>(scan: &Scan<'_>, live: &'a LivePartition<'_>) -> Vec<&'a RemoteSegment> {
    let layout = Layout::new(&scan.bucket.config);
    let listed: BTreeSet<_> = live.examined.iter().flat_map(|it| it.stored.keys()).collect();
    live.served().filter(|it| !layout.keys(it).iter().all(|key| listed.contains(key))).collect()
}

/// Checks `segments` without the listing, as thoroughly as the scan does. Each gets an entry.
pub(super) async fn probe(scan: &Scan<'_>, segments: &[&RemoteSegment]) -> Outcome<Defects> {
    let probes = stream::iter(segments).map(async |segment| {
        let mut defects = Vec::from_iter(scan.bucket.probe(segment).await?);
        if defects.is_empty() && scan.verifies {
            let listing = scan.bucket.list_segment(segment)?;
            let stored = listing.topics.values().flat_map(StoredTopic::segments);
            defects = match scan.examine(stored).await?.pop() {
                Some(examined) => examined.defects,
                None => {
                    vec![format!("the objects of {segment} could not be listed for a download")]
                }
            };
        }
        Ok::<_, Failure>((segment.id, defects))
    });
    probes.buffered(CONCURRENT_PROBES).try_collect().await
}

/// Reads the metadata and the log start offset again, because retention may explain a missing object. It raises
/// that offset before it marks a segment.
pub(super) async fn refresh(
    cluster: &mut Cluster,
    metadata: &mut MetadataTopic,
    (topic_id, name): (Uuid, &TopicPartition),
    live: &mut LivePartition<'_>,
) -> Outcome {
    metadata.catch_up(cluster).await?;
    live.known = metadata.replay.log(topic_id, name.partition);
    live.examined.retain(|it| !metadata.replay.is_deleted(it.stored.id));
    let starts = cluster.list_offsets_at(std::slice::from_ref(name), OffsetSpec::Earliest).await?;
    live.leader.log_start = starts.into_values().fold(live.leader.log_start, i64::max);
    Ok(())
}
