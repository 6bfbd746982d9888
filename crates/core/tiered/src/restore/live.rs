//! Compares the stored segments of a partition with the metadata and the leader of a running cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::Uuid;
use ottla_protocol::ids::Offset;

use super::chain::{Findings, extent, rank};
use super::coverage::{Gaps, show};
use super::examine::Examined;
use super::history::{Claim, describe_unattached};
use crate::{RemoteLog, RemoteSegment, SegmentState};

/// A leader's log, as a client can see it.
#[derive(Debug, Clone, Default)]
pub struct LeaderLog {
    /// The log start offset.
    pub log_start: i64,
    /// The first offset on the local disk.
    pub local_start: i64,
    /// The high watermark.
    pub end: i64,
    /// The end offsets of those queried leader epochs that the log has.
    pub epoch_ends: BTreeMap<i32, i64>,
}

/// A partition of a tiered topic.
#[derive(Debug)]
pub struct LivePartition<'a> {
    /// The leader's log.
    pub leader: LeaderLog,
    /// The segments in the metadata.
    pub known: RemoteLog,
    /// The stored segments that the cluster has not deleted, by base offset.
    pub examined: Vec<Examined<'a>>,
}

impl LeaderLog {
    /// Whether `segment` has retained offsets, but the leader has other records at all of them.
    pub fn excludes(&self, segment: &RemoteSegment) -> bool {
        segment.end.0 >= self.log_start && self.retained(segment).is_none()
    }

    /// Whether the leader has no committed record: it is new, or has lost its whole log.
    const fn is_blank(&self) -> bool {
        self.end == 0
    }

    /// Returns the retained offsets of `segment` that are in the leader's lineage.
    fn retained(&self, segment: &RemoteSegment) -> Option<Range<i64>> {
        let (start, mut next) = (segment.start.0.max(self.log_start), segment.end.0 + 1);
        // A leader that has lost its log has no lineage, and continues from the remote segments.
        if self.is_blank() {
            return Some(start..next);
        }
        for entry in segment.epochs.iter().rev() {
            let end = self.epoch_ends.get(&entry.epoch.0).map_or(0, |end| next.min(*end));
            if start.max(entry.start_offset.0) < end {
                return Some(start..end);
            }
            next = next.min(entry.start_offset.0);
        }
        None
    }
}

impl<'a> LivePartition<'a> {
    /// Returns the segments that the metadata should name as finished but does not, the highest rank first.
    pub fn forgotten(&self) -> (Vec<&Examined<'a>>, Findings) {
        let added = self.segments_to_add();
        let findings = self.findings_after_adding(&added);
        (added, findings)
    }

