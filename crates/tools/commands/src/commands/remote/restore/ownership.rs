//! Transfers the right to change a topic's objects, in a way that survives a mistake.
//!
//! An owner whose objects change is running, so the takeover fails. An idle or unreachable owner looks like a lost
//! one, so the new owner also keeps the objects for a while, and the former one can take the topic back.

use std::collections::BTreeSet;

use ottla_objects::Conditions;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;
use ottla_tiered::layout::cluster::{IDENTITY, Takeover};
use ottla_tiered::restore::{StoredSegment, StoredTopic, TopicRecord};

use super::super::target::Brokers;
use super::super::wait_for;
use super::plan::Plan;
use super::report::Problem;
use super::{Args, Restore};
use crate::client::Cluster;
use crate::failure::Outcome;
use crate::io::output::show_bytes;
use crate::shared::messages::warn;
use crate::shared::store::bucket::Bucket;
use crate::shared::store::unknown::Unknown;
use crate::shared::store::watch;
use crate::time::show_millis;

/// The name of an owner that writes no catalog, such as a Kafka cluster.
const UNKNOWN_CLUSTER: &str = "unknown";
pub(super) const LOST_RACE: &str =
    "another cluster has taken it over meanwhile; restore the topic to only one cluster";

/// The store at the end of the wait, which all topics share.
pub(super) struct Watch {
    later: Bucket,
    /// The store ids of the clusters whose objects have changed; `None` for one without a catalog.
    running: BTreeSet<Option<Uuid>>,
}

