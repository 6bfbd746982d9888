//! Uploads the three objects of a segment.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_locks::Mutex;
use ottla_protocol::records::{MAGIC_END, magic_of};
use ottla_storage::{SegmentCopy, SegmentIndexes};

use super::manifest::{IndexRange, IndexRanges};
use super::verify::Verifier;
use super::{ChunkIndex, CustomMetadata, Layout, Manifest, Object, default_path};
use crate::{ObjectBody, ObjectStore, OnDone, RemoteSegment, StoreError, StoreErrorKind};

/// The size of one read of the segment file. A larger chunk is read whole if it is compressed.
const PIECE_BYTES: u32 = 4 << 20;
/// The most compressed chunks in a segment, which keeps the index within the plug-in's size limit.
const CHUNKS_MAX: u32 = 1 << 20;
/// The position of the attribute byte with the codec, in a batch.
const BATCH_CODEC_AT: usize = 22;
const CODEC_MASK: u8 = 0x07;

/// A segment to upload.
pub struct Upload {
    /// The segment's metadata.
    pub segment: Arc<RemoteSegment>,
    /// The segment's local files.
    pub local: Arc<SegmentCopy>,
    /// The contents of the `.indexes` object.
    pub indexes: SegmentIndexes,
    /// Returns true once the upload should abort.
    pub is_cancelled: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// An [`Upload`] whose segment file is behind a function.
pub(crate) struct Source {
    pub(crate) segment: Arc<RemoteSegment>,
    pub(crate) read_at: ReadAt,
    pub(crate) indexes: SegmentIndexes,
    pub(crate) is_cancelled: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// How an upload treats a corrupt batch, and whether it found one.
#[derive(Default)]
pub(crate) struct Corruption {
    /// Whether the segment is uploaded nevertheless.
    pub(crate) is_tolerated: bool,
    pub(crate) found: OnceLock<String>,
}

impl Corruption {
    /// Runs one step of the verification, unless an earlier one has failed.
    fn check(&self, step: impl FnOnce() -> Result<(), String>) -> io::Result<()> {
        if self.found.get().is_none()
            && let Err(cause) = step()
        {
            self.found.get_or_init(|| cause);
        }
        if !self.is_tolerated
            && let Some(cause) = self.found.get()
        {
            return Err(corrupt(cause));
        }
        Ok(())
    }
}

impl From<Upload> for Source {
    fn from(Upload { segment, local, indexes, is_cancelled }: Upload) -> Self {
        let read_at: ReadAt = Box::new(move |position, len| local.read_at(position, len));
        Self { segment, read_at, indexes, is_cancelled }
    }
}

/// Reads a range of the segment file, given as position and length.
type ReadAt = Box<dyn Fn(u32, u32) -> io::Result<Vec<u8>> + Send + Sync>;

impl Layout {
    /// Uploads `.log`, `.indexes` and the manifest, in this order, and passes the segment's custom metadata
    /// to `then`. It does not block, and repeating it writes the same bytes.
    ///
    /// A cancelled upload and a corrupt batch fail with [`StoreErrorKind::Body`].
    pub(crate) fn upload(
        &self,
        store: &Arc<dyn ObjectStore>,
        source: Source,
        corruption: Arc<Corruption>,
        then: OnDone<Option<Bytes>>,
    ) {
        let progress = Progress {
            position: 0,
            verifier: Verifier::new(&source.segment),
            frame_sizes: None,
            stored_bytes: 0,
        };
        let transfer = Arc::new(Transfer {
            layout: self.clone(),
            store: Arc::clone(store),
            source,
            corruption,
            progress: Mutex::new(progress),
        });
        let body: Arc<dyn ObjectBody> = Arc::<Transfer>::clone(&transfer);
        transfer.put(Object::Log, body, then, Transfer::put_indexes);
    }
}

/// A running upload. It is also the body of the `.log` object.
struct Transfer {
    layout: Layout,
    store: Arc<dyn ObjectStore>,
    source: Source,
    corruption: Arc<Corruption>,
    progress: Mutex<Progress>,
}

struct Progress {
    position: u32,
    verifier: Verifier,
    /// `None` if the segment is not compressed.
    frame_sizes: Option<Vec<u32>>,
    stored_bytes: usize,
}

impl Transfer {
    /// Uploads one object, and continues with `next` unless that fails or the upload is cancelled.
    fn put(
        self: Arc<Self>,
        object: Object,
        body: Arc<dyn ObjectBody>,
        then: OnDone<Option<Bytes>>,
        next: impl FnOnce(Arc<Self>, OnDone<Option<Bytes>>) + Send + 'static,
    ) {
        let (store, key) = (Arc::clone(&self.store), self.layout.key(&self.source.segment, object));
        let done = move |result: Result<(), StoreError>| match result
            .and_then(|()| self.check_wanted().map_err(|error| self.failure(&error)))
        {
            Ok(()) => next(self, then),
            Err(error) => then(Err(error)),
        };
        store.put(key, body, Box::new(done));
    }

