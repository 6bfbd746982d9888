//! Produce requests that arrive together have the same results as single ones, with fewer writes.

use bytes::Bytes;
use ottla_broker::Env;
use ottla_protocol::Records;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{CreateTopicsRequest, ListOffsetsRequest, ProduceRequest};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::Disk;
use ottla_testkit::{MemDisk, OpKind, Rng};

use ottla_test_node::node::{Client, DIR, Node, formatted};

/// A node with a topic of two partitions, and a connection.
struct Side {
    disk: MemDisk,
    node: Node,
    client: Client,
}

impl Side {
    fn new(settings: &[(&str, &str)]) -> Self {
        let disk = formatted();
        let node =
            Node::start_with(&disk, &[&[crate::durability::UNSYNCED], settings].concat()).unwrap();
        let mut client = node.connect();
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: 2,
            replication_factor: 1,
            ..Default::default()
        };
        client.call(&node, 7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
        Self { disk, node, client }
    }

    /// Passes frames to the connection as the network layer does, and returns the responses.
    fn receive(&mut self, frames: &[Bytes]) -> Vec<Bytes> {
        for (at, frame) in frames.iter().enumerate() {
            if !self.client.connection.ready_for_frame() {
                self.settle();
            }
            if self.client.connection.should_close().is_some() {
                break;
            }
            if at + 1 < frames.len() {
                self.client.connection.begin_burst();
            }
            self.client.connection.frame(frame.clone(), self.node.world.now());
        }
        self.settle();
        std::iter::from_fn(|| self.client.response()).collect()
    }

    fn settle(&mut self) {
        self.client.connection.poll(self.node.world.now());
        self.client.settle(&self.node);
    }

    /// The topic's segments, by name.
    fn segments(&self) -> Vec<(String, Vec<u8>)> {
        let dirs = [format!("{DIR}/t-0"), format!("{DIR}/t-1")];
        let files = dirs.iter().flat_map(|dir| {
            self.disk
                .list(dir.as_ref())
                .unwrap()
                .into_iter()
                .map(move |file| format!("{dir}/{}", file.name))
        });
        let logs = files.filter(|path| path.ends_with(".log"));
        logs.map(|path| (path.clone(), self.disk.get(path).unwrap())).collect()
    }

    fn set_free_space(&self, bytes: u64) {
        let space = self.disk.space(DIR.as_ref()).unwrap();
        self.disk.set_capacity(Some(space.total - space.available + bytes));
    }
}

fn frame<R: ApiRequest>(version: i16, request: &R) -> Bytes {
    encode_request(version, 5, None, request).unwrap().bytes.slice(4..)
}

fn batch(options: BatchOptions, millis: i64, len: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1_600_000_000_000 + millis), None, Some(&vec![7; len])).unwrap();
    batch.build().unwrap()
}

fn idempotent(id: i64, base_sequence: i32) -> BatchOptions {
    BatchOptions {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(0),
        base_sequence,
        ..Default::default()
    }
}

fn produce(acks: i16, batches: Vec<(i32, Vec<u8>)>) -> ProduceRequest {
    let data = |(index, batch)| {
        let records = Some(Records::from(Bytes::from(batch)));
        PartitionProduceData { index, records, ..Default::default() }
    };
    let partition_data = batches.into_iter().map(data).collect();
    let topic = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() }
}

/// The next batches of one producer, a request for each.
fn run(sequences: std::ops::Range<i32>, partitions: &[i32]) -> Vec<Bytes> {
    let to_all = |n| partitions.iter().map(|at| (*at, batch(idempotent(1, n), 0, 1000))).collect();
    sequences.map(|n| frame(9, &produce(-1, to_all(n)))).collect()
}

