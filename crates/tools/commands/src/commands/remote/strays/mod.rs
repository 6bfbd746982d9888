//! `ottla remote strays`: lists the segments that a cluster does not use, and deletes those of chosen topics.

mod find;

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;
use ottla_tiered::restore::StoredSegment;
use ottla_tiered::{MetadataEvent, SegmentState};
use serde_json::{Value, json};

use self::find::{Finder, Stray};
use super::metadata::MetadataTopic;
use super::target::Brokers;
use super::wait_for;
use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::{Out, show_bytes};
use crate::shared::problems::require_none;
use crate::shared::store::bucket::{Bucket, StoreArgs};
use crate::time::now_millis;

pub(super) const EXAMPLES: &str = "\
A stray segment may be the only copy of its records: check with `ottla remote restore` first. The
command keeps segments that another cluster or a read-only topic of this one uses, but it cannot see
an Apache Kafka cluster that shares the key prefix. The JSON output has the keys of the objects.

Examples:
  ottla remote strays --config server.properties
  ottla remote strays --config server.properties --delete L0jwz-RcRx6Nfl8TmBYJPQ --execute";

const KEYS_PER_REQUEST_MAX: usize = 250;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    store: StoreArgs,
    /// Select the stray segments of this topic ID; a dry run without --execute; may be repeated
    #[arg(long, value_name = "TOPIC_ID", allow_hyphen_values = true)]
    delete: Vec<Uuid>,
    /// Delete the segments that --delete selects
    #[arg(long, requires = "delete")]
    execute: bool,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let bucket = &Bucket::open(&args.store).await?;
    let brokers = &Brokers::describe(cluster, bucket).await?;
    let mut metadata = MetadataTopic::read(cluster, bucket).await?;
    let known = metadata.replay.logs.keys().map(|(topic_id, _)| topic_id);
    let mut topic_ids: BTreeSet<_> = known.chain(bucket.inventory.topics.keys()).copied().collect();
    if let Some(id) = args.delete.iter().find(|id| !topic_ids.contains(id)) {
        return Err(Failure::NotFound(format!(
            "topic id {id} has no segments; run `{OTTLA} remote strays` to see the ids"
        )));
    }
    if !args.delete.is_empty() {
        topic_ids.retain(|id| args.delete.contains(id));
    }
    let finder = Finder::new(cluster, bucket, brokers, &metadata.replay).await?;
    let mut strays = Vec::new();
    for topic_id in topic_ids {
        strays.extend(finder.topic(cluster, topic_id).await?);
    }
    // The entries of an interrupted drill have no objects, and its cluster may have no identity.
    if !args.delete.is_empty() && !strays.iter().all(Stray::is_borrowed) {
        check_evidence(bucket, brokers, &metadata)?;
    }
    if args.execute {
        delete(cluster, bucket, brokers, &mut metadata, &strays).await?;
    }
    let columns =
        ["topic", "id", "partition", "segments", "size", "reason", "state", "kept_because"];
    let mut printed = out.rows(&columns, rows(&strays, args.execute));
    if !args.execute && strays.iter().any(|stray| stray.protection.is_none()) {
        printed = printed.and(out.note(
            "\nNothing was deleted: add --delete TOPIC_ID and --execute to delete \
                segments.",
        ));
    }
    let kept: BTreeSet<_> = strays.iter().filter_map(|stray| stray.protection).collect();
    if args.execute && !kept.is_empty() {
        return Err(failed(format_args!(
            "some segments were kept: {}",
            Vec::from_iter(kept).join("; ")
        )));
    }
    require_none(
        &bucket.damage,
        "failed to check whether other clusters use these \
        segments",
        "restore the object",
    )
    .and(printed)
}

/// Fails unless the store is the cluster's, and all that could protect a segment was read.
fn check_evidence(bucket: &Bucket, brokers: &Brokers, metadata: &MetadataTopic) -> Outcome {
    require_none(&bucket.damage, "nothing was deleted", "restore the object")?;
    if !brokers.have_identity_in(bucket) {
        return Err(failed(format_args!(
            "nothing was deleted: {} lacks this cluster's identity.json; use the cluster that owns the store",
            bucket.location()
        )));
    }
    if !metadata.exists() {
        return Err(failed(format_args!(
            "nothing was deleted: {REMOTE_LOG_METADATA_TOPIC} is missing; rebuild it with `{OTTLA} remote restore --all`"
        )));
    }
    metadata.check_complete()
}

async fn delete(
    cluster: &mut Cluster,
    bucket: &Bucket,
    brokers: &Brokers,
    metadata: &mut MetadataTopic,
    strays: &[Stray<'_>],
) -> Outcome {
    let deletable = || strays.iter().filter(|stray| stray.protection.is_none());
    let mut known: Vec<_> = deletable().filter_map(|stray| stray.known.as_ref()).collect();
    let now = Timestamp(now_millis());
    let unmarked = known.iter().filter(|it| it.state != SegmentState::DeleteStarted);
    let updates = unmarked.map(|it| it.update(SegmentState::DeleteStarted, it.broker, now));
    metadata.append(cluster, updates.map(|update| vec![MetadataEvent::Update(update)])).await?;

    let unknown =
        deletable().filter(|stray| stray.known.is_none()).filter_map(|stray| stray.stored);
    for keys in Vec::from_iter(unknown.flat_map(StoredSegment::keys)).chunks(KEYS_PER_REQUEST_MAX) {
        bucket.delete(keys.to_vec()).await?;
    }
    wait_for(cluster, brokers.patience, async |cluster| {
        metadata.catch_up(cluster).await?;
        known.retain(|it| {
            metadata.replay.log(it.partition.topic_id, it.partition.index.0).get(it.id).is_some()
        });
        Ok((!known.is_empty())
            .then(|| format!("the brokers have yet to delete {} segment(s)", known.len())))
    })
    .await
}

/// Returns one row for each partition, reason and protection.
fn rows(strays: &[Stray<'_>], are_deleted: bool) -> Vec<Value> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for it in strays {
        groups
            .entry((it.topic.as_str(), it.topic_id, it.partition, it.reason, it.protection))
            .or_default()
            .push(it);
    }
    let rows = groups.into_iter().map(|((topic, id, partition, reason, protection), group)| {
        let stored = || group.iter().filter_map(|stray| stray.stored);
        let bytes = stored().map(StoredSegment::bytes).fold(0, u64::saturating_add);
        json!({
            "topic": topic,
            "id": id.to_string(),
            "partition": partition,
            "segments": group.len(),
            "bytes": bytes,
            "size": show_bytes(bytes),
            "reason": reason,
            "state": match protection {
                Some(_) => "kept",
                None if are_deleted => "deleted",
                None => "deletable",
            },
            "kept_because": protection,
            "keys": Vec::from_iter(stored().flat_map(StoredSegment::keys)),
        })
    });
    rows.collect()
}
