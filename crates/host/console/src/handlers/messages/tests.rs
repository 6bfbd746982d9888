//! Scans random logs in both directions, and compares the results with what was written.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use ottla_client::admin::offsets::IsolationLevel;
use ottla_protocol::codec::Records;
use ottla_protocol::ids::{Monotonic, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, EndTxnMarker, Record};
use ottla_testkit::Rng;

use super::backward::{self, Cursor};
use super::forward::{self, Position, Positions};
use super::query::Query;
use super::rows::RowBuilder;
use super::scan::{Limits, Scan};
use super::source::{Bounds, Fetched, Source};
use crate::handlers::Handled;

/// The timestamp, offset and partition of a row.
type Key = (i64, i64, i32);

#[derive(Default)]
struct Log {
    start: i64,
    end: i64,
    /// The bytes of each batch, by its last offset.
    batches: BTreeMap<i64, Vec<u8>>,
    /// The first offset and producer of each aborted transaction, by the offset of its marker.
    aborted: BTreeMap<i64, (i64, i64)>,
    /// The records that a `read_committed` search for "needle" must find.
    matches: Vec<Key>,
}

struct Cluster {
    logs: Vec<Log>,
    /// The size limit of a fetch response.
    fetch_bytes: usize,
    failing: Cell<Option<i32>>,
    fetches: Cell<usize>,
}

impl Log {
    /// Appends a batch, or a transaction with one batch. `time` is the timestamp of the newest record.
    fn append(&mut self, rng: &mut Rng, partition: i32, time: &mut i64, is_ordered: bool) {
        self.end += *rng.pick(&[0, 0, 0, 0, 3, 1 << 33]);
        let (first, outcome) = (self.end, *rng.pick(&[None, None, Some(true), Some(false)]));
        let is_too_large = rng.chance(1, 40);
        let options = BatchOptions {
            base_offset: Offset(first),
            compression: if is_too_large { Compression::Zstd } else { Compression::None },
            transactional: outcome.is_some(),
            producer_id: ProducerId(rng.below(2) as i64),
            producer_epoch: ProducerEpoch(0),
            ..Default::default()
        };
        let mut builder = BatchBuilder::new(options);
        let mut matches = Vec::new();
        for index in 0..rng.between(1, 12) {
            *time += rng.below(3) as i64;
            let timestamp = if is_ordered || is_too_large { *time } else { rng.below(500) as i64 };
            let is_needle = rng.chance(1, 4);
            let value = if is_too_large && index == 0 {
                vec![b'x'; 1 << 20]
            } else if is_needle {
                b"a needle".to_vec()
            } else {
                b"hay".to_vec()
            };
            if value.ends_with(b"needle") {
                matches.push((timestamp, self.end, partition));
            }
            let (offset, timestamp, value) =
                (Offset(self.end), Timestamp(timestamp), Some(value.into()));
            builder
                .append_record(&Record { offset, timestamp, key: None, value, headers: vec![] })
                .unwrap();
            self.end += *rng.pick(&[1, 1, 1, 4]);
        }
        builder.set_last_offset(Offset(self.end - 1)).unwrap();
        self.batches.insert(self.end - 1, builder.build().unwrap());
        if outcome != Some(false) {
            self.matches.extend(if is_too_large {
                vec![(*time, first, partition)]
            } else {
                matches
            });
        }
        if let Some(committed) = outcome {
            let options = BatchOptions { base_offset: Offset(self.end), ..options };
            let options = BatchOptions { compression: Compression::None, ..options };
            let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
            self.batches.insert(self.end, marker.build(options, Timestamp(*time)).unwrap());
            self.aborted.extend((!committed).then_some((self.end, (first, options.producer_id.0))));
            self.end += 1;
        }
    }
}

