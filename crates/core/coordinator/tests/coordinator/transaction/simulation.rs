//! A seeded simulation of correct transactional producers under faults: lost or late responses and
//! markers, client restarts, failed appends, and coordinator crashes that lose unreplicated
//! records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::{
    AddPartitions, CommandContext, Machine, MarkerOutcome, MarkerResults, Markers, Output, Ticket,
    TopicPartition, TransactionCoordinatorAction, TransactionCoordinatorConfig,
    TransactionCoordinatorShard, TransactionFilter, TransactionOperation, TransactionResponse,
};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_protocol::messages::{EndTxnRequest, InitProducerIdRequest};
use ottla_protocol::{ByteString, ErrorCode};
use ottla_testkit::Rng;

use super::data::{Attempt, Data};
use crate::node::{Entry, Node};

const IDS: usize = 3;
const PARTITIONS: u64 = 4;
const SEEDS: u64 = 100;
/// Seeds in which an append fails in the same tick as another transaction's marker retry.
const RARE: [u64; 1] = [754];
const STEPS: usize = 400;
/// The number of its turns after which a client without a response retries.
const TIMEOUT_TURNS: u32 = 6;

#[derive(Debug, Clone, PartialEq)]
enum Phase {
    /// The client must send InitProducerId, for its first or a new epoch.
    Uninitialized,
    Ready,
    /// The client is in a transaction, and may write to these partitions.
    Open(Vec<TopicPartition>),
    /// The client is committing (`true`) or aborting its transaction.
    Ending(bool),
}

#[derive(Debug)]
struct Client {
    id: ByteString,
    producer: (i64, i16),
    /// Whether InitProducerId includes the client's current producer id and epoch (KIP-360).
    sends_epoch: bool,
    phase: Phase,
    attempt: Attempt,
    waits: Option<(Ticket, u32)>,
}

/// A write that waits for the coordinator to verify its partition.
struct Write {
    client: usize,
    partition: TopicPartition,
    producer: (i64, i16),
    attempt: Attempt,
}

struct World {
    seed: u64,
    rng: Rng,
    node: Node<TransactionCoordinatorShard>,
    clients: Vec<Client>,
    /// Whether the clients use the KIP-890 versions of EndTxn and AddPartitionsToTxn.
    kip_890: bool,
    writes: BTreeMap<Ticket, Write>,
    data: Data,
    /// The markers in flight, each with its destination partition.
    markers: Vec<(Markers, TopicPartition)>,
    marker_results: Vec<MarkerResults>,
    /// Marker results that were delivered, and may be delivered again much later.
    delivered_results: Vec<MarkerResults>,
    /// The transactions whose client requested a commit.
    commit_requested: BTreeSet<Attempt>,
    /// The outcome that EndTxn confirmed for each transaction: `true` for commit.
    confirmed: BTreeMap<Attempt, bool>,
    /// The highest producer id and epoch that any client received, by transactional id.
    latest: BTreeMap<ByteString, (i64, i16)>,
    attempts: Attempt,
    spare: i64,
    faults: bool,
}

