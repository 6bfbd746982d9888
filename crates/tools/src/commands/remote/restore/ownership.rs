//! Transfers the right to change a topic's objects, in a way that survives a mistake.
//!
//! An owner whose objects change is running, so the takeover fails. An idle or unreachable owner looks like a lost
//! one, so the new owner also keeps the objects for a while, and the former one can take the topic back.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;
use ottla_tiered::restore::{
    Examined, Replay, StoredSegment, StoredTopic, TopicRecord, TopicStatus, rank,
};

use super::super::bucket::Bucket;
use super::super::scan::Scan;
use super::super::target::{Brokers, LiveTopic};
use super::super::{wait_for, watch};
use super::plan::{LEADER_EPOCH_MARGIN, Plan};
use super::report::TopicReport;
use super::{Args, Restore};
use crate::client::Cluster;
use crate::failure::Outcome;
use crate::time::show_millis;

/// The name of an owner that writes no catalog, such as a Kafka cluster.
const UNKNOWN_CLUSTER: &str = "unknown";

/// The store at the end of the wait, which all topics share.
pub(super) struct Watch {
    later: Bucket,
    /// The store ids of the clusters whose objects have changed; `None` for one without a catalog.
    running: BTreeSet<Option<Uuid>>,
}

impl Watch {
    async fn once(restore: &mut Restore<'_>, source: &TopicRecord<'_>) -> Outcome<Self> {
        if let Some(watch) = restore.watch.take() {
            return Ok(watch);
        }
        let interval =
            source.interval_ms().map_or(restore.brokers.patience / 2, Duration::from_millis);
        let earlier = restore.bucket;
        watch::wait(earlier, interval).await;
        let later = Bucket::open(&restore.args.store).await?;
        let changed = later.catalog.topics(&later.inventory).into_iter().filter(|topic| {
            let [now, then] = [topic.stored, earlier.inventory.topics.get(&topic.id)].map(|it| {
                it.into_iter().flat_map(StoredTopic::segments).flat_map(StoredSegment::keys)
            });
            now.ne(then)
                || topic
                    .owner()
                    .is_some_and(|id| later.catalog.has_changed_since(&earlier.catalog, id))
        });
        let running = changed.map(|topic| topic.owner()).collect();
        Ok(Self { later, running })
    }

    fn topic(&self, id: Uuid) -> Option<TopicRecord<'_>> {
        self.later.catalog.topic(id, &self.later.inventory)
    }
}

/// Describes the running cluster from which `plan` would take its topic.
pub(super) async fn running_owner(
    restore: &mut Restore<'_>,
    plan: &Plan<'_>,
) -> Outcome<Option<String>> {
    let (args, own, source) = (restore.args, restore.brokers.store_id, &plan.source);
    let is_exempt = |bucket: &Bucket, owner: Option<Uuid>| {
        let named = args.fence_running_cluster.as_deref();
        match owner {
            Some(id) => {
                Some(id) == own || named.is_some_and(|name| bucket.catalog.is_named(id, name))
            }
            None => named == Some(UNKNOWN_CLUSTER),
        }
    };
    let is_fenced = own.is_some_and(|id| restore.bucket.catalog.has_transferred(id, source.id));
    let is_taken = plan.is_resumed() && !is_fenced && source.owner().is_none();
    if !args.take_ownership || is_taken || is_exempt(restore.bucket, source.describer()) {
        return Ok(None);
    }
    let watch = Watch::once(restore, source).await?;
    let watch = restore.watch.insert(watch);
    let owner = watch.topic(source.id).unwrap_or(*source).owner();
    Ok((watch.running.contains(&owner) && !is_exempt(&watch.later, owner)).then(|| {
        let name = owner.map_or_else(|| UNKNOWN_CLUSTER.to_owned(), |id| watch.later.catalog.name_of(id));
        format!(
            "its owner, cluster {name}, is running and has just changed its objects. For a drill, omit \
             --take-ownership. Otherwise stop that cluster, or add --fence-running-cluster {name}"
        )
    }))
}

/// Fences all other clusters, and then unfences this one, so that an interruption never leaves two owners.
pub(super) async fn take(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    topic_id: Uuid,
) -> Outcome {
    let Some(own) = fence_others(restore, cluster, topic_id).await? else { return Ok(()) };
    restore.bucket.update_identity(own, |it| it.transferred_topics.remove(&topic_id.to_string()))
}

/// Repeats the fences once this cluster can be fenced too, so that of two concurrent takeovers at most one
/// keeps the topic. Describes the failure of this one.
pub(super) async fn confirm(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    topic_id: Uuid,
    report: &mut TopicReport,
) -> Outcome<Option<String>> {
    let (bucket, brokers) = (restore.bucket, &restore.brokers);
    if brokers.store_id.is_none() && brokers.without_delay.is_none() {
        let established = wait_for(cluster, brokers.patience, async |cluster| {
            let store_id = Brokers::describe(cluster, bucket).await?.store_id;
            Ok(store_id.is_none().then(|| "the brokers have recorded no store identity".to_owned()))
        });
        let failure = established.await.err();
        report
            .notes
            .extend(failure.map(|it| format!("a later takeover may not fence this cluster: {it}")));
    }
    let mut is_owner = true;
    if let Some(own) = fence_others(restore, cluster, topic_id).await? {
        bucket.update_identity(own, |identity| {
            is_owner = identity.owns(topic_id);
            false
        })?;
    }
    Ok((!is_owner).then(|| {
        "another cluster has taken it over meanwhile; run the command on only one".to_owned()
    }))
}

