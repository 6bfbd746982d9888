//! The batches that an idempotent producer has in flight behind a temporarily rejected one.

use bytes::Bytes;
use ottla_broker::Env;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::{BrokerId, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::{DeleteTopicsRequest, ProduceRequest};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records};
use ottla_runtime::{Identity, MetadataCache};
use ottla_storage::validate_batch;
use ottla_test_node::node::{Node, formatted};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, batch_rules};

use crate::fetch::{create, produce};

const OK: ErrorCode = ErrorCode::None;
const STORAGE: ErrorCode = ErrorCode::KafkaStorageError;
const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;
const OUT_OF_ORDER: ErrorCode = ErrorCode::OutOfOrderSequenceNumber;

/// A node and a producer that writes to its only partition.
struct Rig {
    disk: MemDisk,
    node: Node,
    producer: BatchOptions,
    is_burst: bool,
}

impl Rig {
    fn new(disk: MemDisk, settings: &[(&str, &str)]) -> Self {
        let unverified = [("transaction.partition.verification.enable", "false")];
        let node = Node::start_with(
            &disk,
            &[&unverified[..], &[crate::durability::UNSYNCED], settings].concat(),
        )
        .unwrap();
        let mut request = create();
        request.topics[0].num_partitions = 1;
        node.connect().ask(&node, 7, &request);
        let producer = BatchOptions {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            ..BatchOptions::default()
        };
        Self { disk, node, producer, is_burst: false }
    }

    fn batch(&self, base_sequence: i32) -> Vec<u8> {
        let mut batch = BatchBuilder::new(BatchOptions { base_sequence, ..self.producer });
        batch.append(Timestamp(1_700_000_000_000), None, Some(b"v")).unwrap();
        batch.build().unwrap()
    }

    fn send<const N: usize>(&self, sequences: [i32; N]) -> [ErrorCode; N] {
        let mut client = self.node.connect();
        for sequence in sequences {
            let mut request = ProduceRequest { acks: -1, ..produce() };
            request.transactional_id = self.producer.transactional.then(|| "x".into());
            let partitions = &mut request.topic_data[0].partition_data;
            partitions.truncate(1);
            partitions[0].records = Some(Records::from(Bytes::from(self.batch(sequence))));
            if self.is_burst {
                client.connection.begin_burst();
            }
            let frame = encode_request(9, 5, None, &request).unwrap().bytes.slice(4..);
            client.connection.frame(frame, self.node.world.now());
        }
        client.settle(&self.node);
        sequences.map(|_| {
            let response = client.answer::<ProduceRequest>(9).unwrap();
            ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
        })
    }

    fn reject(&self, sequence: i32) {
        self.disk.fail(Fault::on(OpKind::Write).path("*/t-0/*.log").error(Errno::NoSpace));
        assert_eq!(self.send([sequence]), [STORAGE]);
        self.disk.clear_faults();
    }

    fn elect(&self, leader: i32) {
        let partition = &self.node.broker.partitions.all()[0];
        let image = self.node.broker.image();
        let mut state = image.topic("t").unwrap().partition(partition.name.index).unwrap().clone();
        (state.leader, state.leader_epoch.0) = (BrokerId(leader), partition.leader_epoch().0 + 1);
        let identity = Identity { node_id: BrokerId(1), cluster_id: String::new() };
        let cache = MetadataCache::new(identity, self.node.broker.config().clone());
        partition.apply_metadata(&state, &cache, self.node.world.now());
    }
}

#[test]
fn later_batches_get_the_storage_error_until_the_rejected_one_is_written() {
    let rolling: &[_] = &[("log.index.size.max.bytes", "12")];
    let faults = [
        (OpKind::Write, "*/t-0/*.log", Errno::NoSpace, &[][..]),
        (OpKind::Write, "*/t-0/*.log", Errno::FileTooLarge, &[]),
        (OpKind::Write, "*/t-0/*.snapshot", Errno::NoSpace, rolling),
        (OpKind::Create, "*/t-0/*.index", Errno::TooManyOpenFiles, rolling),
    ];
    // The producer id, epoch and first sequence: known, in a new epoch, unknown, and wrapping around.
    let producers = [(7, 0, 1), (7, 1, 0), (8, 0, 0), (8, 0, i32::MAX)];
    for (kind, path, errno, settings) in faults {
        for (id, epoch, first) in producers {
            for mode in ["single", "burst", "transactional"] {
                let case = format!("{errno:?} on {path}, producer {id}/{epoch}/{first}, {mode}");
                let mut rig = Rig::new(formatted(), settings);
                assert_eq!(rig.send([0]), [OK]);
                (rig.producer.producer_id.0, rig.producer.producer_epoch.0) = (id, epoch);
                rig.producer.transactional = mode == "transactional";
                rig.is_burst = mode == "burst";
                let all = [0, 1, 2, 3, 4].map(|n| first.wrapping_add(n) & i32::MAX);
                rig.disk.fail(Fault::on(kind).path(path).error(errno));
                assert_eq!(rig.send([all[0], all[1], all[2]]), [STORAGE; 3], "{case}");
                rig.disk.clear_faults();
                assert_eq!(rig.send([all[3], all[4]]), [STORAGE; 2], "{case}");
                assert_eq!(rig.send(all), [OK; 5], "{case}");
                assert_eq!(rig.send([9]), [OUT_OF_ORDER], "{case}");
                assert_eq!(rig.node.broker.partitions.all()[0].log_end_offset().0, 6, "{case}");
            }
        }
    }
}

