//! Reads and appends to the metadata partitions that this broker leads.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::batches;
use ottla_replication::ReplicationJob;
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_storage::{BatchRules, validate_batch};

use super::consumer::Need;
use super::driver::{MetadataPartition, Run};
use super::producer::{AppendFailure, PRODUCE_VERSION};

/// The bytes replayed per partition and run, so that a long replay does not hold up writes and other jobs.
const READ_BYTES: u32 = 256 << 10;

/// Replays the next committed records and appends the next batch. Blocks on the disk.
pub(super) fn advance(run: &mut Run<'_>, index: i32, partition: &mut MetadataPartition) {
    let now = run.now.monotonic;
    let Some(replica) = run.metadata.deps.partitions.get(run.topic.id, index) else {
        if partition.consumer.need(now).is_some() {
            partition.consumer.fail("its local replica is not open", now);
        }
        return;
    };
    if partition.commit_waiter.as_ref().is_none_or(|waiter| waiter.has_fired()) {
        partition.commit_waiter = None;
        if let Err(reason) = consume(run, &replica, partition) {
            partition.consumer.fail(&reason, now);
        }
        if partition.commit_waiter.is_none() && partition.consumer.need(now).is_some() {
            run.metadata.wake();
        }
    }
    if let Some(batch) = partition.next_batch(run) {
        let result = append(run, &replica, &batch);
        partition.producer.on_result(result, now, run.finished);
    }
}

fn consume(
    run: &mut Run<'_>,
    replica: &Partition,
    partition: &mut MetadataPartition,
) -> Result<(), String> {
    let now = run.now.monotonic;
    let need = match partition.consumer.need(now) {
        None => return Ok(()),
        Some(Need::Records(offset)) => return read(run, replica, partition, offset),
        Some(need) => need,
    };
    let offsets = replica.offsets(Some(partition.epoch)).map_err(|error| error.to_string())?;
    if offsets.is_young {
        return Err("its new leader has not committed its log; check its in-sync replicas".into());
    }
    // The consumer takes the log start offset first and the high watermark second. A local replica has both at once.
    if need == Need::Start {
        partition.consumer.on_offset(offsets.log_start, now);
    }
    partition.consumer.on_offset(offsets.high_watermark, now);
    Ok(())
}

/// Replays records from `offset` on. Registers a waiter if none remain.
fn read(
    run: &mut Run<'_>,
    replica: &Partition,
    partition: &mut MetadataPartition,
    offset: Offset,
) -> Result<(), String> {
    let now = run.now.monotonic;
    let read = Read {
        leader_epoch: Some(partition.epoch),
        ..Read::blocking(offset, Isolation::Uncommitted, READ_BYTES)
    };
    let outcome = match replica.read(&read) {
        Ok(outcome) => outcome,
        Err(PartitionError::OffsetOutOfRange { .. }) => {
            partition.consumer.on_out_of_range(now);
            return Ok(());
        }
        Err(error) => return Err(error.to_string()),
    };
    partition.consumer.on_log_start(outcome.offsets.log_start);
    let mut bytes = Vec::new();
    if let Some(slice) = &outcome.slice {
        bytes = slice.read().map_err(|error| error.to_string())?;
        if !slice.is_intact() || batches(&bytes).next().is_none() {
            return Err(format!("the batch at offset {offset} is truncated"));
        }
    }
    partition.replay(&bytes, now, run.finished);
    let Some(Need::Records(next)) = partition.consumer.need(now) else { return Ok(()) };
    if next >= outcome.offsets.high_watermark || bytes.is_empty() {
        let waiter = run.metadata.waiter();
        if replica.on_commit_after(outcome.offsets, &waiter) {
            partition.commit_waiter = Some(waiter);
        }
    }
    Ok(())
}

fn append(run: &Run<'_>, replica: &Arc<Partition>, batch: &[u8]) -> Result<(), AppendFailure> {
    let rejected = |error: PartitionError| AppendFailure {
        code: ErrorCode::from(&error),
        reason: error.to_string(),
    };
    replica.check_in_sync().map_err(rejected)?;
    let topic = replica.topic_settings();
    let rules =
        BatchRules { record_bytes_max: u64::MAX, ..BatchRules::new(&topic, PRODUCE_VERSION) };
    let batch = validate_batch(batch, &rules, run.now).map_err(|error| AppendFailure {
        code: ErrorCode::from_code(error.code().code()).unwrap_or(ErrorCode::InvalidRecord),
        reason: error.to_string(),
    })?;
    if replica.append(&batch, None, run.now).map_err(rejected)?.flush {
        run.metadata.deps.flushes.submit(ReplicationJob::Flush(Arc::clone(replica)));
    }
    Ok(())
}