impl Cluster {
    fn random(rng: &mut Rng, is_ordered: bool) -> Self {
        let count = *rng.pick(&[1, 2, 5, 9]);
        let log = |partition| {
            let (mut log, mut time) = (Log::default(), 0);
            for index in 0..rng.below(25) {
                log.append(rng, partition, &mut time, is_ordered);
                if index == 2 && rng.chance(1, 2) {
                    log.start = log.end;
                    log.matches.clear();
                }
            }
            log.end += *rng.pick(&[0, 0, 9]);
            log
        };
        let logs = (0..count).map(log).collect();
        let fetch_bytes = *rng.pick(&[1, 400, 1 << 20]);
        Self { logs, fetch_bytes, failing: Cell::new(None), fetches: Cell::new(0) }
    }

    fn bounds(&self) -> BTreeMap<i32, Bounds> {
        let bounds =
            |(p, log): (i32, &Log)| (p, Bounds { leader: p % 2, start: log.start, end: log.end });
        (0..).zip(&self.logs).map(bounds).collect()
    }

    /// Every match, newest first.
    fn matches(&self) -> Vec<Key> {
        let all: BTreeSet<_> = self.logs.iter().flat_map(|log| log.matches.clone()).collect();
        all.into_iter().rev().collect()
    }
}

impl Source for &Cluster {
    async fn fetch(&mut self, _: i32, wanted: &[(i32, i64)]) -> Handled<BTreeMap<i32, Fetched>> {
        self.fetches.set(self.fetches.get() + 1);
        let mut size = 0;
        let fetch = |&(partition, offset): &(i32, i64)| {
            let log = &self.logs[partition as usize];
            if self.failing.get() == Some(partition) {
                return (partition, Fetched::Failed("no leader".to_owned()));
            } else if offset < log.start {
                return (partition, Fetched::Deleted(log.start));
            }
            let mut bytes = Vec::new();
            for (_, batch) in log.batches.range(offset..) {
                if size > 0 && size + batch.len() > self.fetch_bytes {
                    bytes.extend(&batch[..batch.len() / 2]);
                    break;
                }
                size += batch.len();
                bytes.extend(batch);
            }
            let aborted = log.aborted.range(offset..).map(|(_, &(first_offset, producer_id))| {
                AbortedTransaction { producer_id, first_offset, ..Default::default() }
            });
            let data = PartitionData {
                high_watermark: log.end,
                last_stable_offset: log.end,
                aborted_transactions: Some(aborted.collect()),
                records: Some(Records::Bytes(bytes.into())),
                ..Default::default()
            };
            (partition, Fetched::Data(Box::new(data)))
        };
        Ok(wanted.iter().map(fetch).collect())
    }
}

fn complete<T>(future: impl Future<Output = Handled<T>>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => panic!("the test cluster never waits"),
    }
}

