//! Describes the tiered storage and the topics of the cluster that a command works on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_config::{REMOTE_STORAGE_ID as STORE_ID, RestoreState, Settings, enables_tiering};
use ottla_metadata::RemoteTombstone;
use ottla_protocol::Uuid;
use ottla_protocol::messages::MetadataResponse;
use ottla_tiered::layout::cluster::DIRECTORY;
use ottla_tiered::restore::{LeaderLog, LivePartition, Replay};

use super::broker_store::BrokerStore;
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, check, failed};
use crate::shared::store::bucket::{Bucket, URL};
use crate::shared::store::scan::Scan;
use crate::shared::store::unknown::Accepted;

const TOMBSTONES: &str = "ottla.remote.storage.tombstones";
/// A setting of the releases that delay deletions after a takeover.
const CHECK_INTERVAL: &str = "ottla.remote.storage.check.interval.ms";
const KEPT_UNTIL: &str = "ottla.remote.storage.kept.until";
const TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms";
const TASK_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The timestamp with which ListOffsets finds the first local offset (KIP-405).
const EARLIEST_LOCAL: OffsetSpec = OffsetSpec::Time(-4);

/// The tiered storage settings of the running brokers.
#[derive(Debug, Default)]
pub(super) struct Brokers {
    pub(super) store_id: Option<Uuid>,
    pub(super) tombstones: BTreeMap<Uuid, RemoteTombstone>,
    /// The time within which the brokers' periodic tasks notice a change.
    pub(super) patience: Duration,
    pub(super) stores: Vec<BrokerStore>,
    /// A broker that runs Kafka or an earlier release.
    outdated: Option<i32>,
    /// A broker whose release has no deletion delay.
    pub(super) without_delay: Option<i32>,
    /// The end of the deletion delay of a restore or recovery.
    pub(super) kept_until_ms: i64,
}

/// A topic that the cluster has.
#[derive(Debug)]
pub(super) struct LiveTopic {
    pub(super) name: String,
    pub(super) id: Uuid,
    pub(super) partitions: i32,
    pub(super) is_tiered: bool,
    pub(super) restore: Option<RestoreState>,
}

impl Brokers {
    /// Fails if a broker evidently cannot reach the objects of `bucket`.
    pub(super) async fn describe(cluster: &mut Cluster, bucket: &Bucket) -> Outcome<Self> {
        let brokers = Self::describe_any(cluster, bucket).await?;
        let other = brokers.stores.iter().find(|it| it.is_other_bucket);
        let Some(other) = other.and_then(|it| it.difference(bucket)) else { return Ok(brokers) };
        Err(failed(format_args!(
            "{other}, so it cannot read {}; copy the objects there, or change {URL}",
            bucket.location()
        )))
    }

    /// Like [`Self::describe`], whichever store the brokers use.
    pub(super) async fn describe_any(cluster: &mut Cluster, bucket: &Bucket) -> Outcome<Self> {
        let mut brokers = Self::default();
        for id in cluster.nodes.clone().into_keys() {
            let entries = cluster.describe_config(&ConfigResource::broker(id), false).await?;
            let entry = |name: &str| entries.iter().find(|entry| entry.name == name);
            let value =
                |name| entry(name).and_then(|entry| entry.value.as_deref()).unwrap_or_default();
            if value("remote.log.storage.system.enable") == "false" {
                return Err(failed(format_args!(
                    "broker {id} has no tiered storage; set {URL} on every node, and restart them"
                )));
            }
            // A broker hides the value of a setting that it does not know.
            if entry(STORE_ID).is_none_or(|entry| entry.sensitive) {
                brokers.outdated = Some(id);
            }
            if entry(CHECK_INTERVAL).is_none_or(|entry| entry.sensitive) {
                brokers.without_delay = Some(id);
            }
            brokers.kept_until_ms =
                brokers.kept_until_ms.max(value(KEPT_UNTIL).parse().unwrap_or(0));
            brokers.store_id = brokers.store_id.or(value(STORE_ID).parse().ok());
            brokers.tombstones.extend(RemoteTombstone::parse(value(TOMBSTONES)));
            let interval = Duration::from_millis(value(TASK_INTERVAL).parse().unwrap_or(0));
            brokers.patience = brokers.patience.max(2 * interval.min(TASK_INTERVAL_MAX));
            brokers.stores.push(BrokerStore::describe(cluster, id, &entries, bucket).await?);
        }
        Ok(brokers)
    }

    /// Fails unless the brokers are known to read the objects that a restore checks, and to obey its fences.
    pub(super) fn check_store(&self, bucket: &Bucket, accepted: &Accepted) -> Outcome {
        // The segments' metadata can name the prefix, unless it holds a copy of the cluster's own store.
        let needs_same_prefix = self.have_identity_in(bucket);
        let remedy = "run the command with the settings, the environment and the mounts of the running brokers";
        for store in &self.stores {
            let is_doubtful = store.has_same_address != Some(true) || needs_same_prefix;
            if is_doubtful && let Some(difference) = store.difference(bucket) {
                accepted.require(store.unknown(), difference, remedy)?;
            }
        }
        Ok(())
    }