/// Builds a random request, usually a producer's next batch. `sequences` holds the next sequence
/// number of each partition.
fn any_request(rng: &mut Rng, sequences: &mut [i32; 3], millis: i64) -> Bytes {
    let index = *rng.pick(&[0, 0, 0, 0, 1, 1, 2]);
    let (next, len) = (&mut sequences[index as usize], rng.below(3000) as usize);
    let of = |acks, options| produce(acks, vec![(index, batch(options, millis, len))]);
    let request = match rng.below(30) {
        0 => of(-1, idempotent(1, (*next - 1).max(0))),
        1 if *next > 0 => of(-1, idempotent(1, *next + 1)),
        2 => of(-1, idempotent(2, *next)),
        3 => produce(1, vec![(index, vec![2; 100])]),
        4 => of(7, BatchOptions::default()),
        5 => {
            let options = BatchOptions { transactional: true, ..idempotent(100 + millis, 0) };
            ProduceRequest { transactional_id: Some("x".into()), ..of(-1, options) }
        }
        6 => {
            let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
            let topic = ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() };
            return frame(
                7,
                &ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() },
            );
        }
        7..12 if index < 2 => of(rng.below(2) as i16, BatchOptions::default()),
        _ => of(-1, idempotent(1, std::mem::replace(next, *next + 1))),
    };
    frame(9, &request)
}

/// Sends the frames to one broker together and to the other one by one, and compares the results.
fn compare([together, apart]: &mut [Side; 2], frames: &[Bytes], case: &str) {
    let answers: Vec<_> = frames.chunks(1).flat_map(|one| apart.receive(one)).collect();
    assert_eq!(together.receive(frames), answers, "{case}");
    assert!(together.segments() == apart.segments(), "{case}: the logs differ");
    assert_eq!(together.client.connection.should_close(), apart.client.connection.should_close());
}

#[test]
fn batches_that_arrive_together_take_one_write_for_each_partition_and_survive_as_promised() {
    let mut side = Side::new(&[("log.flush.interval.messages", "1")]);
    side.receive(&run(0..1, &[0, 1]));
    let before = side.disk.count(OpKind::Write);
    assert_eq!(side.receive(&run(1..6, &[0, 1])).len(), 5);
    assert_eq!(side.disk.count(OpKind::Write) - before, 2);
    let written = side.segments();
    side.disk = side.disk.crash_drop_all();
    assert!(side.segments() == written, "acknowledged records were not synced");
}

#[test]
fn a_burst_yields_the_same_responses_and_segments_as_single_requests() {
    let settings = [
        ("log.roll.ms", "25"),
        ("log.index.size.max.bytes", "60"),
        ("log.message.timestamp.type", "LogAppendTime"),
        ("compression.type", "lz4"),
    ];
    for (seed, setting) in (0..40).zip(settings.iter().cycle()) {
        let settings = [*setting, ("transaction.partition.verification.enable", "false")];
        let mut sides = [Side::new(&settings), Side::new(&settings)];
        let (mut rng, mut sequences) = (Rng::new(seed), [0; 3]);
        for round in 0..20 {
            let times = (round * 10..).take(2 + rng.below(9) as usize);
            let frames: Vec<_> =
                times.map(|at| any_request(&mut rng, &mut sequences, at)).collect();
            compare(&mut sides, &frames, &format!("seed {seed}, round {round}"));
        }
    }
}

#[test]
fn a_disk_that_fills_up_takes_the_batches_that_fit() {
    for room in (0..6000).step_by(700) {
        let mut sides = [Side::new(&[]), Side::new(&[])];
        compare(&mut sides, &run(0..1, &[0]), "the first");
        sides.iter().for_each(|side| side.set_free_space(room));
        compare(&mut sides, &run(1..6, &[0]), &format!("room for {room} bytes"));
        sides.iter().for_each(|side| side.disk.set_capacity(None));
        compare(&mut sides, &run(1..6, &[0]), &format!("sent again after {room} bytes"));
    }
}

#[test]
fn a_request_that_closes_the_connection_drops_only_later_requests() {
    let cut_short = run(9..10, &[0])[0].slice(..40);
    let refused = frame(9, &produce(0, vec![(0, vec![2; 100])]));
    for bad in [Bytes::from_static(&[0xff; 12]), cut_short, refused] {
        let mut sides = [Side::new(&[]), Side::new(&[])];
        compare(&mut sides, &[run(0..3, &[0]), vec![bad], run(3..5, &[0])].concat(), "closed");
        assert!(sides[0].client.connection.should_close().is_some());
    }
}