/// Returns this cluster's store id, which its brokers may have established since the command began.
async fn fence_others(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    topic_id: Uuid,
) -> Outcome<Option<Uuid>> {
    let (bucket, mut others) = (restore.bucket, restore.bucket.store_ids()?);
    if restore.brokers.store_id.is_none() {
        restore.brokers.store_id = Brokers::describe(cluster, bucket).await?.store_id;
    }
    let own = restore.brokers.store_id;
    // Until then, a new identity may be their proposal.
    let is_old = |id: &Uuid| bucket.inventory.cluster_objects.iter().any(|it| it.store_id == *id);
    others.retain(|id| own.map_or_else(|| is_old(id), |own| own != *id));
    for id in others {
        bucket.update_identity(id, |it| it.transferred_topics.insert(topic_id.to_string()))?;
    }
    Ok(own)
}

/// Takes back a topic that this cluster still has, and returns whether it owns the topic now.
pub(super) async fn take_back(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    source: &TopicRecord<'_>,
    own: &LiveTopic,
    report: &mut TopicReport,
) -> Outcome<bool> {
    if !restore.args.take_ownership {
        report.reject("another cluster has taken it over; take it back with --take-ownership, or read it with --as");
        return Ok(false);
    }
    let watch = Watch::once(restore, source).await?;
    let topic = watch.topic(source.id).unwrap_or(*source);
    let log_starts: Vec<_> =
        own.leader_logs(cluster).await?.iter().map(|(_, it)| it.log_start).collect();
    let appended =
        first_appended(&watch.later, &topic, &restore.metadata.replay, &log_starts).await?;
    restore.watch = Some(watch);
    if let Some(index) = appended {
        report.reject(format_args!(
            "its new owner has appended to partition {index}; to give up those records, delete the topic \
             there, or add --allow-incomplete"
        ));
        report.is_rejected = !restore.args.allow_incomplete;
    }
    if !report.is_rejected && !restore.args.dry_run {
        take(restore, cluster, source.id).await?;
        match confirm(restore, cluster, source.id, report).await? {
            Some(objection) => report.reject(objection),
            None => report.notes.push(format!(
                "topic {}: this cluster owns it again; delete it in the other one",
                source.name
            )),
        }
    }
    Ok(!report.is_rejected)
}

/// Returns a partition in which the new owner has more than this cluster's segments and their abort markers.
async fn first_appended(
    bucket: &Bucket,
    topic: &TopicRecord<'_>,
    replay: &Replay,
    log_starts: &[i64],
) -> Outcome<Option<i32>> {
    if topic.status == TopicStatus::Deleted {
        return Ok(None);
    }
    let scan = Scan::new(bucket, topic.id, false);
    let log_starts = log_starts.iter().copied().chain(std::iter::repeat(0));
    for (index, log_start) in (0..topic.partition_count()).zip(log_starts) {
        let known = replay.log(topic.id, index);
        let is_own = |it: &Examined<'_>| {
            known.get(it.stored.id).is_some() || replay.is_deleted(it.stored.id)
        };
        let examined = scan.examine(bucket.inventory.segments(topic.id, index)).await?;
        let (mut own, others): (Vec<_>, Vec<_>) = examined.into_iter().partition(is_own);
        let has_appended = if let Some(theirs) = topic.owner().and(topic.offsets(index)) {
            own.retain(|it| it.intact().is_some_and(|it| it.end.0 < theirs.high_watermark));
            let head = scan.head(&mut own).await?;
            let restored_end =
                head.map_or(0, |it| it.lineage.log_end.0 + it.open_transactions.len() as i64);
            theirs.high_watermark > restored_end.max(log_start)
        } else {
            let last = own
                .iter()
                .filter_map(Examined::intact)
                .map(|it| (rank(it).0.0, it.event_time.0))
                .max();
            let (epoch, uploaded) = last.unwrap_or_default();
            let mut later =
                others.iter().filter_map(Examined::intact).filter(|it| it.event_time.0 > uploaded);
            later.any(|it| rank(it).0.0 - epoch >= LEADER_EPOCH_MARGIN)
        };
        if has_appended {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Returns until when the new owner keeps the objects that it takes over.
pub(super) fn delay_end(args: &Args) -> Option<Timestamp> {
    (args.take_ownership && !args.deletion_delay.is_zero())
        .then(|| watch::delay_end(args.deletion_delay))
}

pub(super) fn describe_delay(restore: &Restore<'_>, topic: &str) -> String {
    match (restore.brokers.without_delay, delay_end(restore.args)) {
        (_, None) => {
            format!("topic {topic}: retention and deletion remove its objects without delay")
        }
        (Some(id), _) => {
            format!("topic {topic}: broker {id} ignores the deletion delay until you upgrade it")
        }
        (None, Some(end)) => format!(
            "topic {topic}: this takeover keeps the restored objects until {}",
            show_millis(end.0)
        ),
    }
}