#[test]
fn every_transaction_is_atomic_and_eventually_ends() {
    let (mut commits, mut aborts) = (0, 0);
    for seed in crate::seeds(SEEDS).chain(RARE) {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
        }
        world.settle();
        world.check();
        commits += world.confirmed.values().filter(|commit| **commit).count();
        aborts += world.data.results.values().filter(|commit| !**commit).count();
    }
    assert!(commits > 1_000 && aborts > 1_000, "{commits} commits, {aborts} aborts: too quiet");
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let config = TransactionCoordinatorConfig {
            transaction_version: *rng.pick(&[1, 2, 2]),
            abort_interval_ms: 1_000,
            ..TransactionCoordinatorConfig::default()
        };
        let kip_890 = config.transaction_version == 2 && rng.chance(3, 4);
        let mut node = Node::new(config);
        node.lags = true;
        // Two clients share each transactional id, and fence each other.
        let clients = (0..2 * IDS).map(|index| Client::new(index % IDS)).collect();
        Self {
            seed,
            rng,
            node,
            clients,
            kip_890,
            writes: BTreeMap::new(),
            data: Data::default(),
            markers: Vec::new(),
            marker_results: Vec::new(),
            delivered_results: Vec::new(),
            commit_requested: BTreeSet::new(),
            confirmed: BTreeMap::new(),
            latest: BTreeMap::new(),
            attempts: 0,
            spare: 1,
            faults: true,
        }
    }

    fn step(&mut self) {
        let done = self.node.advance(self.rng.below(300));
        self.deliver(done);
        if !self.faults || self.rng.chance(1, 3) {
            let done = self.node.commit();
            self.deliver(done);
        }
        self.collect();
        self.deliver_markers();
        if self.faults {
            self.fault();
        }
        let second = self.faults && self.rng.chance(1, 4);
        let index = self.rng.below(IDS as u64) as usize + if second { IDS } else { 0 };
        self.act(index);
        if self.rng.chance(1, 40) {
            self.check_rebuilt();
        }
        self.check_epochs();
    }

    fn fault(&mut self) {
        match self.rng.below(50) {
            0 => self.node.failures.push(ErrorCode::NotEnoughReplicas),
            1 => {
                self.node.epoch = LeaderEpoch(self.node.epoch.0 + 1);
                let crash = self.rng.chance(1, 2);
                let done = self.node.reload(crash);
                self.deliver(done);
            }
            2 => {
                let index = self.rng.below(self.clients.len() as u64) as usize;
                let fresh = Client::new(index % IDS);
                self.clients[index] = fresh;
            }
            _ => {}
        }
    }

    /// Puts the markers that the coordinator has requested in flight.
    fn collect(&mut self) {
        for TransactionCoordinatorAction::WriteMarkers(markers) in
            std::mem::take(&mut self.node.actions)
        {
            for partition in markers.partitions.clone() {
                self.markers.push((markers.clone(), partition));
            }
        }
    }

    /// Delivers some markers to their partitions, and some marker results to the coordinator.
    fn deliver_markers(&mut self) {
        for _ in 0..4 {
            if self.markers.is_empty() || (self.faults && self.rng.chance(1, 3)) {
                break;
            }
            let index = self.rng.below(self.markers.len() as u64) as usize;
            let (markers, partition) = self.markers.swap_remove(index);
            let timed_out = MarkerOutcome::Failed(ErrorCode::RequestTimedOut);
            // Duplicate only KIP-890 markers: an older one could end the producer's next
            // transaction.
            let outcome = match self.rng.below(if self.faults { 8 } else { 1 }) {
                1 => timed_out,
                2 => {
                    self.data.mark(&markers, &partition);
                    timed_out
                }
                3 if markers.transaction_version == 2 => {
                    self.markers.push((markers.clone(), partition.clone()));
                    timed_out
                }
                _ => self.data.mark(&markers, &partition),
            };
            self.marker_results.push(MarkerResults {
                id: markers.id,
                transactional_id: markers.transactional_id,
                results: vec![(partition, outcome)],
            });
        }
        if self.faults && self.rng.chance(1, 4) && !self.delivered_results.is_empty() {
            let index = self.rng.below(self.delivered_results.len() as u64) as usize;
            self.marker_results.push(self.delivered_results.swap_remove(index));
        }
        while let Some(marker_results) = self.next_result() {
            self.delivered_results.push(marker_results.clone());
            let (_, done) =
                self.node.handle(TransactionOperation::MarkerResults(marker_results), 0);
            self.deliver(done);
        }
    }

    /// Picks a random marker result to deliver; `None` delays the remaining ones.
    fn next_result(&mut self) -> Option<MarkerResults> {
        if self.marker_results.is_empty() || (self.faults && self.rng.chance(1, 2)) {
            return None;
        }
        let index = self.rng.below(self.marker_results.len() as u64) as usize;
        Some(self.marker_results.swap_remove(index))
    }

    fn act(&mut self, index: usize) {
        if let Some((_, turns)) = &mut self.clients[index].waits {
            *turns += 1;
            if *turns < TIMEOUT_TURNS {
                return;
            }
            self.clients[index].waits = None;
        }
        match self.clients[index].phase.clone() {
            Phase::Uninitialized => self.init(index),
            Phase::Ready => {
                self.attempts += 1;
                self.clients[index].attempt = self.attempts;
                self.clients[index].phase = Phase::Open(Vec::new());
                self.add(index);
            }
            Phase::Open(partitions) if partitions.is_empty() || self.rng.chance(1, 4) => {
                self.add(index)
            }
            Phase::Open(partitions) if self.rng.chance(1, 2) => {
                let partition = self.rng.pick(&partitions).clone();
                self.write(index, partition);
            }
            Phase::Open(_) if self.faults && self.rng.chance(1, 10) => {
                // The client stalls, possibly beyond its transaction timeout.
            }
            Phase::Open(_) => {
                let commit = self.rng.chance(2, 3);
                self.clients[index].phase = Phase::Ending(commit);
                self.end(index, commit);
            }
            Phase::Ending(commit) => self.end(index, commit),
        }
    }

    fn submit(&mut self, index: usize, command: TransactionOperation) {
        let version = if self.kip_890 { 5 } else { 3 };
        let (ticket, done) = self.node.handle(command, version);
        self.clients[index].waits = Some((ticket, 0));
        self.deliver(done);
    }

    fn init(&mut self, index: usize) {
        self.spare += 1;
        let client = &self.clients[index];
        let (producer_id, producer_epoch) =
            if client.sends_epoch { client.producer } else { (-1, -1) };
        let request = InitProducerIdRequest {
            transactional_id: Some(client.id.clone()),
            transaction_timeout_ms: 5_000,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let spare = Some(ProducerId(self.spare));
        self.submit(index, TransactionOperation::InitProducerId { request, spare });
    }

    fn partitions(&self, index: usize, partitions: Vec<TopicPartition>) -> AddPartitions {
        let client = &self.clients[index];
        AddPartitions {
            transactional_id: client.id.clone(),
            producer_id: ProducerId(client.producer.0),
            producer_epoch: ProducerEpoch(client.producer.1),
            partitions,
        }
    }

    fn add(&mut self, index: usize) {
        let count = 1 + self.rng.below(2);
        let partitions: Vec<_> =
            (0..count).map(|_| partition(self.rng.below(PARTITIONS))).collect();
        let add = self.partitions(index, partitions);
        let batched = self.kip_890;
        self.submit(index, TransactionOperation::AddPartitions { add, batched });
    }

    fn write(&mut self, index: usize, partition: TopicPartition) {
        let client = &self.clients[index];
        let (producer, attempt) = (client.producer, client.attempt);
        self.data.guard(&partition, producer.0, attempt);
        let verify = self.partitions(index, vec![partition.clone()]);
        let (ticket, done) = self.node.handle(TransactionOperation::VerifyPartitions(verify), 5);
        self.writes.insert(ticket, Write { client: index, partition, producer, attempt });
        self.clients[index].waits = Some((ticket, 0));
        self.deliver(done);
    }

    fn end(&mut self, index: usize, committed: bool) {
        self.spare += 1;
        let client = &self.clients[index];
        if committed {
            self.commit_requested.insert(client.attempt);
        }
        let request = EndTxnRequest {
            transactional_id: client.id.clone(),
            producer_id: client.producer.0,
            producer_epoch: client.producer.1,
            committed,
            ..Default::default()
        };
        let spare = Some(ProducerId(self.spare));
        self.submit(index, TransactionOperation::EndTxn { request, spare });
    }

    fn deliver(&mut self, done: Vec<(Ticket, TransactionResponse)>) {
        for (ticket, response) in done {
            if let Some(write) = self.writes.remove(&ticket) {
                self.append(ticket, &write, &response);
                continue;
            }
            let waiting = |c: &Client| c.waits.is_some_and(|(waits, _)| waits == ticket);
            let Some(index) = self.clients.iter().position(waiting) else { continue };
            if self.faults && self.rng.chance(1, 12) {
                continue; // The response is lost, so the client times out.
            }
            self.clients[index].waits = None;
            self.receive(index, response);
        }
    }

    fn append(&mut self, ticket: Ticket, write: &Write, response: &TransactionResponse) {
        let TransactionResponse::VerifyPartitions(results) = response else {
            panic!("{response:?}")
        };
        let client = &mut self.clients[write.client];
        let waits = client.waits.is_some_and(|(waits, _)| waits == ticket);
        let ok = results[0].1 == ErrorCode::None
            && self.data.append(&write.partition, write.producer, write.attempt);
        if waits {
            client.waits = None;
            // A rejected write makes the client abort its transaction.
            if !ok && matches!(client.phase, Phase::Open(_)) {
                client.phase = Phase::Ending(false);
            }
        }
    }

    fn receive(&mut self, index: usize, response: TransactionResponse) {
        let client = &mut self.clients[index];
        match response {
            TransactionResponse::InitProducerId(r) if r.error_code == 0 => {
                self.adopt_producer(index, (r.producer_id, r.producer_epoch));
                self.clients[index].sends_epoch = self.rng.chance(1, 2);
                self.clients[index].phase = Phase::Ready;
            }
            TransactionResponse::InitProducerId(r) => client.failed(r.error_code),
            TransactionResponse::AddPartitions(ErrorCode::None) => {
                // Let the client try any partition: the coordinator verifies every write.
                if let Phase::Open(partitions) = &mut client.phase {
                    *partitions = (0..PARTITIONS).map(partition).collect();
                }
            }
            TransactionResponse::AddPartitions(error) => client.failed(error.code()),
            TransactionResponse::EndTxn(r) if r.error_code == 0 => {
                let Phase::Ending(commit) = client.phase else { return };
                let before = self.confirmed.insert(client.attempt, commit);
                assert!(before.is_none_or(|confirmed| confirmed == commit), "seed {}", self.seed);
                client.phase =
                    if self.rng.chance(1, 6) { Phase::Uninitialized } else { Phase::Ready };
                self.adopt_producer(index, (r.producer_id, r.producer_epoch));
            }
            TransactionResponse::EndTxn(r) => client.failed(r.error_code),
            other => panic!("seed {}: {other:?}", self.seed),
        }
    }

    /// Stores a client's new producer id and epoch, for the check that neither ever decreases.
    fn adopt_producer(&mut self, index: usize, producer: (i64, i16)) {
        let client = &mut self.clients[index];
        client.producer = producer;
        let latest = self.latest.entry(client.id.clone()).or_insert(producer);
        // Keep the maximum, because responses to different clients may arrive out of order.
        *latest = producer.max(*latest);
    }

    fn check_epochs(&mut self) {
        for (id, confirmed) in self.latest.clone() {
            let command = TransactionOperation::DescribeTransactions(vec![id.clone()]);
            let ctx = context(&self.node, 0);
            let out = self.node.shard.handle(Ticket(0), command, &ctx);
            let Some((_, TransactionResponse::DescribeTransactions(described))) =
                out.completions.first()
            else {
                panic!("{out:?}")
            };
            let now = (described[0].producer_id, described[0].producer_epoch);
            assert!(
                now >= confirmed,
                "seed {}: {id} was told {confirmed:?}, is at {now:?}",
                self.seed
            );
        }
    }

    /// Checks that a shard loaded from the log responds like the shard that wrote the log.
    fn check_rebuilt(&mut self) {
        let mut other = TransactionCoordinatorShard::new(self.node.config.clone());
        for (offset, entry) in self.node.log.iter().enumerate() {
            let Entry::Record(producer, record) = entry else { panic!("a marker") };
            other.replay(record, Offset(offset as i64), *producer).unwrap();
        }
        drop(other.loaded(self.node.epoch, self.node.now));
        let probes = self.probes();
        for (version, probe) in probes {
            let ctx = context(&self.node, version);
            let original = self.node.shard.handle(Ticket(0), probe.clone(), &ctx);
            let reloaded = other.handle(Ticket(0), probe.clone(), &ctx);
            let (original, reloaded) = (shown(original), shown(reloaded));
            // `last_epoch` is not persisted, so a reloaded shard fences an InitProducerId retry.
            let fenced = reloaded.contains("error_code: 90") && reloaded.contains("InitProducerId");
            // `add_was_rejected` is not persisted, so a reloaded shard rejects an empty abort.
            let is_abort = matches!(&probe, TransactionOperation::EndTxn { request, .. } if !request.committed);
            let aborted = is_abort && reloaded.contains("error_code: 48");
            let seed = self.seed;
            assert!(
                original == reloaded || fenced || aborted,
                "seed {seed}: {probe:?}\n{original}\n{reloaded}"
            );
        }
    }

    fn probes(&self) -> Vec<(i16, TransactionOperation)> {
        let mut all =
            vec![(0, TransactionOperation::ListTransactions(TransactionFilter::default()))];
        let spare = Some(ProducerId(1_000_000));
        for (id, (producer_id, epoch)) in &self.latest {
            for epoch in [epoch.saturating_sub(1), *epoch, epoch.saturating_add(1)] {
                for (version, commit) in [(4, true), (4, false), (5, true), (5, false)] {
                    let request = EndTxnRequest {
                        transactional_id: id.clone(),
                        producer_id: *producer_id,
                        producer_epoch: epoch,
                        committed: commit,
                        ..Default::default()
                    };
                    all.push((version, TransactionOperation::EndTxn { request, spare }));
                }
                let add = AddPartitions {
                    transactional_id: id.clone(),
                    producer_id: ProducerId(*producer_id),
                    producer_epoch: ProducerEpoch(epoch),
                    partitions: vec![partition(0), partition(1)],
                };
                all.push((5, TransactionOperation::VerifyPartitions(add.clone())));
                all.push((5, TransactionOperation::AddPartitions { add, batched: true }));
                for (producer_id, producer_epoch) in [(-1, -1), (*producer_id, epoch)] {
                    let request = InitProducerIdRequest {
                        transactional_id: Some(id.clone()),
                        transaction_timeout_ms: 5_000,
                        producer_id,
                        producer_epoch,
                        ..Default::default()
                    };
                    all.push((5, TransactionOperation::InitProducerId { request, spare }));
                }
            }
        }
        all
    }

    /// Stops injecting faults, and runs until every transaction has ended or timed out.
    fn settle(&mut self) {
        self.faults = false;
        self.node.lags = false;
        self.node.failures.clear();
        for _ in 0..STEPS {
            self.step();
        }
        self.clients.iter_mut().for_each(|client| client.waits = None);
        for _ in 0..30 {
            let done = self.node.advance(1_000);
            drop(done);
            self.collect();
            self.deliver_markers();
        }
    }

    fn check(&mut self) {
        let seed = self.seed;
        let open = self.data.open();
        assert!(open.is_empty(), "seed {seed}: nothing ends attempts {open:?}");
        let mut results: BTreeMap<Attempt, bool> = BTreeMap::new();
        for ((attempt, partition), commit) in &self.data.results {
            let first = results.entry(*attempt).or_insert(*commit);
            assert_eq!(first, commit, "seed {seed}: attempt {attempt} differs in {partition:?}");
            assert!(
                !commit || self.commit_requested.contains(attempt),
                "seed {seed}: {attempt} did not ask"
            );
            if let Some(confirmed) = self.confirmed.get(attempt) {
                assert_eq!(confirmed, commit, "seed {seed}: attempt {attempt} was told otherwise");
            }
        }
        let states = self.node.shard.ids_by_state();
        for state in ["Ongoing", "PrepareCommit", "PrepareAbort"] {
            assert_eq!(states.get(state), None, "seed {seed}: {states:?}");
        }
    }
}

