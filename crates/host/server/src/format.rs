//! Formats a node's directories, as `kafka-storage format` does.

mod advice;
pub(crate) mod auto_format;
mod existing_quorum;
mod first_voters;
pub(crate) mod foreign_content;
mod own_address;

use std::path::Path;

pub use first_voters::FirstVoters;
pub(crate) use first_voters::InitialController;
use ottla_config::BrokerConfig;
use ottla_metadata::batch::{BATCH_BYTES_MAX, write_batches};
use ottla_metadata::bootstrap::feature_records;
use ottla_metadata::features::{KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use ottla_metadata::{VersionedRecord, acl_record, scram_record};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Timestamp};
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_protocol::records::BatchPlace;
use ottla_raft::{
    ControlRecord, Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet, encode_control,
    snapshot_header,
};
use ottla_security::Acl;
use ottla_storage::Disk;
use ottla_storage::dirs::{
    DirsError, FormatParams, Formatted, MetaProperties, MetadataDir, format_dirs,
};

use crate::clock::wall_time;
use crate::config::all_dirs;
use crate::error::StartError;
use crate::host::host_name;
use crate::random::random_uuid;

/// The options of [`format()`].
#[derive(Debug, Clone, Default)]
pub struct Format {
    /// The cluster id. Defaults to that of the directories already formatted, or else to a random one.
    pub cluster_id: Option<String>,
    /// The initial voters. Unless the quorum is static, they can change later (KIP-853).
    pub voters: FirstVoters,
    /// Skips directories that are already formatted instead of failing.
    pub ignore_formatted: bool,
    /// The features whose initial level differs from the default, as name and level.
    pub levels: Vec<(String, i16)>,
    /// The cluster's initial SCRAM credentials.
    pub credentials: Vec<ScramCredentialUpsertion>,
    /// The advertised controller listeners if they are already bound; `None` takes them from the
    /// configuration.
    pub controller: Option<Vec<ottla_config::Listener>>,
}

/// The cluster id in the node's first formatted directory, if there is one.
pub(crate) fn known_cluster_id(
    disk: &dyn Disk,
    config: &BrokerConfig,
) -> Result<Option<String>, StartError> {
    for path in all_dirs(config) {
        check_is_dir(&path)?;
        if let Some(meta) = MetaProperties::read(disk, &path)? {
            return Ok(Some(meta.cluster_id));
        }
    }
    Ok(None)
}

/// Rejects a path in `log.dirs` that exists but is not a directory.
pub(crate) fn check_is_dir(path: &Path) -> Result<(), StartError> {
    if path.is_dir() || !path.exists() {
        return Ok(());
    }
    let message = "which is not a directory; specify a directory";
    Err(StartError::Format(format!("log.dirs contains {}, {message}", path.display())))
}

/// Formats the node's directories. Returns the cluster id and the directories that were formatted or skipped.
/// `acls` are the initial ACLs of a new cluster.
///
/// # Errors
/// The options are incomplete or conflict, a directory is already formatted or belongs to another node or
/// cluster, or a disk operation fails.
pub fn format(
    disk: &dyn Disk,
    config: &BrokerConfig,
    format: &Format,
    acls: &[Acl],
) -> Result<(String, Formatted), StartError> {
    with_params(disk, config, format, acls, |params| format_dirs(disk, params))
}

/// Returns what [`format()`] would return, and writes nothing.
///
/// # Errors
/// The options are incomplete or conflict, or a directory is unreadable, is already formatted, or belongs to another
/// node or cluster.
pub fn plan_format(
    disk: &dyn Disk,
    config: &BrokerConfig,
    format: &Format,
) -> Result<(String, Formatted), StartError> {
    with_params(disk, config, format, &[], |params| {
        let mut formatted = Vec::new();
        let mut new = Vec::new();
        for (path, id) in params.dirs {
            if MetaProperties::read(disk, path)?.is_some() {
                formatted.push((path.clone(), *id));
            } else {
                new.push(path.clone());
            }
        }
        new.sort();
        // `format_dirs` only checks a directory that is already formatted.
        let checked = format_dirs(disk, &FormatParams { dirs: &formatted, ..*params })?;
        Ok(Formatted { new, old: checked.old })
    })
}

