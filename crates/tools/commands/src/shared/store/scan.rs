//! Downloads and checks the manifests, and optionally all objects, of stored segments.

use std::cell::{Cell, RefCell};
use std::io::IsTerminal;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::Uuid;
use ottla_tiered::restore::{
    Contents, Examined, Head, Part, Replay, StoredSegment, head_candidates,
};
use tokio::sync::Semaphore;

use super::bucket::Bucket;
use crate::failure::{Outcome, print_error};
use crate::io::progress::Progress;

/// The most segments that are examined at once, and the most that are verified at once.
const SEGMENTS_MAX: usize = 32;
const VERIFIED_MAX: usize = 6;
/// Without a terminal, progress is a line for this many segments.
const SEGMENTS_PER_LINE: u64 = 1000;

/// The examination of one topic.
pub(crate) struct Scan<'a> {
    pub(crate) bucket: &'a Bucket,
    topic_id: Uuid,
    pub(crate) verifies: bool,
    slots: Semaphore,
    name: &'a str,
    total: u64,
    done: Cell<u64>,
    progress: RefCell<Progress>,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(bucket: &'a Bucket, topic_id: Uuid, verifies: bool) -> Self {
        let topic = bucket.inventory.topics.get(&topic_id);
        let total = topic.map_or(0, |topic| topic.segments().count() as u64);
        Self {
            bucket,
            topic_id,
            verifies,
            slots: Semaphore::new(if verifies { VERIFIED_MAX } else { SEGMENTS_MAX }),
            name: topic.map_or("", |topic| &topic.name),
            total,
            done: Cell::new(0),
            progress: RefCell::new(Progress::of_segments(total)),
        }
    }

    /// Examines those segments of a partition that the cluster has not deleted.
    pub(crate) async fn partition(
        &self,
        index: i32,
        replay: &Replay,
    ) -> Outcome<Vec<Examined<'a>>> {
        let stored = self.bucket.inventory.segments(self.topic_id, index);
        self.examine(stored.filter(|it| !replay.is_deleted(it.id))).await
    }

    /// Examines segments and keeps their order. Omits those that were deleted after the listing.
    pub(crate) async fn examine(
        &self,
        stored: impl Iterator<Item = &'a StoredSegment>,
    ) -> Outcome<Vec<Examined<'a>>> {
        let checks = stream::iter(stored).map(async |stored| {
            let _slot = self.slots.acquire().await;
            self.examine_one(stored).await.inspect(|_| self.advance())
        });
        let examined: Vec<_> = checks.buffered(SEGMENTS_MAX).try_collect().await?;
        Ok(examined.into_iter().flatten().collect())
    }

    /// Finds the best segment from which a leader can continue, and marks the better ones as corrupt.
    pub(crate) async fn head(&self, examined: &mut [Examined<'a>]) -> Outcome<Option<Head>> {
        for candidate in head_candidates(examined) {
            let contents =
                self.manifest(candidate.stored).await?.and_then(|(_, contents)| contents);
            let key = candidate.stored.key(Part::Indexes);
            let indexes = self
                .bucket
                .get(key.clone(), 0..contents.as_ref().map_or(0, Contents::index_bytes))
                .await?;
            match contents.zip(indexes).map(|(contents, indexes)| contents.head(&indexes)) {
                Some(Ok(head)) => return Ok(Some(head)),
                Some(Err(cause)) => candidate.mark_corrupt(Part::Indexes, &cause),
                None => candidate
                    .defects
                    .push(format!("{key} or its manifest was deleted during the restore")),
            }
        }
        Ok(None)
    }

    /// Reads a manifest; `None` if it was deleted after the listing. The contents are `None` if the segment has a
    /// defect: a missing object, an unreadable manifest or a wrong size.
    pub(crate) async fn manifest(
        &self,
        stored: &'a StoredSegment,
    ) -> Outcome<Option<(Examined<'a>, Option<Contents>)>> {
        let Some(size) = stored.size(Part::Manifest) else {
            return Ok(Some(Examined::new(stored, None)));
        };
        let json = self
            .bucket
            .get_whole(stored.key(Part::Manifest), size, Contents::MANIFEST_BYTES_MAX)
            .await?;
        Ok(json.map(|json| Examined::new(stored, Some(&json))))
    }

    async fn examine_one(&self, stored: &'a StoredSegment) -> Outcome<Option<Examined<'a>>> {
        let Some((mut examined, contents)) = self.manifest(stored).await? else { return Ok(None) };
        if !self.verifies {
            return Ok(Some(examined));
        }
        let Some(contents) = contents else { return Ok(Some(examined)) };
        let indexes = self.bucket.get(stored.key(Part::Indexes), 0..contents.index_bytes()).await?;
        match indexes.map(|indexes| contents.check_indexes(&indexes)) {
            Some(Ok(())) => {}
            Some(Err(cause)) => examined.mark_corrupt(Part::Indexes, &cause),
            None => return Ok(None),
        }
        let mut check = contents.manifest.log_check(&contents.segment);
        while let Some(range) = check.next_range() {
            let Some(bytes) = self.bucket.get(stored.key(Part::Log), range).await? else {
                return Ok(None);
            };
            if let Err(cause) = check.feed(bytes) {
                examined.mark_corrupt(Part::Log, &cause);
                break;
            }
        }
        Ok(Some(examined))
    }

    fn advance(&self) {
        let done = self.done.get() + 1;
        self.done.set(done);
        self.progress.borrow_mut().set(done);
        if done.is_multiple_of(SEGMENTS_PER_LINE) && !std::io::stderr().is_terminal() {
            print_error(format_args!(
                "ottla: {}: checked {done} of {} segments",
                self.name, self.total
            ));
        }
    }
}

impl Drop for Scan<'_> {
    fn drop(&mut self) {
        self.progress.get_mut().finish();
    }
}
