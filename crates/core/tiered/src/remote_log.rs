//! The remote segments of one partition.

use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Offset;

use crate::{Lineage, MetadataEvent, RemoteSegment, SegmentState, SegmentUpdate};

/// The result of replaying a partition's metadata events. A clone is cheap and does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteLog {
    /// By end offset and id. Segments overlap, because each replica rolls at its own offsets.
    segments: OrdMap<(Offset, Uuid), Arc<RemoteSegment>>,
    ends: OrdMap<Uuid, Offset>,
    /// The largest `end - start` of any segment so far, which bounds the search for an offset.
    span_max: i64,
    deleted_through: Offset,
}

/// A readable segment, as one replica sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The last offset of the segment that is in the replica's lineage. Later records must not be served.
    pub end: Offset,
}

impl Default for RemoteLog {
    fn default() -> Self {
        Self::restore([], Offset::NONE)
    }
}

impl RemoteLog {
    /// Rebuilds the state that [`RemoteLog::segments`] and [`RemoteLog::deleted_through`] returned.
    pub(crate) fn restore(
        segments: impl IntoIterator<Item = RemoteSegment>,
        deleted_through: Offset,
    ) -> Self {
        let mut log =
            Self { segments: OrdMap::new(), ends: OrdMap::new(), span_max: 0, deleted_through };
        segments.into_iter().for_each(|segment| log.insert(segment));
        log
    }

    /// Applies an event. As in Kafka, a repeated or invalid transition and an update of an unknown segment
    /// change nothing: a former leader may write them at any time.
    pub(crate) fn apply(&mut self, event: MetadataEvent) {
        match event {
            MetadataEvent::Add(segment) => {
                if segment.state == SegmentState::CopyStarted && self.get(segment.id).is_none() {
                    self.insert(segment);
                }
            }
            MetadataEvent::Update(update) => self.update(update),
        }
    }

    fn insert(&mut self, segment: RemoteSegment) {
        self.span_max = self.span_max.max(segment.end.0.saturating_sub(segment.start.0));
        self.ends.insert(segment.id, segment.end);
        self.segments.insert((segment.end, segment.id), Arc::new(segment));
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        if let Some(end) = self.ends.remove(&id) {
            self.segments.remove(&(end, id));
        }
    }

    fn update(&mut self, update: SegmentUpdate) {
        let known = self.get(update.id).filter(|known| known.state.may_become(update.state));
        let Some(known) = known.cloned() else { return };
        if known.state == SegmentState::CopyFinished {
            self.deleted_through = self.deleted_through.max(known.end);
        }
        if update.state == SegmentState::DeleteFinished {
            return self.remove(known.id);
        }
        self.insert(RemoteSegment {
            broker: update.broker,
            event_time: update.event_time,
            custom_metadata: update.custom_metadata.or_else(|| known.custom_metadata.clone()),
            state: update.state,
            ..RemoteSegment::clone(&known)
        });
    }

