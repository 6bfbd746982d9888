//! Consumers whose compressed chunks do not all fit into the cache. Sizes are 1/16 of those of a default cache
//! with chunks of 4 MiB.

use std::ops::Range;

use ottla_protocol::ids::Monotonic;

use super::rig::{Files, LIMITS, Rig, offsets_of, uncommitted};
use super::{Fetched, Limits, Poll};

const CHUNK_BYTES: u32 = 256 << 10;
const RECORDS: i64 = 200;
const RECORD_BYTES: usize = 6250;
const TICKS_PER_SECOND: usize = 20;

/// A consumer of several segments, each of which stands for a partition.
struct Consumer {
    left: Vec<Range<i64>>,
    /// The records that it processes per second. It fetches when it has processed all.
    rate: usize,
    idle_ticks: usize,
    records: usize,
}

impl Consumer {
    fn new(segments: Range<i64>, rate: usize) -> Self {
        let left = segments.map(|index| index * RECORDS..(index + 1) * RECORDS).collect();
        Self { left, rate, idle_ticks: 0, records: 0 }
    }

    fn tick(&mut self, rig: &Rig) {
        self.idle_ticks = self.idle_ticks.saturating_sub(1);
        if self.idle_ticks > 0 {
            return;
        }
        let polled = rig.poll(|view| {
            let reads = self.left.iter().map(|left| uncommitted(left.start, CHUNK_BYTES / 4));
            Ok(reads.map(|read| rig.fetch(view, &read)).collect::<Vec<_>>())
        });
        let Ok(Poll::Ready(results)) = polled else { unreachable!() };
        let before = self.records;
        for (left, result) in self.left.iter_mut().zip(results) {
            let Ok(Fetched::Records(records)) = result else { continue };
            for offset in offsets_of(&records) {
                assert_eq!(left.next(), Some(offset));
                self.records += 1;
            }
        }
        self.idle_ticks = (self.records - before) * TICKS_PER_SECOND / self.rate;
        self.left.retain(|left| !left.is_empty());
    }
}

fn rig(partitions: i64) -> Rig {
    // Without read-ahead, no consumer reaches into the segment of another.
    let limits = Limits { block_bytes: 28 * u64::from(CHUNK_BYTES), read_ahead_bytes: 0, ..LIMITS };
    let files = (0..partitions)
        .map(|index| Files::with(index * RECORDS..(index + 1) * RECORDS, RECORD_BYTES, Some));
    Rig::new(limits, Some(CHUNK_BYTES), files.collect())
}

fn run(rig: &Rig, consumers: &mut [Consumer], seconds: usize) {
    for _ in 0..seconds * TICKS_PER_SECOND {
        consumers.iter_mut().for_each(|consumer| consumer.tick(rig));
        rig.tick();
        assert!(rig.downloads.now() < Monotonic(0).plus_millis(3_600_000), "no progress");
        let limits = rig.downloads.limits();
        assert!(rig.downloads.inspect(|cache, _| cache.used_bytes()) < limits.block_bytes * 5 / 4);
    }
}

#[test]
fn slow_consumers_do_not_starve_a_fast_one() {
    for (count, partitions, rate) in
        [(1, 60, 45), (1, 60, 300), (1, 150, 45), (6, 10, 20), (60, 1, 5)]
    {
        let rig = rig(count * partitions + 1);
        let slow = |index| Consumer::new(index * partitions..(index + 1) * partitions, rate);
        let mut consumers: Vec<_> = (0..count).map(slow).collect();
        run(&rig, &mut consumers, 8);
        consumers.push(Consumer::new(count * partitions..count * partitions + 1, usize::MAX));
        run(&rig, &mut consumers, 6);
        let row =
            format!("{count} consumers of {partitions} partitions at {rate} records a second");
        assert_eq!(consumers.last().unwrap().records, RECORDS as usize, "{row}");
        assert!(consumers.iter().all(|consumer| consumer.records > 0), "{row}");
    }
}

#[test]
fn a_consumer_of_many_partitions_takes_turns_among_them_and_keeps_its_blocks() {
    for rate in [20, 45, 300, 3000] {
        let (rig, mut consumers) = (rig(60), [Consumer::new(0..60, rate)]);
        while consumers[0].records < 60 * RECORDS as usize / 2 {
            run(&rig, &mut consumers, 1);
        }
        assert!(consumers[0].left.iter().all(|left| left.end - left.start < RECORDS), "{rate}");
        while !consumers[0].left.is_empty() {
            run(&rig, &mut consumers, 1);
        }
        let chunks = 60 * rig.segments[0].size_bytes.div_ceil(CHUNK_BYTES) as usize;
        assert!(rig.gets(".log") < chunks * 5 / 4, "{rate}: {} of {chunks}", rig.gets(".log"));
    }
}

#[test]
fn the_blocks_of_paused_partitions_do_not_block_the_others() {
    let (rig, mut consumers) = (rig(60), [Consumer::new(0..60, 45)]);
    run(&rig, &mut consumers, 10);
    let mut consumers = [Consumer::new(59..60, usize::MAX)];
    run(&rig, &mut consumers, 6);
    assert!(consumers[0].left.is_empty());
}
