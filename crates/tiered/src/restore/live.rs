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

    /// Returns the retained offsets of `segment` that are in the leader's lineage.
    fn retained(&self, segment: &RemoteSegment) -> Option<Range<i64>> {
        let (start, mut next) = (segment.start.0.max(self.log_start), segment.end.0 + 1);
        // A leader that has lost its log has no lineage, and continues from the remote segments.
        if self.end == 0 {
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
        let state = |it: &Examined<'_>| self.known.get(it.stored.id).map(|known| known.state);
        let retained = |it: &Examined<'_>| self.leader.retained(it.intact()?);
        let remote_gaps = |added: &[&Examined<'_>]| {
            let known = self.finished().filter_map(|segment| self.leader.retained(segment));
            let held = known.chain(added.iter().filter_map(|it| retained(it)));
            Gaps::of(self.leader.log_start..self.leader.local_start, held)
        };
        let unknown = || self.examined.iter().filter(|it| state(it).is_none());
        let is_whole = |it: &Examined<'_>| {
            retained(it).zip(it.intact()).is_some_and(|(held, it)| held.end > it.end.0)
        };
        // Beyond its end, the leader may yet append other records in the same epoch.
        let is_settled = |it: &&Examined<'_>| {
            self.leader.end == 0 || it.intact().is_some_and(|it| it.end.0 < self.leader.end)
        };
        let (mut added, partial): (Vec<_>, Vec<_>) =
            unknown().filter(is_settled).partition(|it| is_whole(it));
        // A started copy that fills no gap is the leader's to finish or to delete.
        let gaps = remote_gaps(&added);
        let started =
            self.examined.iter().filter(|it| state(it) == Some(SegmentState::CopyStarted));
        added.extend(
            started
                .chain(partial)
                .filter(|it| retained(it).is_some_and(|held| gaps.overlap(&held))),
        );
        added.sort_by_key(|it| Reverse(it.intact().map(rank)));

        let (gaps, mut findings) = (remote_gaps(&added), Findings::default());
        for broken in self.examined.iter().filter(|it| it.intact().is_none()) {
            let offsets = extent(broken, &self.examined);
            let is_served = state(broken) == Some(SegmentState::CopyFinished)
                && offsets.end > self.leader.log_start;
            // An incomplete segment may have been finished after the listing; see `unconfirmed`.
            if gaps.overlap(&offsets) || (is_served && broken.stored.is_complete()) {
                findings.damage.extend(broken.defects.iter().cloned());
            }
        }
        findings
            .damage
            .extend(gaps.0.iter().map(|gap| format!("{} are in no intact segment", show(gap))));
        let foreign =
            unknown().filter_map(Examined::intact).filter(|it| self.leader.excludes(it)).count();
        if foreign > 0 && self.has_lost_history() {
            findings.damage.push(format!(
                "the log has started over without {foreign} segment(s); read them with --as"
            ));
        } else {
            let diverging = unknown().filter(|it| !is_whole(it)).filter_map(Examined::intact);
            let kept = diverging.filter(|it| it.end.0 >= self.leader.log_start);
            findings.notes.extend(describe_unattached(kept));
        }
        (added, findings)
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
        let local_start = if self.leader.end == 0 { i64::MAX } else { self.leader.local_start };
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
