//! Checks the segments of a topic and defines its successor, without changing anything.

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_config::RestoreState;
use ottla_metadata::{RemoteTombstone, RestoredTopic, SuspendedRetention};
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_tiered::layout::SegmentFlags;
use ottla_tiered::restore::{Chain, LEADER_EPOCH_MARGIN, Replay, TopicRecord, rank};
use ring::digest::{SHA256, digest};

use super::super::target::LiveTopic;
use super::report::TopicReport;
use super::topics::Definition;
use super::{Restore, groups, history, ownership, settings};
use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::client::text::shell_word;
use crate::failure::{Failure, Outcome};
use crate::shared::store::PARTITIONS_MAX;
use crate::shared::store::scan::Scan;
use crate::time::{now_millis, show_millis};

const CONCURRENT_PARTITIONS: usize = 8;

/// A topic that the cluster would accept.
pub(super) struct Plan<'a> {
    pub(super) source: TopicRecord<'a>,
    /// A read-only topic to replace, or a pending one to finish.
    pub(super) existing: Option<LiveTopic>,
    pub(super) definition: Definition,
    /// The logs by partition index.
    pub(super) chains: Vec<Chain<'a>>,
}

impl<'a> Plan<'a> {
    /// Describes the plan in `report`. Returns `None` if not even a part of the topic can be restored.
    pub(super) async fn new(
        restore: &Restore<'a>,
        cluster: &mut Cluster,
        source: TopicRecord<'a>,
        existing: Option<LiveTopic>,
        report: &mut TopicReport,
    ) -> Outcome<Option<Self>> {
        let args = restore.args;
        let pending = existing.as_ref().filter(|topic| topic.id == source.id);
        let stored_count = source.partition_count();
        let partitions =
            pending.map(|topic| topic.partitions).or(args.partitions).unwrap_or(stored_count);
        if !(stored_count..=PARTITIONS_MAX).contains(&partitions) {
            report.reject(format!("it cannot have {partitions} partition(s): the store has {stored_count}, and the limit is {PARTITIONS_MAX}"));
            return Ok(None);
        }
        let planned = chains(restore, &source, partitions, pending.is_some()).await?;
        let mut chains = Vec::new();
        for (chain, index) in planned.into_iter().zip(0..) {
            match chain {
                Ok(chain) => chains.push(chain),
                Err(conflict) => {
                    report.reject(format_args!("conflict in partition {index}: {conflict}"))
                }
            }
        }
        if report.is_rejected {
            return Ok(None);
        }
        chains.iter_mut().zip(0..).for_each(|(chain, index)| report.add_chain(index, chain));
        let (state, id) = if args.take_ownership {
            (RestoreState::Pending, source.id)
        } else {
            (
                RestoreState::ReadOnly,
                drill_id(restore, &source, &report.topic, existing.as_ref(), &chains),
            )
        };
        let definition = Definition {
            name: report.topic.clone(),
            partitions,
            replicas: replicas(restore, cluster, &source),
            settings: settings::restored(&source, &args.topic_configs, state),
            restored: continuation(id, &source, &chains),
        };
        let plan = Self { source, existing, definition, chains };
        plan.describe(restore, report);
        let Some(obstacle) = plan.obstacle(restore, cluster).await? else { return Ok(Some(plan)) };
        report.reject(obstacle);
        Ok(None)
    }

    /// Whether an earlier run has created the topic.
    pub(super) fn is_resumed(&self) -> bool {
        self.existing.as_ref().is_some_and(|topic| topic.id == self.source.id)
    }

    fn describe(&self, restore: &Restore<'_>, report: &mut TopicReport) {
        let Definition { name, partitions, restored, .. } = &self.definition;
        report.id = restored.id.to_string();
        report.catalog_time = self.source.described_ms().map(show_millis);
        if self.source.definition.is_none() {
            report.notes.push(format!("topic {name} is in no catalog, so its settings, group offsets and uncopied offsets are unknown"));
            if restore.args.partitions.is_none() {
                report.notes.push(format!("topic {name}: the partition count {partitions} is a guess; use --partitions, or add partitions afterwards"));
            }
        }
        if restore.args.take_ownership {
            report.confirm_retention = settings::confirmation(
                &self.source,
                &restore.args.topic_configs,
                restore.selection,
            );
            let segments = self.chains.iter().flat_map(|chain| &chain.segments);
            let bytes = segments.map(|it| it.stored.bytes()).sum();
            report.notes.push(ownership::describe_delay(restore, name, bytes));
            report.notes.extend(restore.brokers.use_other_prefix().then(|| {
                format!(
                    "topic {name}: the restored objects must stay in {}, but new segments get another key \
                     prefix. Before a later restore, copy all objects to the new prefix. If the original cluster takes \
                     the topic back, it cannot fence this cluster",
                    restore.bucket.location()
                )
            }));
            report.notes.extend(restore.args.fence_running_cluster.is_some().then(|| {
                format!("topic {name}: segments that a running owner uploads during this command stay unattached; `{OTTLA} remote verify` names them")
            }));
        }
        report.notes.extend(self.describe_expiry(restore));
        report.notes.extend(self.describe_pending_deletion(restore));
        if *name == self.source.name {
            report.groups = groups::plan(self);
        }
    }

