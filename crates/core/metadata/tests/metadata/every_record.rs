//! Tests that every metadata record type is replayed and survives a snapshot.

use std::sync::Arc;

use ottla_fixtures::controller::Cluster;
use ottla_metadata::Image;
use ottla_metadata::snapshot::{from_records, to_records};
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages as m;
use ottla_protocol::{MetadataRecord, Uuid};

/// Builds an image that holds every kind of metadata.
fn full() -> Image {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("a.b", &[&[1, 2], &[2, 1]]);
    cluster.send_heartbeat(2, true, false);
    let mut image = cluster.image().clone();
    let records: Vec<MetadataRecord> = vec![
        m::RegisterControllerRecord {
            controller_id: 1,
            zk_migration_ready: true,
            ..Default::default()
        }
        .into(),
        m::ProducerIdsRecord {
            broker_id: 1,
            broker_epoch: 5,
            next_producer_id: 3000,
            ..Default::default()
        }
        .into(),
        m::ClientQuotaRecord {
            entity: vec![m::client_quota_record::EntityData {
                entity_type: "user".into(),
                ..Default::default()
            }],
            key: "producer_byte_rate".into(),
            value: 7.5,
            ..Default::default()
        }
        .into(),
        m::UserScramCredentialRecord {
            name: "al".into(),
            mechanism: 1,
            iterations: 4096,
            ..Default::default()
        }
        .into(),
        m::AccessControlEntryRecord {
            id: Uuid::from_u128(3),
            host: "*".into(),
            ..Default::default()
        }
        .into(),
        m::DelegationTokenRecord {
            token_id: "t".into(),
            renewers: vec!["User:a".into()],
            ..Default::default()
        }
        .into(),
        m::ZkMigrationStateRecord { zk_migration_state: 3, ..Default::default() }.into(),
        m::FeatureLevelRecord {
            name: "of.a.later.release".into(),
            feature_level: 4,
            ..Default::default()
        }
        .into(),
        m::ConfigRecord {
            resource_type: 64, // A resource type that this release does not know.
            resource_name: "x".into(),
            name: "k".into(),
            value: Some("v".into()),
            ..Default::default()
        }
        .into(),
    ];
    for record in &records {
        image.replay(record).unwrap();
    }
    image
}

#[test]
fn every_record_type_survives_a_snapshot() {
    let image = full();
    let records = to_records(&image);
    let names: std::collections::BTreeSet<_> = records.iter().map(|r| r.record.name()).collect();
    assert_eq!(names.len(), 12, "{names:?}");
    for record in &records {
        let bytes = record.record.encode(record.version).unwrap();
        assert_eq!(MetadataRecord::decode(bytes).unwrap(), (record.record.clone(), record.version));
    }
    let read =
        from_records(image.provenance(), records.iter().map(|record| &record.record)).unwrap();
    assert_eq!(read, image);
}

#[test]
fn a_snapshot_omits_removed_metadata() {
    let mut image = full();
    let topic = image.topic("a.b").unwrap().id;
    let epoch = |id| image.broker(BrokerId(id)).unwrap().epoch;
    let (first, second) = (epoch(1), epoch(2));
    let removals: Vec<MetadataRecord> = vec![
        m::RemoveTopicRecord { topic_id: topic, ..Default::default() }.into(),
        m::UnregisterBrokerRecord { broker_id: 1, broker_epoch: first, ..Default::default() }
            .into(),
        m::UnfenceBrokerRecord { id: 2, epoch: second, ..Default::default() }.into(),
        m::FenceBrokerRecord { id: 2, epoch: second, ..Default::default() }.into(),
        m::UnregisterBrokerRecord { broker_id: 2, broker_epoch: second, ..Default::default() }
            .into(),
        m::UnregisterControllerRecord { controller_id: 1, ..Default::default() }.into(),
        m::RemoveUserScramCredentialRecord {
            name: "al".into(),
            mechanism: 1,
            ..Default::default()
        }
        .into(),
        m::RemoveAccessControlEntryRecord { id: Uuid::from_u128(3), ..Default::default() }.into(),
        m::RemoveDelegationTokenRecord { token_id: "t".into(), ..Default::default() }.into(),
        m::ClientQuotaRecord {
            entity: vec![m::client_quota_record::EntityData {
                entity_type: "user".into(),
                ..Default::default()
            }],
            key: "producer_byte_rate".into(),
            remove: true,
            ..Default::default()
        }
        .into(),
        m::NoOpRecord::default().into(),
    ];
    for record in &removals {
        image.replay(record).unwrap();
    }
    let names: std::collections::BTreeSet<_> =
        to_records(&image).iter().map(|r| r.record.name()).collect();
    let left =
        ["ConfigRecord", "FeatureLevelRecord", "ProducerIdsRecord", "ZkMigrationStateRecord"];
    assert!(names.iter().eq(left.iter()), "{names:?}");
}

#[test]
fn an_inconsistent_record_is_an_error_and_changes_nothing() {
    let image = full();
    let nowhere = Uuid::from_u128(77);
    let topic_id = image.topic("a.b").unwrap().id;
    let inconsistent: Vec<MetadataRecord> = vec![
        m::TopicRecord { name: "a.b".into(), topic_id: nowhere, ..Default::default() }.into(),
        m::PartitionRecord { topic_id: nowhere, ..Default::default() }.into(),
        m::PartitionRecord {
            topic_id,
            replicas: vec![1, 2],
            directories: vec![nowhere],
            ..Default::default()
        }
        .into(),
        m::PartitionChangeRecord { topic_id: nowhere, ..Default::default() }.into(),
        m::PartitionChangeRecord { topic_id, partition_id: 9, ..Default::default() }.into(),
        m::PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            leader_recovery_state: 7,
            ..Default::default()
        }
        .into(),
        m::RemoveTopicRecord { topic_id: nowhere, ..Default::default() }.into(),
        m::UnregisterBrokerRecord { broker_id: 1, broker_epoch: 12345, ..Default::default() }
            .into(),
        m::BrokerRegistrationChangeRecord { broker_id: 9, ..Default::default() }.into(),
        m::BeginTransactionRecord::default().into(),
    ];
    for record in &inconsistent {
        let mut changed = image.clone();
        assert!(changed.replay(record).is_err(), "{record:?}");
        assert_eq!(changed, image, "{record:?}");
    }
}

#[test]
fn images_share_unchanged_partitions() {
    let before = full();
    let mut after = before.clone();
    let topic_id = before.topic("a.b").unwrap().id;
    let change =
        m::PartitionChangeRecord { topic_id, partition_id: 0, leader: 2, ..Default::default() };
    after.replay(&change.into()).unwrap();
    let of = |image: &Image, index| {
        image.topic("a.b").unwrap().partitions[&PartitionIndex(index)].clone()
    };
    assert_ne!(of(&before, 0), of(&after, 0));
    assert!(Arc::ptr_eq(&of(&before, 1), &of(&after, 1)));
}

#[test]
fn a_feature_level_record_for_kraft_version_is_ignored() {
    let mut image = Image::default();
    let record = m::FeatureLevelRecord {
        name: "kraft.version".into(),
        feature_level: 1,
        ..Default::default()
    };
    image.replay(&record.into()).unwrap();
    assert_eq!(image.features().count(), 0);
}
