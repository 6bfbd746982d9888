//! `ottla remote list`. It reads one manifest for each partition, so it does not find gaps.

use ottla_tiered::restore::{StoredSegment, StoredTopic, TopicRecord, TopicStatus};
use serde_json::{Value, json};

use crate::failure::Outcome;
use crate::io::output::{Out, show_bytes};
use crate::shared::problems::require_none;
use crate::shared::store::bucket::{Bucket, StoreArgs};
use crate::shared::store::scan::Scan;
use crate::time::show_millis;

pub(super) const EXAMPLES: &str = "\
The state is tiered, untiered or deleted according to the catalog that brokers keep in the store,
and unknown without one. The JSON output has the offsets of each partition. To check the segments,
run `ottla remote restore --dry-run`.

Examples:
  ottla remote list --config server.properties
  ottla remote list --url s3://my-bucket/kafka -o json";

const COLUMNS: [&str; 8] =
    ["topic", "id", "partitions", "segments", "offsets", "size", "newest_upload", "state"];

pub(super) async fn run(args: &StoreArgs, out: &mut Out) -> Outcome {
    let bucket = Bucket::open(args).await?;
    let (mut rows, mut damage) = (Vec::new(), bucket.damage.clone());
    for topic in bucket.catalog.topics(&bucket.inventory) {
        if topic.stored.is_some() || topic.status == TopicStatus::Tiered {
            rows.push(row(&bucket, &topic, &mut damage).await?);
        }
    }
    let is_empty = rows.is_empty();
    let mut printed = out.rows(&COLUMNS, rows);
    if is_empty {
        printed = printed.and(
            out.note(&format!("\n{} has no topics; check the key prefix.", bucket.location())),
        );
    }
    require_none(
        &damage,
        "the list is incomplete",
        "restore the object from a backup of the bucket",
    )
    .and(printed)
}

async fn row(bucket: &Bucket, topic: &TopicRecord<'_>, damage: &mut Vec<String>) -> Outcome<Value> {
    let complete = |index| bucket.inventory.segments(topic.id, index).filter(|it| it.is_complete());
    let indexes = topic.stored.into_iter().flat_map(|stored| stored.partitions.keys());
    let last = indexes.filter_map(|index| complete(*index).next_back());
    let (mut ranges, mut offsets) = (Vec::new(), 0_i64);
    for examined in Scan::new(bucket, topic.id, false).examine(last).await? {
        damage.extend(examined.defects);
        let Some(segment) = examined.segment else { continue };
        let (index, end) = (segment.partition.index.0, segment.end.0 + 1);
        let first = complete(index).next().map_or(0, |first| first.start);
        let start = first.max(topic.offsets(index).map_or(0, |it| it.log_start)).min(end);
        offsets = offsets.saturating_add(end - start);
        ranges.push(json!({"partition": index, "start_offset": start, "end_offset": end}));
    }
    let segments = || topic.stored.into_iter().flat_map(StoredTopic::segments);
    let bytes = segments().map(StoredSegment::bytes).fold(0, u64::saturating_add);
    Ok(json!({
        "topic": topic.name,
        "id": topic.id.to_string(),
        "partitions": topic.partition_count(),
        "segments": segments().count(),
        "offsets": offsets,
        "bytes": bytes,
        "size": show_bytes(bytes),
        "newest_upload": topic.stored.and_then(StoredTopic::modified_ms).map(show_millis),
        "state": match topic.status {
            TopicStatus::Tiered => "tiered",
            TopicStatus::Untiered => "untiered",
            TopicStatus::Deleted => "deleted",
            TopicStatus::Unknown => "unknown",
        },
        "ranges": ranges,
    }))
}
