//! Builds the bootstrap snapshot and opens a broker on a simulated disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::{Broker, OpenTask, StartBroker};
use ottla_config::BrokerConfig;
use ottla_metadata::batch::{BATCH_BYTES_MAX, write_batches};
use ottla_metadata::bootstrap::feature_records;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::BatchPlace;
use ottla_raft::{ControlRecord, VoterSet, encode_control, snapshot_header};
use ottla_storage::dirs::{LogDirs, OpenDirs};
use ottla_storage::{Disk, OpenFiles};
use ottla_testkit::{MemDisk, Rng};

use super::env::SimEnv;
use super::slow_disk::Slow;
use crate::load::DiskSpeed;

pub(crate) const CLUSTER_ID: &str = "c2ltdWxhdGlvbnNpbXVsYQ";

/// Each process draws one of these limits. With the lowest, files are constantly closed and reopened, but a Fetch
/// response has records of only one partition and never waits for more.
const OPEN_FILES_LIMITS: [usize; 4] = [3, 3, 16, 1_000];
/// The limits of a busy run, whose followers must fetch many partitions at once.
const BUSY_OPEN_FILES_LIMITS: [usize; 2] = [40, 1_000];

/// The bootstrap snapshot of a cluster. `voters` is `None` for a static quorum.
pub(crate) fn bootstrap(voters: Option<&VoterSet>, features: &[(&str, i16)]) -> Vec<u8> {
    let (epoch, timestamp) = (LeaderEpoch(0), Timestamp(0));
    let kraft_version = i16::from(voters.is_some());
    let header = snapshot_header(timestamp, kraft_version, voters.unwrap_or(&VoterSet::default()));
    let control = |base, records: &[ControlRecord]| {
        encode_control(records, BatchPlace { base, epoch, timestamp }).expect("control records")
    };
    let mut bytes = control(Offset::ZERO, &header).to_vec();
    let records = feature_records(features);
    let base = Offset(header.len() as i64);
    let place = BatchPlace { base, epoch, timestamp };
    for batch in write_batches(&records, place, BATCH_BYTES_MAX).expect("bootstrap records") {
        bytes.extend_from_slice(&batch.bytes);
    }
    let end = base.plus(records.len() as i64);
    bytes.extend_from_slice(&control(end, &[ControlRecord::SnapshotFooter]));
    bytes
}

/// Opens a node on a formatted disk. The error is the broker's message.
pub(crate) fn open(
    disk: &MemDisk,
    speed: Option<DiskSpeed>,
    config: &Arc<BrokerConfig>,
    env: &Arc<SimEnv>,
    rng: &mut Rng,
) -> Result<(Arc<Broker>, Vec<OpenTask>), String> {
    let mut paths: Vec<_> = config.log_dirs().iter().map(PathBuf::from).collect();
    let metadata_dir = PathBuf::from(config.metadata_log_dir());
    if !paths.contains(&metadata_dir) {
        paths.push(metadata_dir);
    }
    let (shared, limits): (Arc<dyn Disk>, &[usize]) = match speed {
        Some(speed) => (Arc::new(Slow { inner: disk.clone(), speed }), &BUSY_OPEN_FILES_LIMITS),
        None => (Arc::new(disk.clone()), &OPEN_FILES_LIMITS),
    };
    let plan = OpenDirs {
        paths: &paths,
        metadata_dir: Path::new(config.metadata_log_dir()),
        node_id: BrokerId(config.node_id()),
        cluster_id: None,
    };
    let mut fresh = || Uuid::from_random([7; 16]);
    let dirs = LogDirs::open(Arc::clone(&shared), &plan, &mut fresh).map_err(|e| e.to_string())?;
    let start = StartBroker {
        env: Arc::clone(env) as Arc<dyn ottla_broker::Env>,
        disk: shared,
        open_files: OpenFiles::new(*rng.pick(limits)),
        config: Arc::clone(config),
        dirs,
        advertised: config.advertised_listeners().to_vec(),
        advertised_controller: config.advertised_controller_listeners().to_vec(),
    };
    Broker::open(start).map_err(|error| error.to_string())
}