impl Client {
    fn new(id: usize) -> Self {
        Self {
            id: format!("id-{id}").into(),
            producer: (-1, -1),
            sends_epoch: false,
            phase: Phase::Uninitialized,
            attempt: 0,
            waits: None,
        }
    }

    fn failed(&mut self, code: i16) {
        match ErrorCode::from_code(code).unwrap() {
            // These errors are retriable: the client repeats the request on its next turn.
            ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => {}
            // The producer was fenced or its transaction timed out, so it initializes again.
            ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::InvalidTxnState => {
                self.phase = Phase::Uninitialized;
                self.sends_epoch = false;
            }
            other => panic!("a well-behaved client got {other}: {self:?}"),
        }
    }
}

fn partition(number: u64) -> TopicPartition {
    TopicPartition { topic: "t".into(), partition: number as i32 }
}

fn context(node: &Node<TransactionCoordinatorShard>, api_version: i16) -> CommandContext {
    CommandContext {
        now: node.now,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        principal: "User:ANONYMOUS".into(),
        api_version,
        random: 0,
    }
}

fn shown(out: Output<TransactionCoordinatorShard>) -> String {
    let ends = out.actions.iter().map(|TransactionCoordinatorAction::WriteMarkers(m)| {
        (m.commit, m.producer_id, m.producer_epoch, m.transaction_version, m.partitions.clone())
    });
    let ends: Vec<_> = ends.collect();
    format!("{:?} {:?} {ends:?}", out.records, out.completions)
}