    /// Fails if the brokers' directory is evidently not `bucket`. A takeover that is recorded in a copy does not
    /// stop the former owner from deleting the segments.
    pub(super) fn check_takeover(&self, bucket: &Bucket) -> Outcome {
        let Some(path) = self.stores.iter().find_map(|it| it.other_directory(bucket)) else {
            return Ok(());
        };
        // A copy has the same identity, so only its absence proves anything.
        let lacks_identity =
            self.store_id.is_some() && !self.have_identity_in(bucket) && self.use_same_prefix();
        if lacks_identity || path.join(format!("{}{DIRECTORY}", bucket.config.key_prefix)).exists()
        {
            return Err(failed(format_args!(
                "the brokers use {}, but the takeover is recorded in {}, which is another store; pass \
                 their directory to --url",
                path.display(),
                bucket.location()
            )));
        }
        Ok(())
    }

    fn use_same_prefix(&self) -> bool {
        self.stores.iter().all(|it| it.has_same_prefix == Some(true))
    }

    /// Whether a broker is known to have another key prefix than the bucket.
    pub(super) fn use_other_prefix(&self) -> bool {
        self.stores.iter().any(|it| it.has_same_prefix == Some(false))
    }

    /// The prefix to record with each segment; `None` if the brokers are known to use it.
    pub(super) fn explicit_prefix<'a>(&self, bucket: &'a Bucket) -> Option<&'a str> {
        if self.use_same_prefix() || self.have_identity_in(bucket) {
            return None;
        }
        Some(&bucket.config.key_prefix)
    }

    pub(super) fn have_identity_in(&self, bucket: &Bucket) -> bool {
        bucket.catalog.identities().any(|(id, _)| Some(id) == self.store_id)
    }

    /// Fails unless all brokers are known to keep the segments of restored topics.
    pub(super) async fn check_release(&self, cluster: &mut Cluster) -> Outcome {
        if let Some(id) = self.outdated {
            return Err(failed(format_args!(
                "broker {id} runs Kafka or an earlier release, and could delete the restored segments; upgrade it"
            )));
        }
        let Some(id) = cluster.list_fenced_brokers().await?.pop() else { return Ok(()) };
        Err(failed(format_args!(
            "broker {id} is fenced, so its release cannot be checked; start it, or unregister it"
        )))
    }
}

impl LiveTopic {
    pub(super) async fn by_name(cluster: &mut Cluster, name: &str) -> Outcome<Option<Self>> {
        let response = cluster.metadata(Some(&[name.to_owned()])).await?;
        Self::describe(cluster, name, response).await
    }

    /// Unlike a listing, this fails for a topic that ACLs hide.
    pub(super) async fn by_id(cluster: &mut Cluster, id: Uuid) -> Outcome<Option<Self>> {
        let response = cluster.metadata_by_id(id).await?;
        Self::describe(cluster, &id.to_string(), response).await
    }

    async fn describe(
        cluster: &mut Cluster,
        label: &str,
        mut response: MetadataResponse,
    ) -> Outcome<Option<Self>> {
        let topic = response.topics.pop().ok_or_else(|| {
            failed(format_args!("the broker returned no result for topic {label}"))
        })?;
        match check(format_args!("topic {label}"), topic.error_code, None) {
            Err(failure) if failure.is_not_found() => return Ok(None),
            checked => checked?,
        }
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        let entries = cluster.describe_config(&ConfigResource::topic(&name), false).await?;
        let settings: Settings =
            entries.into_iter().filter_map(|it| Some((it.name, it.value?))).collect();
        Ok(Some(Self {
            name,
            id: topic.topic_id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            is_tiered: enables_tiering(&settings),
            restore: RestoreState::read(&settings),
        }))
    }

    /// Queries the offsets of all leaders. The local starts must not be newer than the replay that they are compared with.
    pub(super) async fn leader_logs(
        &self,
        cluster: &mut Cluster,
    ) -> Outcome<Vec<(TopicPartition, LeaderLog)>> {
        let partitions: Vec<_> =
            (0..self.partitions).map(|index| TopicPartition::new(&self.name, index)).collect();
        let local_starts = cluster.list_offsets_at(&partitions, EARLIEST_LOCAL).await?;
        let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
        let ends = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
        let describe = |partition: TopicPartition| {
            let [Some(&log_start), Some(&local_start), Some(&end)] =
                [&starts, &local_starts, &ends].map(|it| it.get(&partition))
            else {
                return Err(failed(format_args!(
                    "failed to list the offsets of {partition}; try again"
                )));
            };
            Ok((partition, LeaderLog { log_start, local_start, end, epoch_ends: BTreeMap::new() }))
        };
        partitions.into_iter().map(describe).collect()
    }

    /// Examines a partition's stored segments, and queries the leader for their epochs.
    pub(super) async fn partition<'a>(
        &self,
        cluster: &mut Cluster,
        scan: &Scan<'a>,
        replay: &Replay,
        (partition, mut leader): (TopicPartition, LeaderLog),
    ) -> Outcome<LivePartition<'a>> {
        let examined = scan.partition(partition.partition, replay).await?;
        let known = replay.log(self.id, partition.partition);
        let segments = examined
            .iter()
            .filter_map(|it| it.segment.as_ref())
            .chain(known.segments().map(|it| &**it));
        let epochs: BTreeSet<_> =
            segments.flat_map(|it| &it.epochs).map(|entry| entry.epoch.0).collect();
        for epoch in epochs {
            leader
                .epoch_ends
                .extend(cluster.end_of_epoch(&partition, epoch).await?.map(|end| (epoch, end)));
        }
        Ok(LivePartition { leader, known, examined })
    }
}
