use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::records::{Compression, EndTxnMarker, batches};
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

/// A log with interleaved transactions and the gaps of compaction. Returns its committed offsets and its end.
fn history(rng: &mut Rng, mut next: i64) -> (PartitionData, Vec<i64>, i64) {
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
                    .build(options, Timestamp(7))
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
    (PartitionData { aborted_transactions: Some(aborted), ..response(bytes) }, committed, next)
}

/// Checks what the destination requires of an append, and returns the offsets of its records.
fn offsets_in(converted: &Converted, log_end: i64) -> Vec<i64> {
    let (mut offsets, mut next) = (Vec::new(), log_end);
    for batch in batches(&converted.bytes) {
        let batch = batch.unwrap();
        let header = batch.header();
        batch.verify_crc().unwrap();
        assert!(!header.has_producer_id() && !header.is_transactional() && !header.is_control());
        assert!(header.base_offset.0 == next || (header.base_offset.0 > next && next > log_end));
        offsets.extend(records(&batch, &LIMITS).unwrap().map(|record| record.unwrap().offset.0));
        next = header.next_offset().0;
    }
    assert_eq!(next, converted.end);
    offsets
}

#[test]
fn exactly_the_committed_records_keep_their_offsets() {
    for seed in 0..500 {
        let rng = &mut Rng::new(seed);
        let start = *rng.pick(&[0, 90, 5_000_000_000]);
        let (data, mut committed, end) = history(rng, start);
        let from = start + rng.below(4) as i64;
        let log_end = *rng.pick(&[0, from]);
        let converted = convert(&data, from, log_end).unwrap();
        committed.retain(|offset| *offset >= from);
        assert_eq!(
            (offsets_in(&converted, log_end), converted.end),
            (committed, end),
            "seed {seed}"
        );
    }
}

#[test]
fn a_corrupt_response_fails_or_gives_valid_batches() {
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let mut bytes = fetched_bytes(&history(rng, 0).0).to_vec();
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << rng.below(8);
        bytes.truncate(rng.between(at as u64, bytes.len() as u64 * 2) as usize);
        if let Ok(converted) = convert(&response(bytes), 1, 0) {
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
        convert(&response([&first[..], &second, &third].concat()), 0, 0).unwrap().bytes,
        first
    );
    let failure = convert(&response([second, third].concat()), 1, 1).unwrap_err();
    assert!(failure.to_string().contains("CRC"), "{failure}");
}
