//! BrokerRegistration, like Kafka's `ClusterControlManager.registerBroker`. A new incarnation gets
//! a new broker epoch and starts fenced.

use std::collections::BTreeSet;

use crate::replication_defaults;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::{ErrorCode, Uuid};

use super::isr_updates::remove_replicas;
use super::{Env, Run, mirror_topics};
use crate::damaged_replicas::DamagedReplicas;
use crate::election::Departure;
use crate::features::KRAFT_VERSION;
use crate::image::{BrokerRegistration, Image, Listener, PartitionImage, VersionRange};
use crate::metadata_end::MetadataEnd;
use crate::placement::{MIGRATING_DIRECTORY, RESERVED_DIRECTORIES, UNASSIGNED_DIRECTORY};
use crate::record::VersionedRecord;
use crate::recovery_history::PastRecovery;
use crate::synced_topics::SyncedTopics;

/// A broker epoch that matches no registration, so that the replica counts as having lost records.
const NO_INTACT_EPOCH: i64 = -1;

impl Run for BrokerRegistrationRequest {
    type Response = BrokerRegistrationResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, BrokerRegistrationResponse) {
        if let Err(code) =
            check(self, env).and_then(|()| mirror_topics::check_registration(self, env))
        {
            let response = BrokerRegistrationResponse {
                error_code: code.code(),
                broker_epoch: -1,
                ..Default::default()
            };
            return (Vec::new(), response);
        }
        let id = BrokerId(self.broker_id);
        let known = env.image.broker(id);
        let mut records = Vec::new();
        let mut broker = registration(self, env.ctx.next_offset.0);
        match known {
            Some(known) if known.incarnation == self.incarnation_id => {
                broker.epoch = known.epoch;
                broker.fenced = known.fenced;
                broker.in_controlled_shutdown = known.in_controlled_shutdown;
            }
            _ => {
                env.recovery.forget(id);
                env.disks.forget(id);
                // An offline recovery may have restored ISRs that are older than the broker's shutdown, so a
                // broker epoch from before that recovery proves nothing.
                let first_epoch = PastRecovery::latest(env.image).map_or(0, |it| it.start.0);
                let synced = SyncedTopics::read(self).unwrap_or_default();
                let damaged = DamagedReplicas::read(self);
                records = remove_replicas(env, env.image, id, |key, partition| {
                    // The broker epoch of which this replica still has every acknowledged record.
                    let intact_epoch = match &damaged {
                        Some(damaged) if damaged.partitions.contains(&(key.topic, key.index)) => {
                            NO_INTACT_EPOCH
                        }
                        // The broker registers a second time, to report damage. It was never unfenced under the
                        // first registration, so its other replicas have lost nothing since.
                        Some(damaged) => damaged.broker_epoch,
                        // An fsync preceded each acknowledgement, so even an unclean shutdown lost nothing.
                        None if synced.ids.contains(&key.topic) => synced.broker_epoch,
                        // The broker sends its previous epoch after a clean shutdown (KIP-966), or if it can prove
                        // that a crash lost no writes. Otherwise it sends -1.
                        None => self.previous_broker_epoch,
                    };
                    let intact_epoch =
                        if intact_epoch < first_epoch { NO_INTACT_EPOCH } else { intact_epoch };
                    Some(departure(self, intact_epoch, env.image, partition))
                });
            }
        }
        let version = env.image.metadata_version();
        let record =
            VersionedRecord::new(broker.to_record(version), version.register_broker_record());
        records.push(record);
        records.extend(replication_defaults::on_registration(env.image, env.config, self));
        env.heartbeats.touch(id, broker.epoch, env.ctx.now.monotonic, Offset::NONE);
        (records, BrokerRegistrationResponse { broker_epoch: broker.epoch, ..Default::default() })
    }
}

/// Determines whether a restarted broker may have lost records of `partition`, based on the
/// broker's registration request. The broker has all records that it acknowledged in `intact_epoch`.
fn departure(
    request: &BrokerRegistrationRequest,
    intact_epoch: i64,
    image: &Image,
    partition: &PartitionImage,
) -> Departure {
    let id = BrokerId(request.broker_id);
    let known = image.broker(id);
    let mut is_clean = known.is_some_and(|known| known.epoch == intact_epoch);
    if partition.replicas.len() > 1 && image.metadata_version().has_directories() {
        let is_present = |dir: &Uuid| request.log_dirs.contains(dir);
        match partition.directory_of(id) {
            // The replica's log directory is unknown. Its log therefore counts as intact only if
            // the broker still has all of its previous directories.
            None | Some(UNASSIGNED_DIRECTORY | MIGRATING_DIRECTORY) => {
                is_clean &= known.is_some_and(|known| known.log_dirs.iter().all(is_present));
            }
            // If the directory had failed before the restart, it was not flushed at shutdown, so
            // the replica may have lost records.
            Some(dir) if is_present(&dir) => is_clean &= !image.has_lost(partition, id),
            // The replica's log directory is missing, but may come back with its data. Until then,
            // `Image::has_lost` prevents the replica from being elected.
            Some(_) => is_clean = false,
        }
    }
    if is_clean { Departure::Clean } else { Departure::Unclean }
}

