//! The unfinished work of transactions and groups.

use ottla_metadata::ConfigResource;
use ottla_protocol::ids::{Offset, PartitionIndex};

use super::{Operation, Unfinished};
use crate::clients::admin::settings::DEAD_LETTER_TOPIC_NAME;
use crate::clients::groups::member::Protocol;
use crate::driver::Simulation;
use crate::model::{DEAD_LETTERS, TOPIC};
use crate::reader;
use crate::time::SECOND;
use crate::violation::{Violation, ViolationKind};
use crate::workload::{Activity, GROUP_MEMBERS};

/// `group.share.delivery.count.limit` of the simulated brokers.
const DELIVERY_COUNT_LIMIT: i16 = 10;

/// The longest `transaction.timeout.ms` of a client, and the interval at which the coordinator checks it.
const TRANSACTION_LIFETIME: u64 = 25 * SECOND;
/// The longest pause of an erratic group member, and three of its heartbeats.
const MEMBER_DELAY: u64 = 14 * SECOND;

impl Simulation {
    pub(super) fn coordinator_operations(&self) -> Vec<Unfinished> {
        let (mut found, nodes) = (Vec::new(), self.all_nodes());
        if self.clients.has_lost_history {
            return found;
        }
        let brokers = self.machines.all().iter().filter_map(|machine| machine.broker());
        for replica in brokers.flat_map(|broker| broker.partitions.all()) {
            let (name, epoch) = (&replica.name, replica.leader_epoch());
            let open = replica.with_log(None, |log, _| {
                log.producers().filter_map(|it| it.txn_first_offset).collect()
            });
            for first in open.unwrap_or_else(|_| Vec::new()) {
                let history = self.model.ledger.partitions.get(&(name.topic_id, name.index.0));
                let is_committed = history
                    .and_then(|it| it.entry(first.0))
                    .is_some_and(|it| self.model.is_committed(it));
                let subject = format!(
                    "{name} in epoch {epoch} from offset {first}, committed: {is_committed}"
                );
                let extra = if is_committed { 0 } else { TRANSACTION_LIFETIME };
                found.push(Operation::TransactionMarker.of(subject, &nodes, extra));
            }
        }
        let partitions = self.model.partitions_of(TOPIC);
        for &(index, offset) in self.model.dead_letters.missing() {
            if offset >= self.model.ledger.partitions[&partitions[index as usize]].start_max() {
                found.push(Operation::DeadLetter.of(
                    format!("{TOPIC}-{index} at offset {offset}"),
                    &nodes,
                    0,
                ));
            }
        }
        found.extend(
            self.rebalances()
                .into_iter()
                .map(|it| Operation::Rebalance.of(it, &nodes, MEMBER_DELAY)),
        );
        found
    }

    fn rebalances(&self) -> Vec<String> {
        let (assignments, partitions) =
            (&self.model.assignments, self.model.partitions_of(TOPIC).len());
        let joining = assignments.joining.iter();
        let mut found: Vec<_> =
            joining.map(|(member, at)| format!("classic member {member} since {at}")).collect();
        for (activity, protocol) in Activity::GROUPS {
            let group = protocol.group();
            let is_done = protocol.has_assigned_all(&self.model)
                && assignments.is_balanced(group, GROUP_MEMBERS, partitions);
            if self.workload.has(activity) && !is_done {
                found.push(format!(
                    "{group} after disruption {}",
                    assignments.disruptions.get(group).unwrap_or(&0)
                ));
            }
        }
        found
    }

    /// Records the newly committed dead letters, and whether every broker knows the group's dead-letter topic.
    pub(super) fn read_dead_letters(&mut self) -> Result<(), Violation> {
        let Some(topic) = self.invariants.image.topic(DEAD_LETTERS) else { return Ok(()) };
        let group = ConfigResource::group(Protocol::Share.group());
        self.model.dead_letters.is_enabled |= self.machines.all().iter().all(|machine| {
            machine
                .broker()
                .is_some_and(|it| it.image().config_value(&group, DEAD_LETTER_TOPIC_NAME).is_some())
        });
        let read = || {
            let leader =
                self.replica(topic.partition(PartitionIndex(0))?.leader()?, (topic.id, 0))?;
            let from = Offset(self.deadlines.dead_letters_read);
            let slice =
                leader.with_log(None, |log, at| log.read(from, 1 << 28, at.high_watermark, true));
            slice.ok()?.ok()?.read().ok()
        };
        let corrupt =
            |cause: String| ViolationKind::RecordCorrupt.with(cause).context(DEAD_LETTERS);
        for batch in reader::batches(&read().unwrap_or_default()).map_err(corrupt)? {
            for record in batch.records().map_err(corrupt)? {
                let source = header(&record, "__dlq.errors.partition")
                    .zip(header(&record, "__dlq.errors.offset"));
                let source = source
                    .ok_or_else(|| corrupt(format!("offset {} names no source", record.offset)))?;
                let group: String = header(&record, "__dlq.errors.group").unwrap_or_default();
                let count: i16 = header(&record, "__dlq.errors.delivery.count").unwrap_or(0);
                let is_rejecting = group == Protocol::Share.group();
                let is_rejected =
                    is_rejecting && self.model.dead_letters.requested.contains(&source);
                if !is_rejected && count < DELIVERY_COUNT_LIMIT {
                    return Err(ViolationKind::WrongDeadLetter.with(format!(
                        "{group} has a dead letter for offset {} of partition {} after {count} deliveries",
                        source.1, source.0
                    )));
                }
                self.model.dead_letters.written.extend(is_rejecting.then_some(source));
            }
            self.deadlines.dead_letters_read = batch.last_offset + 1;
        }
        Ok(())
    }
}

fn header<T: std::str::FromStr>(record: &reader::Record<'_>, name: &str) -> Option<T> {
    let (_, value) = record.headers.iter().find(|(key, _)| *key == name.as_bytes())?;
    std::str::from_utf8((*value)?).ok()?.parse().ok()
}