    /// Returns the segment with this id, unless its deletion has finished.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.segments.get(&(*self.ends.get(&id)?, id))
    }

    /// Returns the segments in every state, by end offset.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> {
        self.segments.values()
    }

    /// Returns the segments in every state that end at or above `offset`, by end offset.
    pub(crate) fn segments_from(
        &self,
        offset: Offset,
    ) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments.range((offset, Uuid::ZERO)..).map(|(_, segment)| segment)
    }

    /// Returns the segments in every state that precede an end offset and id, the last first.
    pub(crate) fn segments_before(
        &self,
        bound: (Offset, Uuid),
    ) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments.range(..bound).rev().map(|(_, segment)| segment)
    }

    /// Returns the readable segments that end at or above `offset`, by end offset.
    pub fn finished_from(&self, offset: Offset) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments_from(offset).filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// Returns the number of segments in every state.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.segments.len()
    }

    /// Whether no segment remains.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns the largest end offset of a readable segment whose deletion has begun, or -1.
    #[must_use]
    pub const fn deleted_through(&self) -> Offset {
        self.deleted_through
    }

    /// Finds a readable segment that holds the record that `lineage` has at `offset`.
    #[must_use]
    pub fn find(&self, offset: Offset, lineage: &Lineage) -> Option<Located> {
        self.holding(offset).filter(|segment| !self.is_repeated(segment, offset)).find_map(
            |segment| {
                let end = lineage.shared_end(segment).filter(|end| *end >= offset)?;
                Some(Located { segment: Arc::clone(segment), end })
            },
        )
    }

    /// Whether a later copy has the same records from `offset` on. The earlier one may be missing in the store.
    pub(crate) fn is_repeated(&self, segment: &RemoteSegment, offset: Offset) -> bool {
        let mut same_end =
            self.finished_from(segment.end).take_while(|other| other.end == segment.end);
        same_end.any(|other| {
            other.event_time > segment.event_time
                && other.start <= offset
                && other.last_epoch() == segment.last_epoch()
        })
    }

    /// Whether later copies, with any boundaries, hold the `offsets` of `segment`. `held_end` returns the offset
    /// after a copy's last one in the lineage.
    pub(crate) fn is_replaced(
        &self,
        segment: &RemoteSegment,
        offsets: Range<i64>,
        held_end: impl Fn(&RemoteSegment) -> Option<i64>,
    ) -> bool {
        let mut next = offsets.start;
        while next < offsets.end {
            let later_copies =
                self.holding(Offset(next)).filter(|copy| copy.event_time > segment.event_time);
            let Some(end) = later_copies.filter_map(|copy| held_end(copy)).max() else {
                return false;
            };
            if end <= next {
                return false;
            }
            next = end;
        }
        true
    }

    /// Returns the first local offset that is not in remote storage. Local retention may delete the offsets
    /// below it.
    ///
    /// Only segments that lie wholly in the lineage count, because a new follower starts from the producer
    /// snapshot at the end of one. Unlike Kafka's highest remote offset, the result never skips a gap.
    #[must_use]
    pub(crate) fn first_uncopied(&self, lineage: &Lineage) -> Offset {
        self.first_uncopied_among(lineage, |_| true)
    }

    /// Like [`RemoteLog::first_uncopied`], but only with the segments for which `counts` holds.
    pub(crate) fn first_uncopied_among(
        &self,
        lineage: &Lineage,
        counts: impl Fn(&RemoteSegment) -> bool,
    ) -> Offset {
        let mut next = lineage.local_start;
        while let Some(segment) =
            self.holding(next).find(|segment| counts(segment) && lineage.contains(segment))
        {
            next = segment.end.plus(1);
        }
        next
    }

    /// Returns the readable segments whose range includes `offset`, in any lineage.
    pub(crate) fn holding(&self, offset: Offset) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let last_end = offset.0.saturating_add(self.span_max);
        let near = self.finished_from(offset).take_while(move |segment| segment.end.0 <= last_end);
        near.filter(move |segment| segment.start <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{finished, lineage, segment};

    fn update(segment: &RemoteSegment, state: SegmentState) -> MetadataEvent {
        MetadataEvent::Update(segment.update(state, segment.broker, segment.event_time))
    }

    #[test]
    fn only_a_finished_copy_is_readable_and_a_late_event_does_not_revive_it() {
        let (segment, lineage) = (segment(0, 9, &[(0, 0)]), lineage(&[(0, 0)], [0, 0, 20]));
        let mut log = RemoteLog::default();
        for (event, is_readable) in [
            (MetadataEvent::Add(segment.clone()), false),
            (update(&segment, SegmentState::CopyFinished), true),
            (MetadataEvent::Add(segment.clone()), true),
            (update(&segment, SegmentState::DeleteFinished), true),
            (update(&segment, SegmentState::DeleteStarted), false),
            (update(&segment, SegmentState::CopyFinished), false),
            (update(&segment, SegmentState::DeleteFinished), false),
            (update(&segment, SegmentState::CopyFinished), false),
        ] {
            log.apply(event.clone());
            assert_eq!(log.find(Offset(5), &lineage).is_some(), is_readable, "{event:?}");
        }
        assert!(log.is_empty());
        assert_eq!(log.deleted_through(), Offset(9));
    }

    #[test]
    fn records_of_a_discarded_branch_are_neither_found_nor_count_as_copied() {
        let log = finished([segment(0, 9, &[(0, 0)]), segment(10, 29, &[(0, 10)])]);
        let lineage = lineage(&[(0, 0), (1, 15)], [0, 0, 40]);
        assert_eq!(log.find(Offset(12), &lineage).map(|found| found.end), Some(Offset(14)));
        assert_eq!(log.find(Offset(15), &lineage), None);
        assert_eq!(log.first_uncopied(&lineage), Offset(10));
    }

    #[test]
    fn copying_resumes_at_a_gap() {
        let log = finished([(0, 9), (5, 14), (20, 29)].map(|(a, b)| segment(a, b, &[(0, a)])));
        assert_eq!(log.first_uncopied(&lineage(&[(0, 0)], [0, 3, 40])), Offset(15));
    }

    #[test]
    fn only_later_copies_of_all_its_offsets_replace_a_segment() {
        let copy = |start, end, time| RemoteSegment {
            event_time: ottla_protocol::ids::Timestamp(time),
            ..segment(start, end, &[(0, start)])
        };
        for (start, time, is_replaced) in [(15, 3, true), (16, 3, false), (15, 0, false)] {
            let log = finished([copy(10, 19, 1), copy(8, 14, 2), copy(start, 22, time)]);
            assert_eq!(
                log.is_replaced(&copy(10, 19, 1), 10..20, |it| Some(it.end.0 + 1)),
                is_replaced,
                "{start} {time}"
            );
        }
    }

    #[test]
    fn the_later_of_two_copies_is_read() {
        let first = segment(0, 9, &[(0, 0)]);
        let again = RemoteSegment {
            event_time: ottla_protocol::ids::Timestamp(1),
            ..segment(2, 9, &[(0, 2)])
        };
        let (log, lineage) = (finished([first, again]), lineage(&[(0, 0)], [0, 10, 20]));
        let start = |offset| log.find(Offset(offset), &lineage).unwrap().segment.start.0;
        assert_eq!([start(1), start(2)], [0, 2]);
    }
}