fn check(request: &BrokerRegistrationRequest, env: &Env<'_, '_>) -> Result<(), ErrorCode> {
    if *request.cluster_id != *env.config.cluster_id {
        return Err(ErrorCode::InconsistentClusterId);
    }
    if request.is_migrating_zk_broker {
        return Err(ErrorCode::BrokerIdNotRegistered);
    }
    let id = BrokerId(request.broker_id);
    if let Some(known) = env.image.broker(id) {
        // On a combined node, the broker runs in this controller's process. If the registered
        // incarnation never contacted this controller, it belonged to a process that has exited.
        // The new incarnation then need not wait for the old session to expire.
        let dead = id == env.config.node_id && !env.heartbeats.has_contacted(id);
        let live = env.heartbeats.has_valid_session(
            known,
            env.ctx.now.monotonic,
            env.config.session_timeout,
        );
        // If the controller fenced the broker for being unreachable, the broker's process might
        // just be paused. No other process may therefore register with that broker id until the
        // session expires.
        let holds_id = known.is_active() || env.detector.is_fenced_early(known);
        let is_taken = (live && !dead && holds_id) || MetadataEnd::precedes(request, known);
        if is_taken && known.incarnation != request.incarnation_id {
            return Err(ErrorCode::DuplicateBrokerRegistration);
        }
    }
    let mut features = request.features.iter();
    if request.broker_id < 0 || !features.any(|f| f.name == crate::features::METADATA_VERSION) {
        return Err(ErrorCode::InvalidRegistration);
    }
    if env.image.metadata_version().has_directories() {
        check_directories(id, &request.log_dirs, env)?;
    }
    check_features(request, env)
}

/// Rejects log directory ids that are missing, repeated, reserved or registered by another broker.
fn check_directories(id: BrokerId, dirs: &[Uuid], env: &Env<'_, '_>) -> Result<(), ErrorCode> {
    let distinct: BTreeSet<&Uuid> = dirs.iter().collect();
    let reserved = |dir: &Uuid| u128::from_be_bytes(dir.0) < RESERVED_DIRECTORIES;
    let mut others = env.image.brokers().filter(|broker| broker.id != id);
    let taken = others.any(|broker| broker.log_dirs.iter().any(|dir| distinct.contains(dir)));
    if dirs.is_empty() || distinct.len() != dirs.len() || dirs.iter().any(reserved) || taken {
        return Err(ErrorCode::InvalidRegistration);
    }
    Ok(())
}

/// Checks that the broker supports every finalized feature level. If the request does not list a
/// feature, the broker supports only level 0 of that feature.
fn check_features(request: &BrokerRegistrationRequest, env: &Env<'_, '_>) -> Result<(), ErrorCode> {
    let supports = |name: &str, level: i16| {
        let listed = request.features.iter().find(|feature| *feature.name == *name);
        listed.is_some_and(|f| (f.min_supported_version..=f.max_supported_version).contains(&level))
    };
    let kraft = Some((KRAFT_VERSION, env.config.kraft_version)).filter(|(_, level)| *level > 0);
    let version = env.image.metadata_version();
    let required = env.image.features().chain(kraft);
    let mut required = required.chain([(crate::features::METADATA_VERSION, version.0)]);
    if required.all(|(name, level)| supports(name, level)) {
        Ok(())
    } else {
        Err(ErrorCode::UnsupportedVersion)
    }
}

fn registration(request: &BrokerRegistrationRequest, epoch: i64) -> BrokerRegistration {
    let listeners = request.listeners.iter().map(|listener| Listener {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| {
        let (min, max) = (feature.min_supported_version, feature.max_supported_version);
        (feature.name.to_string(), VersionRange { min, max })
    });
    BrokerRegistration {
        id: BrokerId(request.broker_id),
        epoch,
        incarnation: request.incarnation_id,
        listeners: listeners.collect(),
        features: features.collect(),
        rack: request.rack.as_ref().map(ToString::to_string),
        fenced: true,
        in_controlled_shutdown: false,
        is_migrating_zk_broker: false,
        log_dirs: request.log_dirs.clone(),
        cordoned_dirs: None,
    }
}