impl Watch {
    /// Waits and lists the store again, unless an earlier topic has done so. The caller stores the result in
    /// `restore.watch`.
    async fn once(restore: &mut Restore<'_>, source: &TopicRecord<'_>) -> Outcome<Self> {
        if let Some(watch) = restore.watch.take() {
            return Ok(watch);
        }
        let earlier = restore.bucket;
        watch::wait(earlier, restore.interval_of(source)).await;
        let later = Bucket::open(&restore.args.store).await?;
        let changed = later.catalog.topics(&later.inventory).into_iter().filter(|topic| {
            let [now, then] = [topic.stored, earlier.inventory.topics.get(&topic.id)].map(|it| {
                it.into_iter().flat_map(StoredTopic::segments).flat_map(StoredSegment::keys)
            });
            let have_objects_changed = now.ne(then);
            have_objects_changed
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
    let args = restore.args;
    let own = restore.brokers.store_id;
    let source = &plan.source;
    // An owner may keep running if it is this cluster, or if `--fence-running-cluster` names it.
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
    let is_taken_by_earlier_run = plan.is_resumed() && !is_fenced && source.owner().is_none();
    if !args.take_ownership
        || is_taken_by_earlier_run
        || is_exempt(restore.bucket, source.describer())
    {
        return Ok(None);
    }
    let blind_spot = watch::blind_spot(restore.interval_of(source));
    let remedy = "name it with --fence-running-cluster";
    if let Some(problem) =
        blind_spot.and_then(|it| args.accepted.problem(Unknown::Owner, it, remedy))
    {
        return Ok(Some(problem));
    }
    let watch = Watch::once(restore, source).await?;
    let watch = restore.watch.insert(watch);
    let owner = watch.topic(source.id).unwrap_or(*source).owner();
    let is_obstacle = watch.running.contains(&owner) && !is_exempt(&watch.later, owner);
    Ok(is_obstacle.then(|| {
        let name = owner.map_or_else(|| UNKNOWN_CLUSTER.to_owned(), |id| watch.later.catalog.name_of(id));
        format!(
            "its owner, cluster {name}, is running and has just changed its objects. For a drill, omit \
             --take-ownership. Otherwise stop that cluster, or add --fence-running-cluster {name}"
        )
    }))
}

/// Checks once, before the first change, that the store accepts the writes of a fence.
pub(super) async fn try_conditions(restore: &mut Restore<'_>, source: &TopicRecord<'_>) -> Outcome {
    if restore.has_tried_conditions {
        return Ok(());
    }
    restore.has_tried_conditions = true;
    let found = restore.bucket.try_conditions(source.describer()).await?;
    let Some(finding) = found.warning(&restore.bucket.location()) else { return Ok(()) };
    if found == Conditions::Missing {
        warn(&finding);
        return Ok(());
    }
    restore.args.accepted.require(Unknown::Conditions, finding, "upgrade the store or its proxy")
}

/// Fences the topic's last owner, unless another takeover has done so since the command began. Returns whether this one
/// is the first. That also decides between clusters whose identities are under different key prefixes.
pub(super) fn claim(restore: &Restore<'_>, source: &TopicRecord<'_>) -> Outcome<bool> {
    let Some(former) = source.describer().filter(|id| Some(*id) != restore.brokers.store_id) else {
        return Ok(true);
    };
    let topic = source.id.to_string();
    let earlier =
        restore.bucket.catalog.identities().filter_map(|(_, it)| it.takeovers.get(&topic));
    let number = earlier.map(|it| it.number).max().unwrap_or(0).saturating_add(1);
    let own = Takeover { number, successor: restore.metadata.topic_id.to_string() };
    let mut is_first = false;
    restore.bucket.update_identity(former, |identity| {
        let is_fenced = !identity.owns(source.id);
        let takeover = if is_fenced { identity.takeovers.get(&topic) } else { None };
        // After a write, `update_identity` calls this closure again, which then finds the takeover.
        is_first = takeover.is_some_and(|it| it.successor == own.successor);
        let was_fenced = source.owner().is_none();
        let has_changed_meanwhile = is_fenced != was_fenced || takeover != source.takeover();
        if is_first || has_changed_meanwhile {
            return false;
        }
        identity.transferred_topics.insert(topic.clone());
        identity.takeovers.insert(topic.clone(), own.clone());
        true
    })?;
    Ok(is_first)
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
) -> Outcome<Option<Problem>> {
    let (bucket, brokers) = (restore.bucket, &restore.brokers);
    if brokers.store_id.is_none() && brokers.without_delay.is_none() {
        let established = wait_for(cluster, brokers.patience, async |cluster| {
            let store_id = Brokers::describe(cluster, bucket).await?.store_id;
            Ok(store_id.is_none().then(|| "the brokers have recorded no store identity".to_owned()))
        });
        let problem = established.await.err().and_then(|failure| {
            let finding = format_args!("a later takeover might not fence this cluster: {failure}");
            restore.args.accepted.problem(Unknown::Identity, finding, "wait and repeat the command")
        });
        if let Some(message) = problem {
            return Ok(Some(Problem::MissingEvidence(message)));
        }
    }
    let mut is_owner = true;
    if let Some(own) = fence_others(restore, cluster, topic_id).await? {
        bucket.update_identity(own, |identity| {
            is_owner = identity.owns(topic_id);
            // This call only reads the identity.
            false
        })?;
    }
    Ok((!is_owner).then(|| Problem::Other(LOST_RACE.to_owned())))
}

/// Returns this cluster's store id, which its brokers may have established since the command began.
async fn fence_others(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    topic_id: Uuid,
) -> Outcome<Option<Uuid>> {
    let bucket = restore.bucket;
    let mut others = bucket.store_ids()?;
    if restore.brokers.store_id.is_none() {
        restore.brokers.store_id = Brokers::describe(cluster, bucket).await?.store_id;
    }
    let own = restore.brokers.store_id;
    // While this cluster has no store id, an identity without a catalog may be the proposal of its brokers, also
    // from an interrupted run.
    let catalogs = bucket.inventory.cluster_objects.iter().filter(|it| !it.key.ends_with(IDENTITY));
    let has_catalog = |id: &Uuid| catalogs.clone().any(|it| it.store_id == *id);
    others.retain(|id| own.map_or_else(|| has_catalog(id), |own| own != *id));
    for id in others {
        bucket.update_identity(id, |it| it.transferred_topics.insert(topic_id.to_string()))?;
    }
    Ok(own)
}

/// Makes the brokers describe their partitions in every round of the deletion delay, which an undo relies on.
pub(super) fn allow_undo(restore: &Restore<'_>) -> Outcome {
    let listed = restore.bucket.store_ids()?;
    let Some(own) = restore.brokers.store_id.filter(|id| listed.contains(id)) else {
        return Ok(());
    };
    let end_ms = delay_end(restore.args).map(|it| it.0);
    restore.bucket.update_identity(own, |identity| {
        let is_extended = identity.undoable_until_ms < end_ms;
        identity.undoable_until_ms = identity.undoable_until_ms.max(end_ms);
        is_extended
    })
}

/// Returns until when the new owner keeps the objects that it takes over.
pub(super) fn delay_end(args: &Args) -> Option<Timestamp> {
    (args.take_ownership && !args.deletion_delay.is_zero())
        .then(|| watch::delay_end(args.deletion_delay))
}

pub(super) fn describe_delay(restore: &Restore<'_>, topic: &str, bytes: u64) -> String {
    match (restore.brokers.without_delay, delay_end(restore.args)) {
        (_, None) => {
            format!("topic {topic}: retention and deletion remove its objects without delay")
        }
        (Some(id), _) => {
            format!("topic {topic}: broker {id} ignores the deletion delay until you upgrade it")
        }
        (None, Some(end)) => format!(
            "topic {topic}: this takeover keeps the restored objects ({}) until {}",
            show_bytes(bytes),
            show_millis(end.0)
        ),
    }
}