    fn put_indexes(self: Arc<Self>, then: OnDone<Option<Bytes>>) {
        let indexes = &self.source.indexes;
        let mut pieces = Vec::new();
        let mut end = 0_u32;
        let mut add = |index: &Bytes| {
            let range = IndexRange { position: end, size: index.len() as u32 };
            end = end.saturating_add(range.size);
            pieces.push(index.clone());
            range
        };
        let ranges = IndexRanges {
            offset: add(&indexes.offset),
            timestamp: add(&indexes.time),
            producer_snapshot: add(&indexes.producer_snapshot),
            leader_epoch: add(&indexes.leader_epochs),
            transaction: indexes.transactions.as_ref().map(add),
        };
        self.progress.lock().stored_bytes += end as usize;
        self.put(Object::Indexes, pieces_body(pieces), then, move |transfer, then| {
            transfer.put_manifest(ranges, then);
        });
    }

    fn put_manifest(self: Arc<Self>, indexes: IndexRanges, then: OnDone<Option<Bytes>>) {
        let json = match self.manifest(indexes) {
            Ok(json) => json,
            Err(error) => return then(Err(self.failure(&error))),
        };
        let fields = self.layout.custom_metadata;
        let size = self.progress.lock().stored_bytes + json.len();
        let custom = CustomMetadata {
            remote_size: fields.remote_size.then_some(size as i64),
            prefix: fields.prefix.then(|| self.layout.prefix.clone()),
            path: fields.key.then(|| default_path(&self.source.segment)),
        };
        let body = pieces_body(vec![Bytes::from(json)]);
        self.put(Object::Manifest, body, then, move |_, then| {
            then(Ok(custom.encode(Default::default())))
        });
    }

    fn manifest(&self, indexes: IndexRanges) -> io::Result<Vec<u8>> {
        let segment = &self.source.segment;
        let sizes = self.progress.lock().frame_sizes.take();
        let chunk_bytes =
            if sizes.is_some() { self.frame_chunk_bytes() } else { self.layout.chunk_bytes };
        let chunks =
            ChunkIndex::new(chunk_bytes, segment.size_bytes, sizes).map_err(io::Error::other)?;
        Manifest { chunks, indexes }.to_json(segment)
    }

    /// Returns the chunk size for compression.
    fn frame_chunk_bytes(&self) -> u32 {
        self.layout.chunk_bytes.max(self.source.segment.size_bytes.div_ceil(CHUNKS_MAX))
    }

    /// With the heuristic, a segment whose first batch is compressed is uploaded as it is.
    fn should_compress(&self) -> io::Result<bool> {
        if !self.layout.compression || !self.layout.compression_heuristic {
            return Ok(self.layout.compression);
        }
        let head = self.read(0, BATCH_CODEC_AT as u32 + 1)?;
        let codec_at = if magic_of(&head) == Some(2) { BATCH_CODEC_AT } else { MAGIC_END };
        Ok(head.get(codec_at).is_some_and(|attributes| attributes & CODEC_MASK == 0))
    }

    /// Reads `len` bytes, or the rest of the file if that is less.
    fn read(&self, position: u32, len: u32) -> io::Result<Vec<u8>> {
        let len = len.min(self.source.segment.size_bytes - position);
        let bytes = (self.source.read_at)(position, len)?;
        if bytes.len() != len as usize {
            let cause = format!("expected {len} bytes at {position}, got {}", bytes.len());
            return Err(corrupt(&cause));
        }
        Ok(bytes)
    }

    fn check_wanted(&self) -> io::Result<()> {
        if (self.source.is_cancelled)() {
            return Err(io::Error::other("the copy was cancelled"));
        }
        Ok(())
    }

    fn failure(&self, error: &io::Error) -> StoreError {
        let message = format!("failed to upload {}: {error}", self.source.segment);
        StoreError { kind: StoreErrorKind::Body, message }
    }
}

impl ObjectBody for Transfer {
    fn next_piece(&self) -> io::Result<Option<Bytes>> {
        self.check_wanted()?;
        let mut guard = self.progress.lock();
        let progress = &mut *guard;
        if progress.position == self.source.segment.size_bytes {
            self.corruption.check(|| progress.verifier.finish())?;
            return Ok(None);
        }
        if progress.position == 0 && self.should_compress()? {
            progress.frame_sizes = Some(Vec::new());
        }
        let unit = if progress.frame_sizes.is_some() { self.frame_chunk_bytes() } else { 1 };
        let mut piece = self.read(progress.position, (PIECE_BYTES / unit).max(1) * unit)?;
        self.corruption.check(|| progress.verifier.feed(&piece))?;
        progress.position += piece.len() as u32;
        if let Some(sizes) = &mut progress.frame_sizes {
            // One-shot compression records the content size in the frame, which the plug-in requires.
            let mut compressor = zstd::bulk::Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL)?;
            let mut frames = Vec::new();
            for chunk in piece.chunks(unit as usize) {
                let frame = compressor.compress(chunk)?;
                sizes.push(frame.len() as u32);
                frames.extend_from_slice(&frame);
            }
            piece = frames;
        }
        progress.stored_bytes += piece.len();
        Ok(Some(piece.into()))
    }
}

fn corrupt(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the local segment is corrupt: {cause}"))
}

/// The body of an object that is in memory.
struct Pieces(Mutex<std::vec::IntoIter<Bytes>>);

pub(super) fn pieces_body(pieces: Vec<Bytes>) -> Arc<dyn ObjectBody> {
    Arc::new(Pieces(Mutex::new(pieces.into_iter())))
}

impl ObjectBody for Pieces {
    fn next_piece(&self) -> io::Result<Option<Bytes>> {
        Ok(self.0.lock().find(|piece| !piece.is_empty()))
    }

    fn is_in_memory(&self) -> bool {
        true
    }
}