    fn segments_to_add(&self) -> Vec<&Examined<'a>> {
        let settled = self.unknown().filter(|examined| self.is_settled(examined));
        let (mut added, partial): (Vec<_>, Vec<_>) =
            settled.partition(|examined| self.is_wholly_in_lineage(examined));
        // A started copy that fills no gap is the leader's to finish or to delete.
        let gaps = self.remote_gaps(&added);
        let fills_gap = |examined: &Examined<'_>| {
            self.retained_offsets(examined).is_some_and(|held| gaps.overlap(&held))
        };
        let started = self
            .examined
            .iter()
            .filter(|examined| self.state_of(examined) == Some(SegmentState::CopyStarted));
        added.extend(started.chain(partial).filter(|examined| fills_gap(examined)));
        added.sort_by_key(|examined| Reverse(examined.intact().map(rank)));
        added
    }

    /// Describes the damage that remains once the metadata names the segments `added`.
    fn findings_after_adding(&self, added: &[&Examined<'_>]) -> Findings {
        let gaps = self.remote_gaps(added);
        let mut findings = Findings::default();
        for broken in self.examined.iter().filter(|examined| examined.intact().is_none()) {
            let offsets = extent(broken, &self.examined);
            let is_served = self.state_of(broken) == Some(SegmentState::CopyFinished)
                && offsets.end > self.leader.log_start;
            // An incomplete segment may have been finished after the listing; see `unconfirmed`.
            if gaps.overlap(&offsets) || (is_served && broken.stored.is_complete()) {
                findings.damage.extend(broken.defects.iter().cloned());
            }
        }
        for gap in &gaps.0 {
            findings.damage.push(format!("{} are in no intact segment", show(gap)));
        }
        let intact_unknown = self.unknown().filter_map(Examined::intact);
        let foreign = intact_unknown.filter(|segment| self.leader.excludes(segment)).count();
        if foreign > 0 && self.has_lost_history() {
            findings.damage.push(format!(
                "the log has started over without {foreign} segment(s); read them with --as"
            ));
        } else {
            let diverging = self.unknown().filter(|examined| !self.is_wholly_in_lineage(examined));
            let kept = diverging
                .filter_map(Examined::intact)
                .filter(|segment| segment.end.0 >= self.leader.log_start);
            findings.notes.extend(describe_unattached(kept));
        }
        findings
    }

    /// Returns the stored segments that the metadata does not name.
    fn unknown(&self) -> impl Iterator<Item = &Examined<'a>> {
        self.examined.iter().filter(|examined| self.state_of(examined).is_none())
    }

    /// Returns the state that the metadata has for a stored segment.
    fn state_of(&self, examined: &Examined<'_>) -> Option<SegmentState> {
        self.known.get(examined.stored.id).map(|known| known.state)
    }

    /// Returns the retained offsets of an intact segment that are in the leader's lineage.
    fn retained_offsets(&self, examined: &Examined<'_>) -> Option<Range<i64>> {
        self.leader.retained(examined.intact()?)
    }

    /// Whether a segment is intact, and the leader's lineage includes it up to its last offset.
    fn is_wholly_in_lineage(&self, examined: &Examined<'_>) -> bool {
        let Some(segment) = examined.intact() else { return false };
        self.leader.retained(segment).is_some_and(|held| held.end > segment.end.0)
    }

    /// Whether the leader can no longer contradict a segment. Beyond its high watermark, the leader may yet append
    /// other records in the same epoch.
    fn is_settled(&self, examined: &Examined<'_>) -> bool {
        self.leader.is_blank()
            || examined.intact().is_some_and(|segment| segment.end.0 < self.leader.end)
    }

    /// Returns the offsets below the leader's local log that neither a finished segment nor one of `added` holds.
    fn remote_gaps(&self, added: &[&Examined<'_>]) -> Gaps {
        let in_finished = self.finished().filter_map(|segment| self.leader.retained(segment));
        let in_added = added.iter().filter_map(|examined| self.retained_offsets(examined));
        Gaps::of(self.leader.log_start..self.leader.local_start, in_finished.chain(in_added))
    }

    /// Returns the segments that the cluster serves, but of which the listing lacks an object.
    pub fn unconfirmed(&self) -> impl Iterator<Item = &RemoteSegment> {
        let complete = self.examined.iter().filter(|it| it.stored.is_complete());
        let complete: BTreeSet<_> = complete.map(|it| it.stored.id).collect();
        self.served().filter(move |it| !complete.contains(&it.id))
    }

    /// Returns the segments from which the leader serves retained offsets, or will once it deletes its own.
    pub fn served(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.finished().filter(|it| {
            self.leader.retained(it).is_some_and(|held| {
                !self.known.is_replaced(it, held, |later| Some(self.leader.retained(later)?.end))
            })
        })
    }

    /// Describes the offsets that are neither local nor in a segment that the metadata names.
    pub fn unnamed_offsets(&self) -> Vec<String> {
        let held = self.finished().filter_map(|segment| self.leader.retained(segment));
        Gaps::of(self.leader.log_start..self.leader.local_start, held).0.iter().map(show).collect()
    }

    /// Returns the intact segments with offsets that have the leader's epochs.
    pub fn claims(&self) -> impl Iterator<Item = Claim<'_>> {
        let intact = self.examined.iter().filter_map(Examined::intact);
        intact
            .filter_map(|segment| Some(Claim { segment, offsets: self.leader.retained(segment)? }))
    }

    /// Returns the ids of the stored segments with retained offsets that no intact, finished segment holds.
    pub fn irreplaceable(&self) -> BTreeSet<Uuid> {
        let finished: BTreeSet<_> = self.finished().map(|segment| segment.id).collect();
        let served = self
            .examined
            .iter()
            .filter_map(Examined::intact)
            .filter(|it| finished.contains(&it.id));
        let held = served.filter_map(|segment| self.leader.retained(segment));
        let gaps = Gaps::of(self.leader.log_start..i64::MAX, held);
        let local_start = if self.leader.is_blank() { i64::MAX } else { self.leader.local_start };
        let has_lost_history = self.has_lost_history();
        let is_needed = |it: &&Examined<'_>| match &it.segment {
            Some(segment) if has_lost_history && self.leader.excludes(segment) => true,
            Some(segment) => self.leader.retained(segment).is_some_and(|held| gaps.overlap(&held)),
            None => gaps.overlap(&(it.stored.start..local_start)),
        };
        self.examined.iter().filter(is_needed).map(|it| it.stored.id).collect()
    }

    /// Whether the leader lacks even the first retained record in the store, as after the loss of its whole log.
    fn has_lost_history(&self) -> bool {
        let first = self
            .examined
            .iter()
            .filter_map(Examined::intact)
            .filter(|it| it.end.0 >= self.leader.log_start)
            .map(|it| it.start)
            .min();
        let mut earliest =
            self.examined.iter().filter_map(Examined::intact).filter(|it| Some(it.start) == first);
        earliest.any(|it| self.leader.excludes(it))
    }

    /// Returns the readable segments in the metadata that end at or above the log start offset.
    pub fn finished(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.known.finished_from(Offset(self.leader.log_start)).map(|segment| &**segment)
    }
}
