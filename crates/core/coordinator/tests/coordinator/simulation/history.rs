//! Records the simulation's requests and responses, and checks the safety invariants against them.

use std::collections::BTreeMap;

use ottla_coordinator::{GroupOperation, GroupResponse, Ticket};
use ottla_protocol::ByteString;

/// The fields of a request that are needed to check its response.
#[derive(Debug)]
enum InFlight {
    Join { checked: bool },
    Sync { generation: i32, member: ByteString },
    Commit { partition: i32, commit: Commit },
    Other,
}

/// An offset commit in flight.
#[derive(Debug, Clone, Copy)]
struct Commit {
    /// The commit's position in arrival order. The last commit wins, even with a lower offset.
    order: u64,
    generation: i32,
    /// The latest generation with a successful SyncGroup when the commit arrived.
    newest: i32,
}

/// The observations against which the invariants are checked.
#[derive(Debug, Default)]
pub(super) struct History {
    seed: u64,
    /// The number of times that the coordinator was reloaded.
    pub(super) reloads: usize,
    in_flight: BTreeMap<Ticket, InFlight>,
    /// The protocol in JoinGroup responses, by reload count and generation.
    protocols: BTreeMap<(usize, i32), ByteString>,
    /// The owner's instance id or member id, by generation and partition.
    owners: BTreeMap<(i32, i32), ByteString>,
    /// The latest generation with a successful SyncGroup. It must survive a coordinator crash.
    newest: i32,
    /// The arrival position of each commit, by its offset, which is unique.
    orders: BTreeMap<i64, u64>,
    /// The arrival position of the last acknowledged commit, by partition.
    acknowledged: BTreeMap<i32, u64>,
}

impl History {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, newest: -1, ..Self::default() }
    }

    /// Records a request that reached the coordinator.
    pub(super) fn on_request(&mut self, ticket: Ticket, command: &GroupOperation, version: i16) {
        let in_flight = match command {
            // Skip static members: after a reload, their protocol may differ from the generation's.
            GroupOperation::JoinGroup(r) => {
                InFlight::Join { checked: version >= 9 && r.group_instance_id.is_none() }
            }
            GroupOperation::SyncGroup(r) => InFlight::Sync {
                generation: r.generation_id,
                member: r.group_instance_id.clone().unwrap_or_else(|| r.member_id.clone()),
            },
            GroupOperation::OffsetCommit(r) => {
                let partition = &r.topics[0].partitions[0];
                let order = self.orders.len() as u64;
                self.orders.insert(partition.committed_offset, order);
                let generation = r.generation_id_or_member_epoch;
                let commit = Commit { order, generation, newest: self.newest };
                InFlight::Commit { partition: partition.partition_index, commit }
            }
            _ => InFlight::Other,
        };
        self.in_flight.insert(ticket, in_flight);
    }

    /// Drops the requests in flight, to which a crashed coordinator never responds.
    pub(super) fn crashed(&mut self) {
        self.in_flight.clear();
    }

    /// Checks a response against the invariants, and records it.
    pub(super) fn on_response(&mut self, ticket: Ticket, response: &GroupResponse) {
        let seed = self.seed;
        match (self.in_flight.remove(&ticket), response) {
            (Some(InFlight::Join { checked: true }), GroupResponse::JoinGroup(r))
                if r.error_code == 0 && !r.skip_assignment =>
            {
                let protocol = r.protocol_name.clone().unwrap();
                let key = (self.reloads, r.generation_id);
                let first = self.protocols.entry(key).or_insert_with(|| protocol.clone());
                assert_eq!(
                    *first, protocol,
                    "seed {seed}: two protocols of (life, generation) {key:?}"
                );
            }
            (Some(InFlight::Sync { generation, member }), GroupResponse::SyncGroup(r))
                if r.error_code == 0 =>
            {
                assert!(
                    generation >= self.newest,
                    "seed {seed}: generation {} is over, and {generation} is answered",
                    self.newest
                );
                self.newest = generation;
                for partition in r.assignment.iter().map(|p| i32::from(*p)) {
                    let key = (generation, partition);
                    let owner = self.owners.entry(key).or_insert_with(|| member.clone());
                    assert_eq!(
                        *owner, member,
                        "seed {seed}: two own (generation, partition) {key:?}"
                    );
                }
            }
            (Some(InFlight::Commit { partition, commit }), GroupResponse::OffsetCommit(r))
                if r.topics[0].partitions[0].error_code == 0 =>
            {
                assert!(
                    commit.generation >= commit.newest,
                    "seed {seed}: a commit of generation {} is accepted after generation {} began",
                    commit.generation,
                    commit.newest
                );
                let last = self.acknowledged.entry(partition).or_default();
                *last = commit.order.max(*last);
            }
            _ => {}
        }
    }

    /// The latest generation with a successful SyncGroup.
    pub(super) fn newest(&self) -> i32 {
        self.newest
    }

    /// The commits acknowledged so far, which any later OffsetFetch must reflect.
    pub(super) fn acknowledged(&self) -> BTreeMap<i32, u64> {
        self.acknowledged.clone()
    }

    /// Asserts that the fetched `offsets` are at least as recent as the `acknowledged` commits.
    pub(super) fn found(&self, acknowledged: &BTreeMap<i32, u64>, offsets: &BTreeMap<i32, i64>) {
        for (partition, acknowledged) in acknowledged {
            let found = offsets.get(partition).and_then(|offset| self.orders.get(offset));
            assert!(
                found >= Some(acknowledged),
                "seed {}: of partition {partition} commit {acknowledged} is lost, {found:?} is found",
                self.seed
            );
        }
    }
}
