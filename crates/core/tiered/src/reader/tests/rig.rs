//! A reader over an in-memory store, with a manual clock.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_protocol::ids::{Offset, ProducerId, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions, batches};
use ottla_replication::partition::{Isolation, Read};
use ottla_runtime::wait::Waiter;
use ottla_storage::{AbortedTxn, SegmentIndexes};

use crate::layout::{Layout, Source};
use crate::reader::cache::Limits;
use crate::reader::downloads::{DownloadDeps, Downloads};
use crate::reader::error::Stop;
use crate::reader::fetch::{Fetch, Fetched, Streams};
use crate::reader::view::View;
use crate::reader::{Poll, RemoteReadError, RemoteRecords, poll};
use crate::test_host::Host;
use crate::test_store::TestStore;
use crate::{Lineage, ObjectStore, Problems, RemoteLog, RemoteSegment, fixtures};

pub(super) const LIMITS: Limits = Limits {
    running_max: 10,
    queued_max: 100,
    block_bytes: 256 << 10,
    index_bytes: 1 << 20,
    read_ahead_bytes: 1 << 20,
    batch_bytes_max: 1 << 20,
};

/// The files of a segment with one transactional record per batch.
pub(super) struct Files {
    pub(super) segment: RemoteSegment,
    log: Vec<u8>,
    pub(super) offset_index: Vec<u8>,
    time_index: Vec<u8>,
    txn_index: Vec<u8>,
}

impl Files {
    /// Each record has 1,000 bytes, and ten times its offset as its timestamp.
    pub(super) fn new(offsets: Range<i64>) -> Self {
        Self::with(offsets, 1000, |offset| Some(offset * 10))
    }

    /// A segment for these offsets with this log file.
    pub(super) fn of_log(offsets: Range<i64>, log: Vec<u8>) -> Self {
        let files = Self::new(offsets);
        Self {
            segment: RemoteSegment { size_bytes: log.len() as u32, ..files.segment },
            log,
            offset_index: Vec::new(),
            ..files
        }
    }

    /// A segment with a batch for each character, of which `-` is an empty one.
    pub(super) fn of_layout(start: i64, layout: &str) -> Self {
        let batch = |(offset, kind)| match kind {
            '-' => ottla_testkit::raw::empty_batch(offset, 0),
            _ => Self::new(offset..offset + 1).log,
        };
        let log = (start..).zip(layout.chars()).flat_map(batch).collect();
        Self::of_log(start..start + layout.len() as i64, log)
    }

    /// `timestamp` returns `None` for the offsets that compaction has removed.
    pub(super) fn with(
        offsets: Range<i64>,
        value_bytes: usize,
        timestamp: impl Fn(i64) -> Option<i64>,
    ) -> Self {
        let start = offsets.start;
        let segment = fixtures::segment(start, offsets.end - 1, &[(0, start)]);
        let (mut log, mut offset_index, mut time_index) = (Vec::new(), Vec::new(), Vec::new());
        let mut largest = -1;
        for (offset, time) in offsets.filter_map(|offset| Some((offset, timestamp(offset)?))) {
            let relative = ((offset - start) as i32).to_be_bytes();
            if !log.is_empty() && offset % 4 == 0 {
                offset_index.extend(relative);
                offset_index.extend((log.len() as u32).to_be_bytes());
                if time > largest {
                    time_index.extend(time.to_be_bytes());
                    time_index.extend(relative);
                }
            }
            largest = time.max(largest);
            let mut builder = BatchBuilder::new(BatchOptions {
                base_offset: Offset(offset),
                transactional: true,
                producer_id: ProducerId(1),
                ..BatchOptions::default()
            });
            builder.append(Timestamp(time), None, Some(&vec![offset as u8; value_bytes])).unwrap();
            log.extend(builder.build().unwrap());
        }
        let segment = RemoteSegment {
            size_bytes: log.len() as u32,
            max_timestamp: Timestamp(largest),
            ..segment
        };
        Self { segment, log, offset_index, time_index, txn_index: Vec::new() }
    }

    /// Indexes an abort, given as its first offset, its marker's offset and the last stable offset.
    pub(super) fn abort(mut self, offsets: [i64; 3]) -> Self {
        self.txn_index.extend([0, 0]);
        self.txn_index.extend([1].into_iter().chain(offsets).flat_map(i64::to_be_bytes));
        self.segment.is_txn_index_empty = false;
        self
    }
}

pub(super) struct Rig {
    host: Arc<Host>,
    pub(super) store: Arc<TestStore>,
    pub(super) problems: Arc<Problems>,
    pub(super) downloads: Arc<Downloads>,
    pub(super) log: RemoteLog,
    pub(super) lineage: Lineage,
    pub(super) segments: Vec<RemoteSegment>,
    pub(super) local_aborts: Vec<AbortedTxn>,
    pub(super) wanted_end: Offset,
    pub(super) has_current_metadata: Arc<AtomicBool>,
    streams: Streams,
}