/// Runs one request with a clock that advances whenever it is read. Returns the rows, and the partitions that
/// were unavailable.
fn request(
    cluster: &Cluster,
    limits: Limits,
    run: impl FnOnce(&mut Scan<'_, &Cluster>),
) -> (Vec<Key>, Vec<i32>) {
    let now = Cell::new(Monotonic::default());
    let clock = || now.replace(now.get().plus_millis(1));
    let query = Query { search: Some("needle".to_owned()), ..Default::default() };
    let builder = RowBuilder::new(&query, None, &clock, 1 << 20);
    let mut scan = Scan::new(cluster, builder, IsolationLevel::ReadCommitted, limits, &clock);
    run(&mut scan);
    assert!(scan.rows.len() <= limits.rows);
    let keys = scan.rows.iter().map(|row| match &row.content {
        super::rows::Content::Record(record) => (record.timestamp, record.offset, record.partition),
        super::rows::Content::Line(line) => panic!("{line}"),
    });
    (keys.collect(), scan.unavailable.into_keys().collect())
}

fn random_limits(rng: &mut Rng) -> Limits {
    Limits {
        rows: *rng.pick(&[1, 3, 50]),
        bytes: *rng.pick(&[1, 1500, 1 << 20]),
        scanned: *rng.pick(&[1, 30, 100_000]),
        time_ms: *rng.pick(&[0, 10, 100_000, 100_000]),
    }
}

/// Continues a backward search until only unavailable partitions are left, and returns those.
fn search_backward(
    cluster: &Cluster,
    bounds: &BTreeMap<i32, Bounds>,
    limits: Limits,
    cursor: &mut Cursor,
) -> (Vec<Key>, Vec<i32>) {
    let mut found = Vec::new();
    for _ in 0..20_000 {
        let mut remaining = 0;
        let (keys, unavailable) = request(cluster, limits, |scan| {
            *cursor = complete(backward::run(scan, bounds, cursor.clone()));
            remaining = cursor.remaining(bounds, &scan.unavailable);
        });
        found.extend(keys);
        assert_eq!(Cursor::parse(&cursor.to_string()).unwrap_or_default(), *cursor);
        if remaining == 0 {
            assert_eq!(cursor.is_finished(), unavailable.is_empty());
            return (found, unavailable);
        }
    }
    panic!("the search does not advance with {limits:?}");
}

fn search_forward(cluster: &Cluster, bounds: &BTreeMap<i32, Bounds>, limits: Limits) -> Vec<Key> {
    let mut positions = Positions(bounds.keys().map(|p| (*p, Position::Offset(0))).collect());
    let mut found = Vec::new();
    while positions.remaining(bounds, &BTreeMap::new()) > 0 {
        let before = positions.clone();
        found.extend(
            request(cluster, limits, |scan| complete(forward::run(scan, bounds, &mut positions))).0,
        );
        assert_ne!(positions, before, "the search does not advance with {limits:?}");
        positions = Positions::parse(&positions.to_string()).unwrap();
    }
    found
}

fn by_partition(mut keys: Vec<Key>) -> Vec<Key> {
    keys.sort_by_key(|(_, _, partition)| *partition);
    keys
}

#[test]
fn a_backward_search_is_the_reverse_of_a_forward_search() {
    for seed in 0..90 {
        let (mut rng, is_ordered) = (Rng::new(seed), seed % 3 > 0);
        let cluster = Cluster::random(&mut rng, is_ordered);
        let mut bounds = cluster.bounds();
        if rng.chance(1, 3) {
            // Retention deletes the first records after the offsets were listed.
            bounds.values_mut().for_each(|bounds| bounds.start = 0);
        }
        let mut forward = search_forward(&cluster, &bounds, random_limits(&mut rng));
        let written: Vec<_> = cluster.logs.iter().flat_map(|log| log.matches.clone()).collect();
        assert_eq!(by_partition(forward.clone()), written, "seed {seed}");
        let mut cursor = Cursor::newest(bounds.keys());
        let limits = random_limits(&mut rng);
        let (backward, _) = search_backward(&cluster, &bounds, limits, &mut cursor);
        assert!(!is_ordered || backward == cluster.matches(), "seed {seed}: not newest first");
        forward.reverse();
        assert_eq!(by_partition(backward), by_partition(forward), "seed {seed}");
    }
}

#[test]
fn a_backward_scan_without_a_filter_returns_the_same_rows_at_any_response_size() {
    for seed in 0..10 {
        let cluster = Cluster::random(&mut Rng::new(seed), true);
        let (bounds, clock) = (cluster.bounds(), Monotonic::default);
        let export = (seed % 2 == 0).then_some(super::export::Format::JsonLines);
        let query = Query { export, ..Default::default() };
        let [small, medium, large] = [1, 9000, 1 << 30].map(|bytes| {
            let (mut cursor, mut found) = (Cursor::newest(bounds.keys()), Vec::new());
            while !cursor.is_finished() {
                let builder = RowBuilder::new(&query, None, &clock, 1 << 20);
                let limits = Limits { bytes, ..Limits::new(1000) };
                let mut scan =
                    Scan::new(&cluster, builder, IsolationLevel::ReadCommitted, limits, &clock);
                cursor = complete(backward::run(&mut scan, &bounds, cursor));
                found.extend(scan.rows.iter().map(|row| (row.timestamp, row.offset)));
            }
            found
        });
        assert!(small == large && medium == large, "seed {seed}");
    }
}

#[test]
fn an_unavailable_partition_is_named_and_searched_when_it_returns() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let cluster = Cluster::random(&mut rng, true);
        let (bounds, limits) = (cluster.bounds(), random_limits(&mut rng));
        let mut cursor = Cursor::newest(bounds.keys());
        cluster.failing.set(Some(0));
        let (others, unavailable) = search_backward(&cluster, &bounds, limits, &mut cursor);
        assert_eq!(unavailable == [0], bounds[&0].start < bounds[&0].end, "seed {seed}");
        cluster.failing.set(None);
        let (late, _) = search_backward(&cluster, &bounds, limits, &mut cursor);
        let want = cluster.matches().into_iter().partition(|(_, _, partition)| *partition == 0);
        assert_eq!((late, others), want, "seed {seed}");
    }
}

