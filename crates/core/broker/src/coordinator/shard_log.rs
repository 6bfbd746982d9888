//! Appends a coordinator's records to a partition of its topic, and replays them from it.
//!
//! Kafka's counterparts are `CoordinatorPartitionWriter` and `CoordinatorLoaderImpl`.

use std::borrow::Cow;

use bytes::Bytes;
use ottla_coordinator::{LogPosition, LogRecord, Machine, Output};
use ottla_protocol::ids::{Now, Offset, ProducerId};
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchView, BuildError, Compression, EndTxnMarker, WalkLimits,
    batches, records, upconvert_all,
};
use ottla_replication::partition::{AppendOutcome, Isolation, Partition, PartitionError, Read};
use ottla_storage::VerificationGuard;

/// The maximum decompressed size of a batch of coordinator records.
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 256 << 20 };

/// The settings for writing and loading a coordinator's log. They come from static broker configs.
#[derive(Debug, Clone, Copy)]
pub struct LogSettings {
    /// The compression codec of appended batches.
    pub compression: Compression,
    /// How long a response may wait for the high watermark; `None` for no limit.
    pub commit_timeout_ms: Option<i64>,
    /// The bytes per read while loading. A larger batch is still read whole.
    pub load_bytes: u32,
}

/// The reason that a shard could not be loaded from its partition.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("failed to read the log: {0}")]
    Io(#[from] std::io::Error),
    #[error("at offset {offset}: {reason}")]
    Corrupt { offset: Offset, reason: String },
}

/// Returns a partition's leader epoch, high watermark and log end offset, if this broker leads it.
pub(super) fn position(partition: &Partition) -> Option<LogPosition> {
    // Read the epoch first: after the leadership check in `offsets`, it could be a later leader's epoch.
    let leader_epoch = partition.leader_epoch();
    let offsets = partition.offsets(None).ok()?;
    Some(LogPosition {
        leader_epoch,
        high_watermark: offsets.high_watermark,
        log_end: offsets.log_end,
    })
}

/// Appends an output's records as one batch. Transactional records need a verification `guard`.
///
/// # Errors
/// As [`Partition::check_in_sync`] and [`Partition::append_own`]; `Corrupt` if the batch cannot be built.
pub(super) fn append<M: Machine>(
    partition: &Partition,
    output: &Output<M>,
    options: BatchOptions,
    guard: Option<VerificationGuard>,
    now: Now,
) -> Result<AppendOutcome, PartitionError> {
    partition.check_in_sync()?;
    let batch = build(output, options, now).map_err(|error| {
        PartitionError::Append(ottla_storage::AppendError::Corrupt(error.to_string()))
    })?;
    partition.append_own(&batch, guard, now)
}

fn build<M: Machine>(
    output: &Output<M>,
    mut options: BatchOptions,
    now: Now,
) -> Result<Vec<u8>, BuildError> {
    if let Some((id, epoch)) = output.producer {
        options.transactional = true;
        options.producer_id = id;
        options.producer_epoch = epoch;
        options.base_sequence = 0;
    }
    let mut batch = BatchBuilder::new(options);
    for record in &output.records {
        batch.append(now.wall, Some(&record.key), record.value.as_deref())?;
    }
    batch.build()
}

/// Replays a partition's log into `machine`, `bytes_max` per read, and returns the number of records. It
/// reads past the high watermark, because a new leader may not know yet that the last records are committed.
pub(super) fn replay<M: Machine>(
    partition: &Partition,
    bytes_max: u32,
    machine: &mut M,
) -> Result<u64, LoadError> {
    let offsets = partition.offsets(None)?;
    let (mut offset, mut count) = (offsets.log_start, 0);
    while offset < offsets.log_end {
        let read = Read::blocking(offset, Isolation::Replica, bytes_max);
        let Some(slice) = partition.read(&read)?.slice else { break };
        let bytes = Bytes::from(slice.read()?);
        let before = offset;
        let converted = upconvert_all(&bytes, &LIMITS)
            .map_err(|error| LoadError::Corrupt { offset, reason: error.to_string() })?;
        for batch in batches(&converted) {
            // The read may end inside a batch; the next read starts at that batch.
            let Ok(batch) = batch else { break };
            if batch.header().last_offset() >= offset {
                count += replay_batch(&batch, &bytes, machine)?;
                offset = batch.header().last_offset().plus(1);
            }
        }
        if offset == before {
            let reason = "no whole batch can be read here".to_owned();
            return Err(LoadError::Corrupt { offset, reason });
        }
    }
    Ok(count)
}

/// Replays a batch that lies in `buffer`.
fn replay_batch<M: Machine>(
    batch: &BatchView<'_>,
    buffer: &Bytes,
    machine: &mut M,
) -> Result<u64, LoadError> {
    let header = batch.header();
    let corrupt = |reason: String| LoadError::Corrupt { offset: header.base_offset, reason };
    machine.set_batch_time(header.max_timestamp);
    let mut count = 0;
    let producer = if header.is_transactional() { header.producer_id } else { ProducerId::NONE };
    for record in records(batch, &LIMITS).map_err(|e| corrupt(e.to_string()))? {
        let record = record.map_err(|error| corrupt(error.to_string()))?;
        let Some(key) = record.key else { continue };
        if header.is_control() {
            let value = record.value.as_deref().unwrap_or_default();
            if let Some(marker) = EndTxnMarker::from_record(&key, value) {
                machine.replay_end_marker(header.producer_id, marker.committed);
            }
            continue;
        }
        // A record that the machine retains is copied, or it would keep the whole buffer alive.
        let is_shared = !M::retains_record(&key);
        let to_bytes = |field: Cow<'_, [u8]>| match field {
            Cow::Borrowed(field)
                if is_shared && buffer.as_ptr_range().contains(&field.as_ptr()) =>
            {
                buffer.slice_ref(field)
            }
            field => Bytes::copy_from_slice(&field),
        };
        let (key, value) = (to_bytes(key), record.value.map(to_bytes));
        let replayed = machine.replay(&LogRecord { key, value }, record.offset, producer);
        replayed.map_err(|error| corrupt(error.to_string()))?;
        count += 1;
    }
    Ok(count)
}
