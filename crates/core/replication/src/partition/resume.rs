//! Continues an empty tiered leader after its remote segments, once its log was lost or its topic restored.

use ottla_protocol::ids::{LeaderEpoch, Now};
use ottla_runtime::wait::{Wakes, lock_and_wake};
use ottla_storage::{RemoteState, TxnEnd, TxnMarker};

use super::{Partition, PartitionError, State};

impl Partition {
    /// Sets whether appends fail with a retriable error while the log is tiered and empty. They would reuse
    /// the offsets of remote records.
    pub fn hold_first_append(&self, is_held: bool) {
        self.state.lock().holds_first_append = is_held;
    }

    /// Restarts an empty log with `remote`, and aborts the transactions that are open there. Returns false, and
    /// changes nothing, if the log has records or has passed that state.
    ///
    /// # Errors
    /// Not leader in `leader_epoch`, directory offline, `remote` is invalid, or an I/O error.
    pub fn resume_from_remote(
        &self,
        remote: RemoteState,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<bool, PartitionError> {
        self.check_online()?;
        lock_and_wake(&self.state, |state, wakes| {
            state.check_leader(Some(leader_epoch))?;
            let (end, next) = (state.log.log_end_offset(), remote.next_offset);
            if !state.log.is_tiered_and_blank() || end >= next {
                return Ok(false);
            }
            let remote = RemoteState { log_start: remote.log_start.max(end), ..remote };
            let installed = state.log.install_remote_state(&remote, now.wall);
            // Only committed records are copied to remote storage.
            state.high_watermark = state.log.log_end_offset();
            self.log_start_changed(state);
            state.take_waiters(wakes);
            installed.map_err(|error| self.storage_failed(&error))?;
            state.log.assign_epoch_start(leader_epoch);
            self.abort_all(state, wakes, now).map(|()| true)
        })
    }

    /// Appends an abort marker for every open transaction, if the topic is being restored or is read-only.
    ///
    /// # Errors
    /// Not leader, directory offline, or an I/O error.
    pub fn abort_open_transactions(&self, now: Now) -> Result<(), PartitionError> {
        self.check_online()?;
        lock_and_wake(&self.state, |state, wakes| {
            state.check_leader(None)?;
            // Checked under the lock: once the restore has finished, producers may begin transactions.
            if self.restore_state().is_none() {
                return Ok(());
            }
            self.abort_all(state, wakes, now)
        })
    }

    fn abort_all(
        &self,
        state: &mut State,
        wakes: &mut Wakes,
        now: Now,
    ) -> Result<(), PartitionError> {
        let open = state.log.producers().filter(|producer| producer.txn_first_offset.is_some());
        let markers: Vec<_> = open
            .map(|producer| TxnMarker {
                producer_id: producer.producer_id,
                epoch: producer.epoch,
                end: TxnEnd::Abort,
                coordinator_epoch: producer.coordinator_epoch.max(0),
                timestamp: now.wall,
            })
            .collect();
        if markers.is_empty() {
            return Ok(());
        }
        // The markers keep the producers' epochs, unlike those of `transaction.version` 2 (KIP-890).
        let is_epoch_bumped = false;
        for marker in &markers {
            state
                .log
                .append_marker(marker, is_epoch_bumped, state.leader_epoch, now)
                .map_err(|error| self.append_failed(error))?;
            tracing::warn!(partition = %self.name, "aborted the transaction of producer {}, whose end is not in remote storage", marker.producer_id);
        }
        state.log.sync(now).map_err(|error| self.storage_failed(&error))?;
        self.advance_high_watermark(state, wakes);
        state.take_waiters(wakes);
        Ok(())
    }
}