#[test]
fn a_rejection_holds_back_neither_duplicates_nor_other_producers_nor_a_new_epoch() {
    let mut rig = Rig::new(formatted(), &[]);
    rig.send([0]);
    rig.reject(1);
    assert_eq!(rig.send([0, 2]), [OK, STORAGE]);
    for (id, epoch, want) in [(8, 0, OK), (7, 1, OK), (7, 0, ErrorCode::InvalidProducerEpoch)] {
        (rig.producer.producer_id.0, rig.producer.producer_epoch.0) = (id, epoch);
        assert_eq!(rig.send([0, 1, 2]), [want; 3], "producer {id}, epoch {epoch}");
    }
}

#[test]
fn a_producer_that_gives_up_a_batch_gets_the_usual_response() {
    for (id, want) in [(7, OUT_OF_ORDER), (8, OK)] {
        let mut rig = Rig::new(formatted(), &[]);
        rig.send([0]);
        rig.producer.producer_id.0 = id;
        for _ in 0..2 {
            rig.reject(1);
            (0..60).for_each(|_| rig.node.pass(1000));
            assert_eq!(rig.send([2, 3, 4, 5]), [STORAGE; 4], "these may have been in flight");
        }
        assert_eq!(rig.send([2]), [want]);
    }
}

#[test]
fn an_old_rejection_ends_between_two_rounds_of_batches_and_never_within_one() {
    for seconds in [60, 299] {
        let rig = Rig::new(formatted(), &[]);
        // Another leader has since accepted this batch, and its records are deleted.
        rig.reject(1);
        (0..seconds).for_each(|_| rig.node.pass(1000));
        assert_eq!(rig.send([39, 40]), [STORAGE; 2], "after {seconds} s");
        rig.node.pass(2000);
        assert_eq!(rig.send([41, 42, 43]), [STORAGE; 3], "after {seconds} s");
        assert_eq!(rig.send([39, 40, 41, 42, 43]), [OK; 5], "after {seconds} s");
    }
}

#[test]
fn a_producer_that_retries_nothing_is_not_held_back_for_long() {
    let rig = Rig::new(formatted(), &[]);
    rig.reject(1);
    (0..6).for_each(|_| rig.node.pass(1000));
    assert_eq!(rig.send([2, 3, 4, 5, 6]), [STORAGE; 5]);
    assert_eq!(rig.send([7, 8]), [OK; 2]);
}

#[test]
fn a_batch_for_a_log_that_is_not_open_yet_is_not_overtaken() {
    let disk = formatted();
    disk.fail(Fault::on(OpKind::Write).path("*/t-0/partition.metadata*").error(Errno::NoSpace));
    let rig = Rig::new(disk, &[]);
    assert_eq!(rig.send([0]), [NOT_LEADER]);
    rig.disk.clear_faults();
    (0..10).for_each(|_| rig.node.pass(1000));
    assert_eq!(rig.send([1, 0, 1]), [NOT_LEADER, OK, OK]);
}

#[test]
fn an_election_between_two_batches_does_not_look_like_a_sequence_gap() {
    let rig = Rig::new(formatted(), &[]);
    rig.send([0, 1]);
    rig.reject(2);
    rig.elect(2);
    assert_eq!(rig.send([3, 1, 2]), [NOT_LEADER; 3]);
    rig.elect(1);
    assert_eq!(rig.send([3, 1, 2, 3]), [NOT_LEADER, OK, OK, OK]);
}

#[test]
fn a_rejected_batch_that_reaches_the_log_without_a_retry_here_holds_nothing_back() {
    let rig = Rig::new(formatted(), &[]);
    rig.reject(0);
    let (bytes, now) = (rig.batch(0), rig.node.world.now());
    let batch = validate_batch(&bytes, &batch_rules(), now).unwrap();
    rig.node.broker.partitions.all()[0].append(&batch, None, now).unwrap();
    assert_eq!(rig.send([2, 1]), [OUT_OF_ORDER, OK]);
}

#[test]
fn no_batch_overtakes_one_that_arrived_before_its_topic() {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    for first in [0, 40] {
        let mut rig = Rig::new(formatted(), &[]);
        let delete = DeleteTopicsRequest {
            topic_names: vec!["t".into()],
            timeout_ms: 1000,
            ..Default::default()
        };
        rig.node.connect().ask(&rig.node, 5, &delete);
        assert_eq!(rig.send([first]), [unknown]);
        rig.node.connect().ask(&rig.node, 7, &create());
        rig.producer.producer_id = ProducerId(8);
        assert_eq!(rig.send([0]), [OK], "another producer");
        rig.producer.producer_id = ProducerId(7);
        assert_eq!(rig.send([first + 1]), [unknown]);
        assert_eq!(rig.send([first, first + 1]), [OK, OK]);
    }
}
