use ottla_protocol::Records;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::records::Compression;
use ottla_testkit::Rng;

use super::*;

/// A batch in which each record's value is its offset.
pub(crate) fn batch(options: BatchOptions, offsets: &[i64]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchOptions { base_offset: Offset(offsets[0]), ..options });
    for offset in offsets {
        let value = Some(offset.to_string().into_bytes().into());
        let record = Record {
            offset: Offset(*offset),
            timestamp: Timestamp(7),
            key: None,
            value,
            headers: Vec::new(),
        };
        batch.append_record(&record).unwrap();
    }
    batch.build().unwrap()
}

pub(crate) fn response(bytes: Vec<u8>) -> PartitionData {
    PartitionData { records: Some(Records::Bytes(bytes.into())), ..Default::default() }
}

/// A log with interleaved transactions and the gaps of compaction. Returns its committed offsets.
fn history(rng: &mut Rng, mut next: i64) -> (PartitionData, Vec<i64>) {
    let (mut bytes, mut committed, mut aborted) = (Vec::new(), Vec::new(), Vec::new());
    let mut will_commit = [None; 3];
    for _ in 0..rng.between(1, 30) {
        next += *rng.pick(&[0, 0, 0, 3, 1 << 33]);
        let producer = rng.below(3) as i64;
        let options = BatchOptions {
            base_offset: Offset(next),
            transactional: producer > 0,
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(2),
            ..Default::default()
        };
        let open = &mut will_commit[producer as usize];
        if let Some(committed) = open.take_if(|_| rng.chance(1, 2)) {
            bytes.extend(
                EndTxnMarker { committed, coordinator_epoch: 0 }
                    .build(options, Timestamp(next))
                    .unwrap(),
            );
            next += 1;
            continue;
        }
        if producer > 0 && open.is_none() && !*open.insert(rng.chance(1, 2)) {
            aborted.push(AbortedTransaction {
                producer_id: producer,
                first_offset: next,
                ..Default::default()
            });
        }
        let offsets = [next, next + 1, next + 4];
        bytes.extend(batch(
            BatchOptions { compression: *rng.pick(&Compression::ALL), base_sequence: 4, ..options },
            &offsets,
        ));
        committed.extend(offsets.into_iter().filter(|_| *open != Some(false)));
        next += 5;
    }
    let aborted_transactions = Some(aborted);
    (PartitionData { aborted_transactions, high_watermark: next, ..response(bytes) }, committed)
}

/// The offset, timestamp and record of each marker.
fn markers_in(bytes: &[u8]) -> Vec<(i64, i64, Vec<u8>)> {
    let markers = batches(bytes).map(Result::unwrap).filter(|it| it.header().is_control());
    let fields = |it: BatchView<'_>| {
        (it.header().base_offset.0, it.header().max_timestamp.0, it.records_payload().to_vec())
    };
    markers.map(fields).collect()
}

/// Checks what the destination requires of an append, and returns the offsets of its records.
fn offsets_in(converted: &Converted, log_end: i64) -> Vec<i64> {
    let (mut offsets, mut next) = (Vec::new(), log_end);
    for batch in batches(&converted.bytes) {
        let batch = batch.unwrap();
        let header = batch.header();
        batch.verify_crc().unwrap();
        assert!(!header.has_producer_id() && !header.is_transactional());
        assert!(header.base_offset.0 == next || (header.base_offset.0 > next && next > log_end));
        if !header.is_control() {
            offsets.extend(records(&batch, &LIMITS).unwrap().map(|it| it.unwrap().offset.0));
        }
        next = header.next_offset().0;
    }
    assert_eq!(next, converted.end);
    offsets
}

#[test]
fn exactly_the_committed_records_and_the_markers_keep_their_offsets() {
    for seed in 0..500 {
        let rng = &mut Rng::new(seed);
        let start = *rng.pick(&[0, 90, 5_000_000_000]);
        let (data, mut committed) = history(rng, start);
        let from = start + rng.below(4) as i64;
        let (log_end, markers) =
            (*rng.pick(&[0, from]), *rng.pick(&[Markers::Copied, Markers::Omitted]));
        let converted = convert(&data, from, log_end, markers).unwrap();
        committed.retain(|offset| *offset >= from);
        let mut expected = markers_in(fetched_bytes(&data));
        expected.retain(|(offset, ..)| *offset >= from && markers == Markers::Copied);
        assert_eq!(
            (offsets_in(&converted, log_end), markers_in(&converted.bytes), converted.end),
            (committed, expected, data.high_watermark),
            "seed {seed}"
        );
    }
}

#[test]
fn an_empty_batch_ends_the_copy_only_at_the_end_of_the_source() {
    let mut held_back = 0;
    for seed in 0..500 {
        let (data, committed) = history(&mut Rng::new(seed), 0);
        let end = data.high_watermark;
        let data = PartitionData { high_watermark: end + 1, ..data };
        let converted = convert(&data, 0, 0, Markers::Copied).unwrap();
        let last = batches(&converted.bytes).last().map(Result::unwrap);
        assert!(last.is_none_or(|it| it.header().records_count > 0), "seed {seed}");
        assert_eq!((offsets_in(&converted, 0), converted.fetched_end), (committed, end));
        assert_eq!(convert(&data, 0, 0, Markers::Omitted).unwrap().end, end, "seed {seed}");
        held_back += usize::from(converted.end < end);
    }
    assert!(held_back > 50, "{held_back}");
}

#[test]
fn the_copy_reaches_the_log_start_of_a_source_that_returns_nothing() {
    let data = PartitionData { log_start_offset: 40, high_watermark: 50, ..response(Vec::new()) };
    assert_eq!(convert(&data, 45, 0, Markers::Copied).unwrap().end, 40);
}

#[test]
fn a_corrupt_response_fails_or_gives_valid_batches() {
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let mut bytes = fetched_bytes(&history(rng, 0).0).to_vec();
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << rng.below(8);
        bytes.truncate(rng.between(at as u64, bytes.len() as u64 * 2) as usize);
        if let Ok(converted) = convert(&response(bytes), 1, 0, Markers::Copied) {
            assert_eq!(offsets_in(&converted, 0).len() as u64, converted.records, "seed {seed}");
        }
    }
}

#[test]
fn the_copy_ends_before_a_corrupt_batch_and_never_passes_it() {
    let [first, mut second, third] =
        [0, 1, 2].map(|offset| batch(BatchOptions::default(), &[offset]));
    *second.last_mut().unwrap() ^= 1;
    assert_eq!(
        convert(&response([&first[..], &second, &third].concat()), 0, 0, Markers::Copied)
            .unwrap()
            .bytes,
        first
    );
    let failure = convert(&response([second, third].concat()), 1, 1, Markers::Copied).unwrap_err();
    assert!(failure.to_string().contains("CRC"), "{failure}");
}
