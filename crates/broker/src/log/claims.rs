//! Keeps background tasks that rename or replace the files of one log from running at the same time.
//!
//! Retention, a compaction step, the switch of a replica move and the opening of a log each hold the log's
//! claim. They work by path and partly outside the partition's lock, so the claim belongs to the log's name: a
//! re-created topic waits for the last task of its predecessor.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::Partition;
use parking_lot::{Condvar, Mutex};

/// A topic name and a partition index, which together name a log's directory.
pub(super) type LogName = (ByteString, PartitionIndex);

pub(super) fn log_name(partition: &Partition) -> LogName {
    (partition.name.topic.clone(), partition.name.index)
}

/// The logs that are claimed. Waiters take turns, so back-to-back compaction steps cannot starve retention.
#[derive(Default)]
pub(super) struct Claims {
    tickets: Mutex<BTreeMap<LogName, Tickets>>,
    released: Condvar,
}

#[derive(Default)]
struct Tickets {
    issued: u64,
    serving: u64,
}

/// Exclusive access to the file names of one log, until it is dropped.
pub(super) struct Claim<'a> {
    claims: &'a Claims,
    name: LogName,
}

impl Claims {
    /// Blocks until the earlier claims on the log are released. A thread may hold only one claim.
    pub(super) fn claim(&self, name: LogName) -> Claim<'_> {
        let mut all = self.tickets.lock();
        let tickets = all.entry(name.clone()).or_default();
        let ticket = tickets.issued;
        tickets.issued += 1;
        self.released
            .wait_while(&mut all, |all| all.get(&name).is_some_and(|t| t.serving < ticket));
        Claim { claims: self, name }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut all = self.claims.tickets.lock();
        let Some(tickets) = all.get_mut(&self.name) else { return };
        tickets.serving += 1;
        if tickets.serving == tickets.issued {
            all.remove(&self.name);
        } else {
            self.claims.released.notify_all();
        }
    }
}