    /// Says when the `retention.ms` of an override, or else of the original, deletes the restored segments.
    fn describe_expiry(&self, restore: &Restore<'_>) -> Option<String> {
        const KEY: &str = "retention.ms";
        let is_limit = |ms: &i64| *ms >= 0 && SuspendedRetention::decode(*ms).is_none();
        let limit = |value: &str| value.parse::<i64>().ok().filter(is_limit);
        let (ms, condition) = match self.definition.settings.get(KEY).and_then(|it| limit(it)) {
            Some(ms) => (ms, "with"),
            None if restore.args.take_ownership => {
                (limit(self.source.setting(KEY)?)?, "once you set")
            }
            None => (limit(self.source.setting(KEY)?)?, "while the owner runs with"),
        };
        let segments = self.chains.iter().flat_map(|chain| &chain.segments);
        let times =
            segments.filter_map(|it| Some(it.segment.as_ref()?.max_timestamp.0.saturating_add(ms)));
        Some(format!(
            "topic {}: {condition} {KEY}={ms}, the restored records expire from {} to {}",
            self.definition.name,
            show_millis(times.clone().min()?),
            show_millis(times.max()?)
        ))
    }

    /// Says when this cluster deletes segments that only its deletion delay has kept so far.
    fn describe_pending_deletion(&self, restore: &Restore<'_>) -> Option<String> {
        let replay = &restore.metadata.replay;
        let is_topic_deleted =
            restore.brokers.tombstones.get(&self.source.id) == Some(&RemoteTombstone::Deleted);
        let mut ends_ms = Vec::new();
        for (chain, index) in self.chains.iter().zip(0..) {
            let log = replay.log(self.source.id, index);
            for id in chain.segments.iter().map(|segment| segment.stored.id) {
                if let Some(known) = log.get(id)
                    && (is_topic_deleted || replay.is_deleted(id))
                {
                    let kept_until_ms = SegmentFlags::of(known).kept_until.map_or(0, |it| it.0);
                    ends_ms.push(kept_until_ms.max(restore.brokers.kept_until_ms));
                }
            }
        }
        let name = &self.definition.name;
        Some(format!(
            "topic {name}: this cluster has deleted {} of its segments, and keeps their objects only until {}. Save \
             the records before that with `{}`",
            ends_ms.len(),
            show_millis(ends_ms.iter().copied().min()?.max(now_millis())),
            restore
                .selection
                .command(&format!("topic backup --to DIRECTORY -- {}", shell_word(name)))
        ))
    }

    /// Returns why the cluster cannot take the topic.
    async fn obstacle(
        &self,
        restore: &Restore<'_>,
        cluster: &mut Cluster,
    ) -> Outcome<Option<String>> {
        let id = self.definition.restored.id;
        if let Some(segment) = better_head(&restore.metadata.replay, id, &self.chains) {
            return Ok(Some(format!(
                "the cluster already knows {segment}, which is not intact; restore its objects, or use a new cluster"
            )));
        }
        if self.is_resumed() {
            return Ok(None);
        }
        if restore.brokers.tombstones.contains_key(&id) {
            return Ok(Some("this cluster has deleted it, and would delete its segments; restore it to a new cluster, \
                or restore it read-only and back it up before the deletion delay ends".to_owned()));
        }
        let mut probe = self.definition.clone();
        if self.existing.is_some() {
            // The name is taken until the read-only topic is deleted.
            probe.name = format!("{:.200}-{id}", probe.name);
        }
        match probe.validate(cluster).await {
            Err(failure @ Failure::Refused(_)) => Ok(Some(match failure.code() {
                Some(ErrorCode::InvalidReplicationFactor) => {
                    format!("{failure}; set --replication-factor")
                }
                Some(ErrorCode::InvalidConfig) => {
                    format!("{failure}; override it with --topic-config")
                }
                _ => failure.to_string(),
            })),
            validated => validated.map(|()| None),
        }
    }
}

