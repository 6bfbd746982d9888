//! Looks up the timestamps of records by offset, for the time lag of consumer groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::ids::{Monotonic, Offset, Timestamp};
use ottla_replication::partition::{Partition, PartitionId};
use ottla_storage::StorageError;

use super::{LogManager, id};

/// More lookups than this, a few milliseconds of work, do not run on a network thread.
const INLINE_MAX: usize = 1000;

/// Lookups in local replicas. Those that need data from the disk stay pending while a job loads it.
#[derive(Default)]
pub struct RecordTimes {
    pending: Vec<(Arc<Partition>, Vec<i64>)>,
    found: BTreeMap<(PartitionId, i64), Timestamp>,
}

impl RecordTimes {
    /// Adds offsets to look up.
    pub fn want(&mut self, partition: Arc<Partition>, offsets: Vec<i64>) {
        if !offsets.is_empty() {
            self.pending.push((partition, offsets));
        }
    }

    /// The largest timestamp of the batch that a consumer at `offset` reads next. `None` if no such batch is
    /// committed, if it has no timestamp, or if the lookup failed or is pending.
    #[must_use]
    pub fn get(&self, partition: PartitionId, offset: i64) -> Option<Timestamp> {
        self.found.get(&(partition, offset)).copied()
    }

    /// The partitions with pending lookups. Their waiters are woken when a load completes.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.pending.iter().map(|(partition, _)| partition)
    }
}

impl LogManager {
    /// Runs the lookups that need no disk read, until `deadline`. Returns whether to stop calling: none is
    /// pending, or the deadline has passed.
    pub(crate) fn read_record_times(&self, times: &mut RecordTimes, deadline: Monotonic) -> bool {
        let RecordTimes { pending, found } = times;
        let count: usize = pending.iter().map(|(_, offsets)| offsets.len()).sum();
        let mut read = || {
            pending.retain_mut(|(partition, offsets)| {
                while let Some(&offset) = offsets.last()
                    && self.ctx.runtime.monotonic() < deadline
                {
                    match record_time(partition, offset) {
                        Err(StorageError::Cold(cold)) => {
                            self.load_cold(partition, cold);
                            break;
                        }
                        Ok(Some(time)) => drop(found.insert((id(partition), offset), time)),
                        Ok(None) | Err(_) => {}
                    }
                    offsets.pop();
                }
                !offsets.is_empty()
            });
        };
        if count > INLINE_MAX {
            self.ctx.runtime.run_blocking(&mut read);
        } else {
            read();
        }
        pending.is_empty() || self.ctx.runtime.monotonic() >= deadline
    }
}

fn record_time(partition: &Partition, offset: i64) -> Result<Option<Timestamp>, StorageError> {
    let read = partition.with_replica(|log, offsets| {
        let next = Offset(offset).max(offsets.log_start);
        if next < offsets.high_watermark { log.cached_reader().written_at(next) } else { Ok(None) }
    });
    Ok(read.unwrap_or(Ok(None))?.filter(|time| time.0 >= 0))
}
