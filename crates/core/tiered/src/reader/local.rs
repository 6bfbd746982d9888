//! The reads of the local log that complete a remote read. They never wait for the disk.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::entry_bounds;
use ottla_replication::partition::{Partition, PartitionError, Read};
use ottla_runtime::Scheduler;
use ottla_runtime::wait::Waiter;
use ottla_storage::{AbortedTxn, ColdRead, LogSlice, StorageError};

use super::error::Stop;
use super::{RemoteRecords, key_of};
use crate::RemoteJob;

/// The most that is copied from the local log. The consumer's next fetch is an ordinary local one.
const COPY_BYTES_MAX: u32 = 1 << 20;

pub(super) struct LocalLog<'a> {
    pub(super) runtime: &'a dyn Scheduler<RemoteJob>,
    pub(super) partition: &'a Arc<Partition>,
    pub(super) read: &'a Read,
    pub(super) waiter: &'a Arc<Waiter>,
}

impl LocalLog<'_> {
    /// Implements [`LocalAborts`](super::aborts::LocalAborts).
    pub(super) fn aborts(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTxn>, Stop> {
        let replica = (self.read.leader_epoch, self.read.leader_only);
        let found = self.partition.with_log_of(replica, |log, _| {
            (log.local_log_start_offset() <= offsets.start)
                .then(|| log.cached_reader().aborted_transactions(offsets.start, offsets.end))
        })?;
        match found {
            Some(Ok(aborted)) => Ok(aborted),
            Some(Err(StorageError::Cold(cold))) => Err(self.load(cold)),
            Some(Err(error)) => Err(self.partition.storage_failed(&error).into()),
            // The local log no longer reaches back to `offsets.start`.
            None => Err(self.again()),
        }
    }

    /// Reads whole batches from `offset`, for a fetch whose own offset is in a gap before the local log.
    pub(super) fn records(&self, offset: Offset) -> Result<RemoteRecords, Stop> {
        let bytes_max = self.read.bytes_max.min(COPY_BYTES_MAX);
        let read = Read { offset, bytes_max, waits: false, ..*self.read };
        let outcome = match self.partition.read(&read) {
            Err(PartitionError::MovedToTieredStorage(_)) => return Err(self.again()),
            result => result?,
        };
        if let Some(cold) = outcome.cold {
            return Err(self.load(cold));
        }
        let Some(slice) = outcome.slice else { return Ok(RemoteRecords::default()) };
        let mut bytes = vec![0; slice.len as usize];
        let len = match slice.file.read_cached(&mut bytes, slice.position) {
            Ok(len) => len,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(self.fetch(slice)),
            Err(error) => return Err(read_failed(self.partition, error).into()),
        };
        if !slice.is_intact() {
            return Err(self.again());
        }
        bytes.truncate(len);
        bytes.truncate(whole_batches_len(&bytes));
        Ok(RemoteRecords { records: Bytes::from(bytes), aborted: outcome.aborted })
    }

    /// The log has changed since the poll began.
    fn again(&self) -> Stop {
        Stop::Later(self.runtime.monotonic())
    }

    /// Loads a range that the log itself needs into the page cache, in a job.
    fn load(&self, cold: ColdRead) -> Stop {
        self.partition.on_commit(self.waiter);
        if self.partition.begin_cold_read() {
            let partition = Arc::clone(self.partition);
            let job = RemoteJob::new("LoadColdRange", Some(key_of(&partition)), move || {
                partition.load_cold(&cold);
            });
            self.runtime.submit(job.in_directory(self.partition.directory()));
        }
        Stop::Pending
    }

    /// Loads the records of `slice` into the page cache, in a job.
    fn fetch(&self, slice: LogSlice) -> Stop {
        let (partition, waiter) = (Arc::clone(self.partition), Arc::clone(self.waiter));
        let job = RemoteJob::new("LoadColdRange", Some(key_of(&partition)), move || {
            if let Err(error) = slice.file.fetch(slice.position, slice.len.into()) {
                read_failed(&partition, error);
            }
            waiter.fire();
        });
        self.runtime.submit(job.in_directory(self.partition.directory()));
        Stop::Pending
    }
}

fn read_failed(partition: &Partition, error: std::io::Error) -> PartitionError {
    partition.storage_failed(&StorageError::io("read", &partition.directory().path, error))
}

fn whole_batches_len(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Ok(Some(bounds)) = entry_bounds(rest)
        && let Some(after) = rest.get(bounds.size..)
    {
        rest = after;
    }
    bytes.len() - rest.len()
}
