//! Converts an image to the records of a snapshot and back, like Kafka's `MetadataImage.write`. The
//! caller adds the batch framing and the snapshot's header and footer.

use ottla_protocol::messages as m;
use ottla_protocol::{MetadataRecord, Uuid};

use crate::features::METADATA_VERSION;
use crate::image::convert::{acl_record, text};
use crate::image::{Image, Provenance, ReplayError};
use crate::record::VersionedRecord;

/// Passes every record of the image to `sink` in a valid replay order, features first.
///
/// # Errors
///
/// Stops at the first error of `sink`, and returns it.
pub(crate) fn for_each_record<E>(
    image: &Image,
    mut sink: impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    write_features(image, &mut sink)?;
    write_nodes(image, &mut sink)?;
    write_topics(image, &mut sink)?;
    write_configs(image, &mut sink)?;
    write_security(image, &mut sink)
}

/// Collects the records of [`for_each_record`] in a list, for small images and tests.
#[must_use]
pub fn to_records(image: &Image) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    let all: Result<(), std::convert::Infallible> = for_each_record(image, |record| {
        records.push(record);
        Ok(())
    });
    let Ok(()) = all;
    records
}

/// Builds an image from a snapshot's records. `at` holds the snapshot's last contained offset,
/// epoch and timestamp.
///
/// # Errors
///
/// Fails if a record is inconsistent with the preceding records.
pub fn from_records<'a>(
    at: Provenance,
    records: impl IntoIterator<Item = &'a MetadataRecord>,
) -> Result<Image, ReplayError> {
    let mut image = Image::default();
    for record in records {
        image.replay(record)?;
    }
    image.set_provenance(at);
    Ok(image)
}

/// Writes the feature levels. metadata.version comes first, because later records depend on it.
fn write_features<E>(
    image: &Image,
    sink: &mut impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    let record = |(name, level): (&str, i16)| {
        let name = text(name);
        VersionedRecord::v0(m::FeatureLevelRecord {
            name,
            feature_level: level,
            ..Default::default()
        })
    };
    let is_version = |(name, _): &(&str, i16)| *name == METADATA_VERSION;
    image.features().filter(is_version).map(record).try_for_each(&mut *sink)?;
    image.features().filter(|feature| !is_version(feature)).map(record).try_for_each(sink)
}

fn write_nodes<E>(
    image: &Image,
    sink: &mut impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    let version = image.metadata_version();
    for controller in image.controllers() {
        sink(VersionedRecord::v0(controller.to_record()))?;
    }
    for broker in image.brokers() {
        sink(VersionedRecord::new(broker.to_record(version), version.register_broker_record()))?;
    }
    if let Some(block) = image.producer_id_block() {
        sink(VersionedRecord::v0(m::ProducerIdsRecord {
            broker_id: block.broker.0,
            broker_epoch: block.broker_epoch,
            next_producer_id: block.next,
            ..Default::default()
        }))?;
    }
    if let Some(state) = image.zk_migration_state() {
        let record = m::ZkMigrationStateRecord { zk_migration_state: state, ..Default::default() };
        sink(VersionedRecord::v0(record))?;
    }
    Ok(())
}

fn write_topics<E>(
    image: &Image,
    sink: &mut impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    let version = image.metadata_version().partition_record();
    for topic in image.topics() {
        sink(topic_record(&topic.name, topic.id))?;
        for (index, partition) in topic.partitions() {
            sink(VersionedRecord::new(partition.to_record(topic.id, index, version), version))?;
        }
    }
    Ok(())
}

pub(crate) fn topic_record(name: &str, topic_id: Uuid) -> VersionedRecord {
    VersionedRecord::v0(m::TopicRecord { name: text(name), topic_id, ..Default::default() })
}

fn write_configs<E>(
    image: &Image,
    sink: &mut impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    for (resource, map) in image.configs() {
        for (key, value) in map {
            sink(resource.config_record(key, Some(value)))?;
        }
    }
    for (entity, quotas) in image.quotas() {
        for (key, value) in quotas {
            sink(VersionedRecord::v0(entity.to_record(key, Some(*value))))?;
        }
    }
    Ok(())
}

fn write_security<E>(
    image: &Image,
    sink: &mut impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    for acl in image.rules().iter() {
        sink(VersionedRecord::v0(acl_record(acl)))?;
    }
    for (mechanism, user, credential) in image.scram_credentials() {
        sink(VersionedRecord::v0(credential.to_record(mechanism, user)))?;
    }
    for (id, token) in image.delegation_tokens() {
        sink(VersionedRecord::v0(token.to_record(id)))?;
    }
    Ok(())
}