impl Rig {
    /// Uploads the segments; with `chunk_bytes`, compressed. The local log begins after the last one.
    pub(super) fn new(limits: Limits, chunk_bytes: Option<u32>, files: Vec<Files>) -> Self {
        let mut config = RemoteStorageConfig::directory(PathBuf::new());
        config.compression = chunk_bytes.is_some();
        config.compression_heuristic = false;
        config.chunk_bytes = chunk_bytes.unwrap_or(1 << 20);
        let layout = Layout::new(&config);
        let (host, store) = (Arc::new(Host::default()), Arc::new(TestStore::default()));
        let shared: Arc<dyn ObjectStore> = Arc::<TestStore>::clone(&store);
        let segments: Vec<_> = files.iter().map(|files| files.segment.clone()).collect();
        for Files { segment, log, offset_index, time_index, txn_index } in files {
            let source = Source {
                segment: Arc::new(segment),
                read_at: Box::new(move |at: u32, len: u32| {
                    Ok(log[at as usize..][..len as usize].to_vec())
                }),
                indexes: SegmentIndexes {
                    offset: offset_index.into(),
                    time: time_index.into(),
                    producer_snapshot: Bytes::new(),
                    leader_epochs: Bytes::from_static(b"0\n1\n0 0\n"),
                    transactions: (!txn_index.is_empty()).then(|| txn_index.into()),
                },
                is_cancelled: Arc::new(|| false),
            };
            layout.upload(
                &shared,
                source,
                Arc::default(),
                Box::new(|result| assert_eq!(result, Ok(None))),
            );
        }
        store.run_all();
        let problems = Arc::new(Problems::default());
        let has_current_metadata = Arc::new(AtomicBool::new(true));
        let is_current = Arc::clone(&has_current_metadata);
        let downloads = Downloads::new(DownloadDeps {
            runtime: Arc::<Host>::clone(&host),
            store: shared,
            layout,
            limits: Box::new(move || limits),
            is_lost: Box::new(move |_, _| is_current.load(Ordering::Relaxed)),
            stats: Arc::default(),
            problems: Arc::clone(&problems),
        });
        let end = segments.last().unwrap().end.0 + 1;
        Self {
            host,
            store,
            problems,
            downloads,
            log: fixtures::finished(segments.clone()),
            lineage: fixtures::lineage(&[(0, 0)], [0, end, end + 100]),
            segments,
            local_aborts: Vec::new(),
            wanted_end: Offset(i64::MAX),
            has_current_metadata,
            streams: Streams::default(),
        }
    }

    /// Lets one round trip of 50 ms pass.
    pub(super) fn tick(&self) {
        self.host.advance(50);
        self.store.run_queued();
        self.host.run_due();
    }

    pub(super) fn poll<T>(
        &self,
        read: impl Fn(View<'_>) -> Result<T, Stop>,
    ) -> Result<Poll<T>, RemoteReadError> {
        let waiter = Waiter::polled();
        let (downloads, log, lineage) = (&self.downloads, &self.log, &self.lineage);
        poll(|| read(View { downloads, log, lineage, waiter: &waiter }))
    }

    /// Polls until `read` has a result.
    pub(super) fn wait<T>(
        &self,
        read: impl Fn(View<'_>) -> Result<T, Stop>,
    ) -> Result<T, RemoteReadError> {
        for _ in 0..1000 {
            if let Poll::Ready(value) = self.poll(&read)? {
                return Ok(value);
            }
            self.tick();
        }
        panic!("the read makes no progress");
    }

    pub(super) fn fetch(&self, view: View<'_>, read: &Read) -> Result<Fetched, Stop> {
        let local_aborts = |offsets: Range<Offset>| -> Result<Vec<AbortedTxn>, Stop> {
            assert!(offsets.start >= self.lineage.local_start);
            Ok(self.local_aborts.clone())
        };
        let (partition, bound) = (self.segments[0].partition, self.lineage.log_end);
        let wanted_end = self.wanted_end;
        let fetch = Fetch { partition, read, bound, wanted_end, local_aborts: &local_aborts };
        self.streams.fetch(view, fetch)
    }

    pub(super) fn read(&self, read: &Read) -> Result<RemoteRecords, RemoteReadError> {
        match self.wait(|view| self.fetch(view, read))? {
            Fetched::Records(records) => Ok(records),
            Fetched::Local(offset) => panic!("the read continues locally at {offset}"),
        }
    }

    /// Reads sequentially from `start` to the local start offset, and returns the offsets.
    pub(super) fn consume(&self, start: i64) -> Result<Vec<i64>, RemoteReadError> {
        let (mut offsets, mut next) = (Vec::new(), start);
        while next < self.lineage.local_start.0 {
            offsets.extend(offsets_of(&self.read(&uncommitted(next, 20_000))?));
            next = offsets[offsets.len() - 1] + 1;
        }
        Ok(offsets)
    }

    /// Returns the key of a segment's `.log` (0), `.indexes` (1) or manifest (2).
    pub(super) fn key(&self, segment: usize, object: usize) -> String {
        self.downloads.deps.layout.keys(&self.segments[segment]).swap_remove(object)
    }

    pub(super) fn gets(&self, suffix: &str) -> usize {
        self.store.gets.lock().iter().filter(|key| key.ends_with(suffix)).count()
    }
}

pub(super) fn uncommitted(offset: i64, bytes_max: u32) -> Read {
    Read::blocking(Offset(offset), Isolation::Uncommitted, bytes_max)
}

/// Returns the offsets of the batches, which must be whole and intact.
pub(super) fn offsets_of(records: &RemoteRecords) -> Vec<i64> {
    let mut batches = batches(&records.records);
    let mut offsets = Vec::new();
    for batch in batches.by_ref() {
        let batch = batch.unwrap();
        batch.verify_crc().unwrap();
        offsets.push(batch.header().base_offset.0);
    }
    assert!(batches.remaining().is_empty());
    offsets
}
