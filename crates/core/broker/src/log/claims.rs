//! Keeps background tasks that rename or replace the files of one log from running at the same time.
//!
//! Retention, a compaction step, the switch of a replica move and the opening of a log each hold the log's
//! claim. They work by path and partly outside the partition's lock, so the claim belongs to the log's name: a
//! re-created topic waits for the last task of its predecessor.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytestring::ByteString;
use ottla_locks::Monitor;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::Partition;

/// How long the metadata publisher and retention wait for a claim. Its holder may be stuck on a hung disk.
pub(super) const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic name and a partition index, which together name a log's directory.
pub(super) type LogName = (ByteString, PartitionIndex);

pub(super) fn log_name(partition: &Partition) -> LogName {
    (partition.name.topic.clone(), partition.name.index)
}

/// The logs that are claimed. Waiters take turns, so back-to-back compaction steps cannot starve retention.
#[derive(Default)]
pub(super) struct Claims {
    tickets: Monitor<BTreeMap<LogName, Tickets>>,
}

#[derive(Default)]
struct Tickets {
    issued: u64,
    /// The holder's ticket, followed by those of the waiters.
    queue: VecDeque<u64>,
}

/// Exclusive access to the file names of one log, until it is dropped.
pub(super) struct Claim<'a> {
    claims: &'a Claims,
    name: LogName,
    ticket: u64,
}

impl Claims {
    /// Blocks until the earlier claims on the log are released. A thread may hold only one claim of a table.
    pub(super) fn claim(&self, name: LogName) -> Claim<'_> {
        let claim = self.enqueue(name);
        self.tickets.wait_until(None, |all| claim.is_held(all));
        claim
    }

    /// Like [`Claims::claim`], but returns `None` after `timeout`.
    pub(super) fn try_claim(&self, name: LogName, timeout: Duration) -> Option<Claim<'_>> {
        let claim = self.enqueue(name);
        self.tickets.wait_until(Some(timeout), |all| claim.is_held(all)).then_some(claim)
    }

    fn enqueue(&self, name: LogName) -> Claim<'_> {
        let ticket = self.tickets.update(|all| {
            let tickets = all.entry(name.clone()).or_default();
            tickets.issued += 1;
            tickets.queue.push_back(tickets.issued);
            tickets.issued
        });
        Claim { claims: self, name, ticket }
    }
}

impl Claim<'_> {
    fn is_held(&self, all: &BTreeMap<LogName, Tickets>) -> bool {
        all.get(&self.name).is_none_or(|tickets| tickets.queue.front() == Some(&self.ticket))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims.tickets.update(|all| {
            let Some(tickets) = all.get_mut(&self.name) else { return };
            tickets.queue.retain(|ticket| *ticket != self.ticket);
            if tickets.queue.is_empty() {
                all.remove(&self.name);
            }
        });
    }
}
