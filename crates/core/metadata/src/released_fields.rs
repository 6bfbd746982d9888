//! Compares the private tagged fields between brokers and controllers with their released bytes.

use crate::{
    DamagedReplicas, Demand, DiskCondition, DiskReport, ExplicitMinIsr, Lineage, LogReport,
    MetadataEnd, RestoredTopic, ShortenedLogs, StorageReport, SyncedTopics, UnreadableReplicas,
    WallClock,
};
use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::ids::{LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use ottla_protocol::private_tags::PrivateField;

const ID: Uuid = Uuid::from_u128(7);

pub(crate) fn assert_released(name: &str, fields: &UnknownTaggedFields) {
    let [field] = fields.as_slice() else { panic!("{name}: {fields:?}") };
    assert_eq!((field.tag, field.data.to_vec()), ottla_testkit::released_field(name), "{name}");
}

#[test]
fn the_fields_of_a_heartbeat_have_their_released_bytes() {
    let logs = LogReport {
        topic_id: ID,
        partition: PartitionIndex(1),
        leader_epoch: LeaderEpoch(2),
        last_epoch: LeaderEpoch(3),
        log_end: Offset(4),
    };
    let mut request = BrokerHeartbeatRequest::default();
    LogReport::attach(&[logs], &mut request);
    assert_released("LogReport", &request.unknown_tagged_fields);
    assert_eq!(LogReport::read(&request), Some(vec![logs]));

    let mut storage = StorageReport::default();
    storage.add_disk(100, 40);
    storage.add_replica(ID, PartitionIndex(3), 9);
    let mut request = BrokerHeartbeatRequest::default();
    storage.clone().attach(&mut request);
    assert_released("StorageReport", &request.unknown_tagged_fields);
    assert_eq!(StorageReport::read(&request), Some(storage));

    let disks = DiskReport { condition: DiskCondition::Blocked, stalled: vec![ID] };
    let mut request = BrokerHeartbeatRequest::default();
    disks.attach(&mut request);
    assert_released("DiskReport", &request.unknown_tagged_fields);
    assert_eq!(DiskReport::read(&request), Some(disks));

    let unreadable = UnreadableReplicas([((ID, PartitionIndex(2)), Demand::Current)].into());
    let mut fields = UnknownTaggedFields::default();
    unreadable.attach(&mut fields);
    assert_released("UnreadableReplicas", &fields);
    assert_eq!(UnreadableReplicas::read(&fields), Some(unreadable));

    let lineage = Lineage { high_watermark: Offset(1), epochs: vec![(LeaderEpoch(2), Offset(3))] };
    let mut fields = UnknownTaggedFields::default();
    Lineage::attach([&lineage], &mut fields);
    assert_released("Lineage", &fields);
    assert_eq!(Lineage::read(&fields).collect::<Vec<_>>(), [lineage]);

    let shortened = ShortenedLogs([(ID, PartitionIndex(2))].into());
    let mut fields = UnknownTaggedFields::default();
    shortened.attach(&mut fields);
    assert_released("ShortenedLogs", &fields);
    assert_eq!(ShortenedLogs::read(&fields), Some(shortened));

    let mut fields = UnknownTaggedFields::default();
    WallClock(Timestamp(1)).attach(&mut fields);
    assert_released("WallClock", &fields);
    assert_eq!(WallClock::read(&fields), Some(WallClock(Timestamp(1))));
}

#[test]
fn the_fields_of_a_registration_have_their_released_bytes() {
    let synced = SyncedTopics { broker_epoch: 1, ids: [ID].into() };
    let mut request = BrokerRegistrationRequest::default();
    synced.attach(&mut request);
    assert_released("SyncedTopics", &request.unknown_tagged_fields);
    assert_eq!(SyncedTopics::read(&request), Some(synced));

    let damaged = DamagedReplicas { broker_epoch: 1, partitions: [(ID, PartitionIndex(2))].into() };
    let mut request = BrokerRegistrationRequest::default();
    damaged.attach(&mut request);
    assert_released("DamagedReplicas", &request.unknown_tagged_fields);
    assert_eq!(DamagedReplicas::read(&request), Some(damaged));

    let mut fields = UnknownTaggedFields::default();
    ExplicitMinIsr.attach(&mut fields);
    assert_released("ExplicitMinIsr", &fields);

    let mut request = BrokerRegistrationRequest::default();
    MetadataEnd(Offset(1)).attach(&mut request);
    assert_released("MetadataEnd", &request.unknown_tagged_fields);
}

#[test]
fn a_restored_topic_has_its_released_bytes() {
    let restored = RestoredTopic { id: ID, leader_epoch: LeaderEpoch(1), next_producer_id: 2 };
    let mut topic = CreatableTopic::default();
    restored.attach(&mut topic);
    assert_released("RestoredTopic", &topic.unknown_tagged_fields);
    assert_eq!(RestoredTopic::read(&topic), Some(restored));
}