/// Validates the options, and calls `apply` with the ids and the bootstrap snapshot that follow from them.
fn with_params(
    disk: &dyn Disk,
    config: &BrokerConfig,
    format: &Format,
    acls: &[Acl],
    apply: impl FnOnce(&FormatParams<'_>) -> Result<Formatted, DirsError>,
) -> Result<(String, Formatted), StartError> {
    let metadata_dir = Path::new(config.metadata_log_dir());
    let named = format.voters.named(BrokerId(config.node_id())).map(|named| named.directory_id);
    let directory_id = named.unwrap_or_else(random_uuid);
    let id_of = |path: &Path| if path == metadata_dir { directory_id } else { random_uuid() };
    let dirs: Vec<_> =
        all_dirs(config).into_iter().map(|path| (path.clone(), id_of(&path))).collect();
    let known = known_cluster_id(disk, config)?;
    let cluster_id = format.cluster_id.clone().or(known);
    let cluster_id = cluster_id.unwrap_or_else(|| random_uuid().to_string());
    let voters = first_voters(config, format, directory_id)?;
    let snapshot =
        config.is_controller().then(|| bootstrap(format, acls, voters.as_ref())).transpose()?;
    let params = FormatParams {
        cluster_id: &cluster_id,
        node_id: BrokerId(config.node_id()),
        dirs: &dirs,
        metadata: snapshot.as_deref().map(|snapshot| MetadataDir { path: metadata_dir, snapshot }),
        ignore_formatted: format.ignore_formatted,
    };
    let formatted = apply(&params)?;
    Ok((cluster_id, formatted))
}

/// The voters for the bootstrap snapshot: `None` for a static quorum, and an empty set if this node will
/// learn the voters from the other controllers.
fn first_voters(
    config: &BrokerConfig,
    format: &Format,
    directory_id: Uuid,
) -> Result<Option<VoterSet>, StartError> {
    let fail = |message: &str| Err(StartError::Format(message.to_owned()));
    let is_static = !config.quorum_voters().is_empty();
    let voters = match &format.voters {
        FirstVoters::Standalone | FirstVoters::Initial(_) if is_static => {
            return fail(
                "--standalone and --initial-controllers require a dynamic quorum, but \
                 controller.quorum.voters is set; remove it and set \
                 controller.quorum.bootstrap.servers",
            );
        }
        FirstVoters::Standalone if !config.is_controller() => {
            return fail(
                "--standalone requires a controller, but process.roles does not include controller",
            );
        }
        FirstVoters::Configured if !is_static && config.is_controller() => {
            return fail(
                "this node is a controller and controller.quorum.voters is not set; specify \
                 --standalone if it is the first controller of its cluster, --initial-controllers \
                 if it is one of several, or --no-initial-controllers if it joins an existing \
                 quorum",
            );
        }
        FirstVoters::Configured | FirstVoters::Others => (!is_static).then(VoterSet::default),
        FirstVoters::Standalone => {
            let configured = config.advertised_controller_listeners();
            let listeners = format.controller.as_deref().unwrap_or(configured);
            Some(standalone_voter(config, listeners, directory_id)?)
        }
        FirstVoters::Initial(controllers) => Some(initial_voters(config, controllers)),
    };
    let level = format.levels.iter().find(|(name, _)| name == KRAFT_VERSION);
    match (level, &voters) {
        (Some((_, 0)), Some(_)) => fail(
            "kraft.version 0 requires a static quorum, but controller.quorum.voters is not set; \
             omit the feature",
        ),
        (Some((_, 1..)), None) => fail(
            "kraft.version 1 requires a dynamic quorum, but controller.quorum.voters is set; \
             remove one of the two",
        ),
        _ => Ok(voters),
    }
}

/// Builds a controller's bootstrap snapshot, with the initial feature levels, SCRAM credentials and ACLs.
fn bootstrap(
    format: &Format,
    acls: &[Acl],
    voters: Option<&VoterSet>,
) -> Result<Vec<u8>, StartError> {
    let now = wall_time();
    let levels: Vec<_> = format.levels.iter().map(|(name, level)| (&**name, *level)).collect();
    let version = levels.iter().find(|(name, _)| *name == METADATA_VERSION);
    let version = version.map_or(MetadataVersion::LATEST, |(_, level)| MetadataVersion(*level));
    if !format.credentials.is_empty() && !version.has_scram() {
        let message = "--add-scram requires metadata.version 3.5-IV2 or later";
        return Err(StartError::Format(message.to_owned()));
    }
    let mut records = feature_records(&levels);
    records.extend(format.credentials.iter().map(scram_record));
    records.extend(acls.iter().map(|acl| VersionedRecord::v0(acl_record(acl))));
    snapshot(voters, &records, now).map_err(StartError::Format)
}

/// The voter set for `--initial-controllers`. Its endpoints use the first of `controller.listener.names`.
fn initial_voters(config: &BrokerConfig, controllers: &[InitialController]) -> VoterSet {
    let listener = config.controller_listener_names().first().cloned().unwrap_or_default();
    let voter = |controller: &InitialController| Voter {
        key: ReplicaKey { id: controller.id, directory_id: controller.directory_id },
        endpoints: vec![Endpoint {
            listener: listener.clone(),
            host: controller.host.clone(),
            port: controller.port,
        }],
        kraft_versions: KRAFT_VERSIONS,
    };
    VoterSet::new(controllers.iter().map(voter))
}

/// The voter set that contains only this node.
fn standalone_voter(
    config: &BrokerConfig,
    listeners: &[ottla_config::Listener],
    directory_id: Uuid,
) -> Result<VoterSet, StartError> {
    let endpoints = listeners.iter().map(|listener| Endpoint {
        listener: listener.name.clone(),
        host: match listener.server.host.as_str() {
            "" => host_name(),
            host => host.to_owned(),
        },
        port: listener.server.port,
    });
    let endpoints: Vec<_> = endpoints.collect();
    if endpoints.is_empty() || endpoints.iter().any(|endpoint| endpoint.port == 0) {
        let message = "--standalone requires a controller listener with a fixed port in listeners";
        return Err(StartError::Format(message.to_owned()));
    }
    let key = ReplicaKey { id: BrokerId(config.node_id()), directory_id };
    Ok(VoterSet::new([Voter { key, endpoints, kraft_versions: KRAFT_VERSIONS }]))
}

/// Encodes a snapshot: the header and voters, then `records`, then the footer.
fn snapshot(
    voters: Option<&VoterSet>,
    records: &[VersionedRecord],
    timestamp: Timestamp,
) -> Result<Vec<u8>, String> {
    let epoch = LeaderEpoch(0);
    let none = VoterSet::default();
    let kraft_version = i16::from(voters.is_some());
    let header = snapshot_header(timestamp, kraft_version, voters.unwrap_or(&none));
    let control = |base, records: &[ControlRecord]| {
        encode_control(records, BatchPlace { base, epoch, timestamp })
            .map_err(|error| error.to_string())
    };
    let mut bytes = control(Offset::ZERO, &header)?;
    let base = Offset::ZERO.plus(i64::try_from(header.len()).unwrap_or(0));
    let place = BatchPlace { base, epoch, timestamp };
    for batch in write_batches(records, place, BATCH_BYTES_MAX).map_err(|e| e.to_string())? {
        bytes.extend_from_slice(&batch.bytes);
    }
    let end = base.plus(i64::try_from(records.len()).unwrap_or(0));
    bytes.extend_from_slice(&control(end, &[ControlRecord::SnapshotFooter])?);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_metadata::batch::read_batch;
    use ottla_protocol::records::batches;
    use ottla_raft::decode_control;

    /// Written by Kafka 4.4.0 with `--standalone`.
    const KAFKAS: &[u8] = include_bytes!("../../../core/metadata/testdata/format-4.4.0.checkpoint");

    /// Written by Kafka 4.4.0 with `--initial-controllers` and [`CONTROLLERS`].
    const KAFKAS_INITIAL: &[u8] = include_bytes!(
        "../../../core/metadata/testdata/format-initial-controllers-4.4.0.checkpoint"
    );
    const CONTROLLERS: &str = "1@127.0.0.1:19093:JEXY6aqzQY-32P5TStzaFg,\
                               2@127.0.0.1:19094:MvDxzVmcRsaTz33bUuRU6A";
    /// Written by Kafka 4.4.0 with `--no-initial-controllers`.
    const KAFKAS_WITHOUT: &[u8] = include_bytes!(
        "../../../core/metadata/testdata/format-no-initial-controllers-4.4.0.checkpoint"
    );

    fn config(text: &str) -> BrokerConfig {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://127.0.0.1:19092,CONTROLLER://127.0.0.1:19093\n{text}"
        );
        BrokerConfig::load(Some(&text), &[]).unwrap().0
    }

    fn control_records(snapshot: &[u8]) -> Vec<ControlRecord> {
        decode_control(&batches(snapshot).next().unwrap().unwrap()).unwrap()
    }

    const DYNAMIC: &str = "controller.quorum.bootstrap.servers=127.0.0.1:19093";
    const STATIC: &str = "controller.quorum.voters=1@127.0.0.1:19093";

    fn voters_of(config: &BrokerConfig, voters: FirstVoters) -> Result<Option<VoterSet>, String> {
        let format = Format { voters, ..Format::default() };
        first_voters(config, &format, Uuid::from_random([7; 16])).map_err(|error| error.to_string())
    }

    #[test]
    fn the_bootstrap_snapshot_is_kafkas_but_for_times_and_ids() {
        let voters = |voters| voters_of(&config(DYNAMIC), voters).unwrap();
        let [_, _, ControlRecord::Voters(standalone)] = &control_records(KAFKAS)[..] else {
            panic!("no voters")
        };
        for (theirs, voters) in [
            (KAFKAS, Some(standalone.clone())),
            (KAFKAS_INITIAL, voters(FirstVoters::initial(CONTROLLERS).unwrap())),
            (KAFKAS_WITHOUT, voters(FirstVoters::Others)),
        ] {
            let first = batches(theirs).next().unwrap().unwrap();
            let ours =
                snapshot(voters.as_ref(), &feature_records(&[]), first.header().max_timestamp)
                    .unwrap();
            assert_eq!(control_records(&ours)[1..], control_records(theirs)[1..]);
            let ours: Vec<_> = batches(&ours).map(Result::unwrap).collect();
            let theirs: Vec<_> = batches(theirs).map(Result::unwrap).collect();
            assert_eq!(ours.len(), theirs.len());
            for (ours, theirs) in ours.iter().zip(&theirs) {
                let (a, b) = (ours.header(), theirs.header());
                assert_eq!(a.base_offset, b.base_offset);
                assert_eq!(a.partition_leader_epoch, b.partition_leader_epoch);
                assert_eq!(ours.bytes().len(), theirs.bytes().len());
                if !a.is_control() {
                    let records = |batch| read_batch(batch).unwrap().1;
                    assert_eq!(records(ours), records(theirs));
                }
            }
        }
    }

    #[test]
    fn an_initial_scram_user_is_stored_as_in_kafka() {
        /// Written by Kafka 4.4.0 with `--standalone --add-scram`.
        const KAFKAS: &[u8] =
            include_bytes!("../../../core/metadata/testdata/format-add-scram-4.4.0.checkpoint");
        let salted = [
            0x99, 0x3d, 0x32, 0xc9, 0x45, 0x31, 0x9e, 0x52, 0x5a, 0x0b, 0xdf, 0x47, 0x5e, 0x04,
            0x53, 0x49, 0x89, 0x5b, 0xba, 0xa6, 0xb8, 0x15, 0x21, 0xad, 0x24, 0x22, 0x5f, 0x4c,
            0xcb, 0xe3, 0x60, 0x21,
        ];
        let credential = ScramCredentialUpsertion {
            name: "alice".into(),
            mechanism: 1,
            iterations: 8192,
            salt: b"1lv4pdnw4fwq7notcxm0ycy".to_vec().into(),
            salted_password: salted.to_vec().into(),
            ..Default::default()
        };
        let format = Format { credentials: vec![credential], ..Format::default() };
        let ours = bootstrap(&format, &[], Some(&VoterSet::default())).unwrap();
        let records = |snapshot: &[u8]| {
            let data = batches(snapshot).map(Result::unwrap).find(|it| !it.header().is_control());
            read_batch(&data.unwrap()).unwrap().1
        };
        assert_eq!(records(&ours), records(KAFKAS));
    }

    #[test]
    fn static_and_dynamic_quorums_exclude_each_other() {
        let initial = || FirstVoters::initial(CONTROLLERS).unwrap();
        for (text, voters, reason) in [
            (STATIC, FirstVoters::Standalone, "controller.quorum.voters is set"),
            (STATIC, initial(), "controller.quorum.voters is set"),
            (DYNAMIC, FirstVoters::Configured, "controller.quorum.voters is not set"),
        ] {
            let error = voters_of(&config(text), voters).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        // As in Kafka, a static quorum also accepts `--no-initial-controllers`.
        for voters in [FirstVoters::Configured, FirstVoters::Others] {
            assert_eq!(voters_of(&config(STATIC), voters), Ok(None));
        }
    }
}