#[test]
fn a_corrupt_batch_is_reported_after_the_records_that_follow_it() {
    let (mut rng, mut log, mut time) = (Rng::new(1), Log::default(), 0);
    (0..30).for_each(|_| log.append(&mut rng, 0, &mut time, true));
    let (&corrupt, batch) = log.batches.iter_mut().nth(10).unwrap();
    *batch.last_mut().unwrap() ^= 1;
    let cluster = Cluster {
        logs: vec![log],
        fetch_bytes: 1 << 20,
        failing: Cell::new(None),
        fetches: Cell::new(0),
    };
    let bounds = cluster.bounds();
    let mut cursor = Cursor::newest(bounds.keys());
    let (found, unavailable) = search_backward(&cluster, &bounds, Limits::new(50), &mut cursor);
    let mut want = cluster.matches();
    want.retain(|(_, offset, _)| *offset > corrupt);
    assert_eq!((found, unavailable), (want, vec![0]));
    assert!(cluster.fetches.get() < 3000, "{} fetches", cluster.fetches.get());
}

#[test]
fn a_scan_stops_within_a_fetch_when_its_client_disconnects() {
    let (mut rng, mut log, mut time) = (Rng::new(1), Log::default(), 0);
    (0..30).for_each(|_| log.append(&mut rng, 0, &mut time, true));
    let cluster = Cluster {
        logs: vec![log],
        fetch_bytes: 1 << 20,
        failing: Cell::new(None),
        fetches: Cell::new(0),
    };
    let (clock, is_cancelled) = (Monotonic::default, || cluster.fetches.get() > 0);
    let builder = RowBuilder::new(&Query::default(), None, &clock, 1 << 20);
    let mut scan =
        Scan::new(&cluster, builder, IsolationLevel::ReadCommitted, Limits::new(50), &clock);
    scan.is_cancelled = &is_cancelled;
    complete(forward::run(&mut scan, &cluster.bounds(), &mut Positions::parse("0:0").unwrap()));
    assert_eq!((scan.scanned, cluster.fetches.get()), (1, 1));
}

#[test]
fn malformed_cursors_are_rejected_and_extreme_ones_are_harmless() {
    for text in ["", "0", "0:x", "0:1,", "x:1:1", "0:1:1:0"] {
        assert!(Cursor::parse(text).is_none() && Positions::parse(text).is_none(), "{text}");
    }
    let cluster = Cluster::random(&mut Rng::new(1), true);
    let (bounds, min) = (cluster.bounds(), i64::MIN);
    let mut cursor = Cursor::parse(&format!("0:{min}:{min},77::,-1:5:5")).unwrap();
    assert_eq!(search_backward(&cluster, &bounds, Limits::new(5), &mut cursor), (vec![], vec![]));
}