/// Returns each partition's log, or its conflict.
async fn chains<'a>(
    restore: &Restore<'a>,
    source: &TopicRecord<'_>,
    partitions: i32,
    is_resumed: bool,
) -> Outcome<Vec<Result<Chain<'a>, String>>> {
    let scan = Scan::new(restore.bucket, source.id, restore.args.verify);
    let replay = &restore.metadata.replay;
    let chains = stream::iter(0..partitions).map(async |index| {
        let known = replay.log(source.id, index);
        let now = Timestamp(now_millis());
        // A drill can still read what this cluster has deleted within a deletion delay.
        let is_kept = |id| {
            known.get(id).is_some_and(|it| {
                SegmentFlags::of(it).is_kept(now) || now.0 < restore.brokers.kept_until_ms
            })
        };
        let is_usable =
            |id| !replay.is_deleted(id) || (is_kept(id) && !restore.args.take_ownership);
        let stored = restore.bucket.inventory.segments(source.id, index);
        let mut examined = scan.examine(stored.filter(|it| is_usable(it.id))).await?;
        if is_resumed {
            // The leader may have installed its head, so a later upload of the original cluster must not replace it.
            let installed = known.finished_from(Offset::ZERO).map(|it| rank(it)).max();
            examined.retain(|it| it.intact().map(rank) <= installed);
        }
        history::plan(restore, &scan, source, index, examined).await
    });
    chains.buffered(CONCURRENT_PARTITIONS).try_collect().await
}

/// Describes a segment in the metadata from which a leader would continue in place of the planned head.
fn better_head(replay: &Replay, topic_id: Uuid, chains: &[Chain<'_>]) -> Option<String> {
    chains.iter().zip(0..).find_map(|(chain, index)| {
        let log = replay.log(topic_id, index);
        let planned = chain.head.as_ref().map(|head| rank(&head.segment));
        log.finished_from(Offset::ZERO).find(|it| Some(rank(it)) > planned).map(ToString::to_string)
    })
}

/// Derives the id of a read-only topic, so that a repeated command continues the metadata of an interrupted one.
fn drill_id(
    restore: &Restore<'_>,
    source: &TopicRecord<'_>,
    name: &str,
    existing: Option<&LiveTopic>,
    chains: &[Chain<'_>],
) -> Uuid {
    let replay = &restore.metadata.replay;
    let prefix = &restore.bucket.config.key_prefix;
    // A restore of another history must not continue that metadata.
    let histories: String = restore.args.histories.iter().map(ToString::to_string).collect();
    let mut ids = (0_u64..).map(|counter| {
        let hash = digest(
            &SHA256,
            format!("{} {name} {counter} {prefix}{histories}", source.id).as_bytes(),
        );
        Uuid::from_random(hash.as_ref().first_chunk().copied().unwrap_or_default())
    });
    let is_free = |id: &Uuid| {
        existing.is_none_or(|topic| topic.id != *id)
            && !restore.brokers.tombstones.contains_key(id)
            && replay
                .logs
                .range((*id, 0)..(*id, i32::MAX))
                .all(|(_, log)| log.deleted_through() < Offset::ZERO)
            && better_head(replay, *id, chains).is_none()
    };
    ids.find(is_free).unwrap_or_default()
}

/// A read-only topic has no records to lose, so it may have fewer replicas than the original.
pub(super) fn replicas(restore: &Restore<'_>, cluster: &Cluster, source: &TopicRecord<'_>) -> i16 {
    let brokers = i16::try_from(cluster.nodes.len()).unwrap_or(i16::MAX);
    restore.args.replication_factor.unwrap_or(match source.definition {
        Some(topic) if restore.args.take_ownership => topic.replication_factor,
        Some(topic) => topic.replication_factor.min(brokers),
        None => brokers.min(3),
    })
}

/// The values from which the restored topic continues. They exceed the known ones by margins, because the original
/// cluster may have used higher ones than the store shows.
fn continuation(id: Uuid, source: &TopicRecord<'_>, chains: &[Chain<'_>]) -> RestoredTopic {
    let defined = source.definition.map_or(0, |topic| topic.leader_epoch);
    let epoch = chains.iter().map(|chain| chain.leader_epoch_max).fold(defined, i32::max);
    let producer_ids = chains.iter().filter_map(|chain| Some(chain.head.as_ref()?.producer_id_max));
    let producer_id = producer_ids.fold(source.next_producer_id(), i64::max);
    RestoredTopic {
        id,
        leader_epoch: LeaderEpoch(epoch.saturating_add(LEADER_EPOCH_MARGIN)),
        next_producer_id: producer_id.saturating_add(2 * RestoredTopic::PRODUCER_ID_MARGIN),
    }
}
