//! Updates leaders and ISRs when a broker or log directory goes offline or returns, like Kafka's
//! `ReplicationControlManager.generateLeaderAndIsrUpdates`.

use std::time::Duration;

use ottla_config::keys;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages as m;

use super::Env;
use crate::election::{self, Departure, Election, PartitionChange};
use crate::image::{BrokerRegistration, Image, Indexed, PartitionId, PartitionImage};
use crate::record::VersionedRecord;
use crate::recovery;

pub(super) fn fence_record(broker: &BrokerRegistration) -> VersionedRecord {
    VersionedRecord::v0(m::BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        fenced: 1,
        ..Default::default()
    })
}

/// Removes a fenced or stopping broker from all ISRs. The controller assumes that the broker has
/// lost no records, so its replicas may join the ELR.
pub(super) fn remove_broker(env: &Env<'_, '_>, id: BrokerId) -> Vec<VersionedRecord> {
    remove_replicas(env, env.image, id, |_, _| Some(Departure::Clean))
}

/// Removes a broker's replicas in the `failed` log directories from their ISRs. A partition with a
/// single replica keeps its leader, so that clients get the storage error from that broker.
pub(super) fn remove_failed_directories(
    env: &Env<'_, '_>,
    id: BrokerId,
    failed: &[Uuid],
) -> Vec<VersionedRecord> {
    remove_replicas(env, env.image, id, |_, partition| {
        let is_there = partition.directory_of(id).is_some_and(|dir| failed.contains(&dir));
        (is_there && partition.replicas.len() > 1).then_some(Departure::Clean)
    })
}

/// Removes the replicas of broker `id` from their ISRs. For each partition, `departure` returns the
/// state of the replica's log, or `None` to skip the partition. A replica that may have lost
/// records is also removed from the ELR.
pub(super) fn remove_replicas(
    env: &Env<'_, '_>,
    image: &Image,
    id: BrokerId,
    departure: impl Fn(PartitionId, &PartitionImage) -> Option<Departure>,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    for topic in image.topics() {
        let min_isr = election::min_isr(image, &topic.name, env.config.min_insync_replicas);
        let unclean_election = election::allows_unclean(
            image,
            &topic.name,
            env.config.node_id,
            env.config.unclean_election,
        );
        for (index, partition) in topic.partitions() {
            let in_isr = partition.leader == id || partition.isr.contains(&id);
            if !in_isr && !partition.elr.contains(&id) && !partition.last_known_elr.contains(&id) {
                continue;
            }
            let Some(departure) = departure(PartitionId { topic: topic.id, index }, partition)
            else {
                continue;
            };
            // If the replica has lost no data and is already outside the ISR, there is nothing to
            // update. Also leave a partition that awaits unclean recovery unchanged. An update
            // would reset its leader recovery state, which records an earlier unclean shutdown.
            if departure == Departure::Clean && (!in_isr || recovery::is_needed(partition)) {
                continue;
            }
            let mut change = PartitionChange::new(image, topic, index, partition, min_isr);
            change.isr.retain(|replica| *replica != id);
            change.without = Some(id);
            change.departure = departure;
            if unclean_election {
                change.election = Election::Unclean;
            }
            records.extend(change.build());
        }
    }
    records
}

/// Elects leaders for the leaderless partitions with a replica on a broker that is being unfenced.
pub(super) fn elect_on_unfence(env: &Env<'_, '_>, id: BrokerId) -> Vec<VersionedRecord> {
    let (image, config) = (env.image, env.config);
    let hosted = image.leaderless_partitions().filter(|one| one.partition.replicas.contains(&id));
    let elect = |Indexed { id: PartitionId { index, .. }, topic, partition }| {
        let min_isr = election::min_isr(image, &topic.name, config.min_insync_replicas);
        let mut change = PartitionChange::new(image, topic, index, partition, min_isr);
        change.with = Some(id);
        if election::allows_unclean(image, &topic.name, config.node_id, config.unclean_election) {
            change.election = Election::Unclean;
        }
        change.build()
    };
    hosted.filter_map(elect).collect()
}

/// Runs unclean recovery (KIP-966) during a heartbeat of `broker`, and returns the records that
/// elect leaders for offline partitions. `earlier` holds the records that this heartbeat has
/// already produced. The elections see the metadata with those records applied.
pub(super) fn elect_recovered(
    env: &mut Env<'_, '_>,
    broker: BrokerId,
    earlier: &[VersionedRecord],
) -> Vec<VersionedRecord> {
    let now = env.ctx.now.monotonic;
    if !earlier.is_empty() {
        env.recovery.scan_soon(broker);
    }
    if !env.recovery.is_scan_due(now) {
        return Vec::new();
    }
    let Some(image) = env.image_after(earlier) else { return Vec::new() };
    let is_starting = |id| {
        let is_fenced = !image.is_alive(id);
        is_fenced
            && image.broker(id).is_some_and(|it| {
                env.heartbeats.has_valid_session(it, now, env.config.session_timeout)
            })
            && !env.disks.is_blocked(id, is_fenced, now)
    };
    let timeout_ms = env.config.broker.get(keys::OTTLA_UNCLEAN_RECOVERY_TIMEOUT_MS);
    let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis);
    let leaders =
        env.recovery.scan(&image, recovery::Wait { timeout, is_starting: &is_starting }, now);
    // Appending the election records may fail. Check the same partitions again at the next
    // heartbeat, so that the elections are retried in that case.
    leaders.values().for_each(|leader| env.recovery.scan_soon(*leader));
    let elect = |(id, leader): (PartitionId, BrokerId)| {
        let topic = image.topic_by_id(id.topic)?;
        let min_isr = election::min_isr(&image, &topic.name, env.config.min_insync_replicas);
        let mut change =
            PartitionChange::new(&image, topic, id.index, topic.partition(id.index)?, min_isr);
        change.election = Election::Unclean;
        change.most_complete = Some(leader);
        change.build()
    };
    leaders.into_iter().filter_map(elect).collect()
}
