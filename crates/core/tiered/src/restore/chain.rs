//! Selects the segments that form a partition's log, and tells damage from harmless leftovers.
//!
//! A gap never exposes an aborted record. An abort is indexed in the segment of its marker, so later records do
//! not depend on the gap, and a broker does not serve earlier ones while its search for aborts ends in the gap.
//! A corrupt segment with a readable manifest is therefore attached: its index of aborts may still be usable.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::catalog::TopicRecord;
use super::coverage::{Gaps, show};
use super::examine::Examined;
use super::history::{Claim, describe_unattached};
use super::inventory::Part;
use crate::layout::cluster::PartitionOffsets;
use crate::{Lineage, RemoteSegment};

/// The segment from whose end a restored partition continues.
#[derive(Debug, Clone)]
pub struct Head {
    /// The segment.
    pub segment: RemoteSegment,
    /// The history of the leader that copied it.
    pub lineage: Lineage,
    /// The highest producer id in its snapshot, or 0.
    pub producer_id_max: i64,
    /// The first offset of each open transaction, by producer id.
    pub open_transactions: BTreeMap<i64, i64>,
}

/// A partition's expected offsets, according to the catalog.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    /// The latest leader's offsets.
    pub offsets: Option<PartitionOffsets>,
    /// Whether the retention cannot explain absent first segments.
    pub keeps_everything: bool,
}

/// Messages for the operator.
#[derive(Debug, Default)]
pub struct Findings {
    /// Missing or corrupt objects, and the offsets that are lost with them.
    pub damage: Vec<String>,
    /// Facts that need no repair.
    pub notes: Vec<String>,
}

/// The restorable log of one partition.
#[derive(Debug, Default)]
pub struct Chain<'a> {
    /// The last segment; `None` if the partition is empty.
    pub head: Option<Head>,
    /// The segments to attach, the head first.
    pub segments: Vec<Examined<'a>>,
    /// The log start offset, and the offset after the head.
    pub offsets: Range<i64>,
    /// The offsets that should be in the store, but are in no intact segment.
    pub missing: Vec<Range<i64>>,
    /// The offsets that existed when the catalog was written, and were never copied.
    pub uncopied: Range<i64>,
    /// The highest leader epoch in the catalog and in any manifest.
    pub leader_epoch_max: i32,
    /// The log's missing offsets and corrupt objects, as messages.
    pub findings: Findings,
}

/// Orders segments as brokers do when they choose a head.
pub fn rank(segment: &RemoteSegment) -> (LeaderEpoch, Offset) {
    (segment.last_epoch(), segment.end)
}

/// Returns the intact segments, the best head first.
pub fn head_candidates<'a, 'b>(examined: &'b mut [Examined<'a>]) -> Vec<&'b mut Examined<'a>> {
    let mut intact: Vec<_> = examined.iter_mut().filter(|it| it.intact().is_some()).collect();
    intact.sort_by_key(|it| Reverse(it.intact().map(rank)));
    intact
}

impl Head {
    /// Returns the offsets of `segment` from `log_start` on that have this head's leader epochs.
    pub fn claim<'a>(&self, segment: &'a RemoteSegment, log_start: i64) -> Option<Claim<'a>> {
        let start =
            segment.start.max(self.lineage.log_start).0.max(log_start.min(self.segment.end.0));
        let offsets = start..self.lineage.shared_end(segment)?.0 + 1;
        (!offsets.is_empty()).then_some(Claim { segment, offsets })
    }
}

impl Expected {
    /// Looks up a partition with the segments `examined`.
    pub fn of(topic: &TopicRecord<'_>, index: i32, examined: &[Examined<'_>]) -> Self {
        let limit = |key| topic.setting(key).map_or(0, |value| value.parse::<i64>().unwrap_or(0));
        let intact = || examined.iter().filter_map(Examined::intact);
        let oldest = intact().map(|segment| segment.max_timestamp.0).min();
        let age_ms = topic
            .described_ms()
            .zip(oldest)
            .map_or(i64::MAX, |(now, oldest)| now.saturating_sub(oldest));
        let bytes: i64 = intact().map(|segment| i64::from(segment.size_bytes)).sum();
        // Retention may have run after the last catalog, but hardly on a log that is far from its limits.
        let is_far = |value, limit: i64| limit < 0 || value < limit / 2;
        let keeps_everything =
            is_far(age_ms, limit("retention.ms")) && is_far(bytes, limit("retention.bytes"));
        Self { offsets: topic.offsets(index).cloned(), keeps_everything }
    }
}

impl<'a> Chain<'a> {
    /// Plans a partition's log. `head` is one of `examined`.
    pub fn plan(
        mut examined: Vec<Examined<'a>>,
        head: Option<Head>,
        expected: impl std::borrow::Borrow<Expected>,
    ) -> Self {
        let expected = expected.borrow();
        examined.sort_by_key(|it| it.stored.start);
        let survey = Survey::new(&examined, head.as_ref(), expected);
        let mut findings = Findings::default();
        let mut is_start_lost = expected.keeps_everything && expected.offsets.is_some();
        for broken in examined.iter().filter(|it| it.intact().is_none()) {
            let extent = extent(broken, &examined);
            if let Some(cause) = survey.excuse(broken, &extent) {
                findings.notes.push(format!("ignored {cause}: {}", broken.defects.join("; ")));
            } else {
                is_start_lost |= extent.start < survey.offsets.start || head.is_none();
                findings.damage.extend(broken.defects.iter().cloned());
            }
        }
        let missing = survey.report_gaps(is_start_lost, &mut findings);
        let described = examined.iter().filter_map(|it| it.segment.as_ref()?.epochs.last());
        let epochs = described.map(|entry| entry.epoch.0);
        let leader_epoch_max =
            epochs.chain(expected.offsets.as_ref().map(|it| it.leader_epoch)).max().unwrap_or(0);
        let diverging = examined.iter().filter_map(Examined::intact).filter(|it| {
            it.end.0 >= survey.offsets.start
                && head.as_ref().is_some_and(|head| !head.lineage.contains(it))
        });
        findings.notes.extend(describe_unattached(diverging));
        examined.retain(|it| survey.attaches(it));
        examined.sort_by_key(|it| Reverse(it.segment.as_ref().map(rank)));
        let Survey { offsets, uncopied, .. } = survey;
        if !uncopied.is_empty() {
            findings.notes.push(format!("{} were never copied", show(&uncopied)));
        }
        if head.is_none() {
            findings
                .notes
                .push(format!("it has no usable segment, and restarts at offset {}", offsets.end));
        }
        if let Some((head, leader)) = head.as_ref().zip(expected.offsets.as_ref())
            && leader.leader_epoch > head.segment.last_epoch().0
            && leader.high_watermark < offsets.end
        {
            findings.damage.push(format!("the last leader's log ended at offset {}, so the segments hold records that it had lost or replaced", leader.high_watermark));
        }
        Self { head, segments: examined, offsets, missing, uncopied, leader_epoch_max, findings }
    }
}

/// The intact offsets of a partition, compared with the expected ones.
struct Survey<'a> {
    head: Option<&'a Head>,
    has_catalog: bool,
    /// The highest log start offset on record.
    log_start: i64,
    offsets: Range<i64>,
    uncopied: Range<i64>,
    gaps: Gaps,
}

impl<'a> Survey<'a> {
    fn new(examined: &[Examined<'_>], head: Option<&'a Head>, expected: &Expected) -> Self {
        let reported_start = expected.offsets.as_ref().map_or(0, |it| it.log_start.max(0));
        let (first, end) =
            head.map_or((0, reported_start), |it| (it.lineage.log_start.0, it.lineage.log_end.0));
        let log_start = first.max(reported_start);
        // A leader before the head's may have had records that an unclean election discarded.
        let epoch = head.map_or(-1, |head| head.segment.last_epoch().0);
        let reported =
            expected.offsets.clone().filter(|it| it.leader_epoch >= epoch).unwrap_or_default();
        let copied_end = end.max(reported.copied_end);
        let held = examined.iter().filter_map(|it| shared(head?, it.intact()?));
        let gaps = Gaps::of(log_start..copied_end, held);
        let leading = gaps.0.first().filter(|gap| gap.start == log_start);
        let start = leading.map_or(log_start, |gap| gap.end).min(end);
        Self {
            head,
            has_catalog: expected.offsets.is_some(),
            log_start,
            offsets: start..end,
            uncopied: copied_end.max(log_start)..reported.high_watermark,
            gaps,
        }
    }

    /// Returns why the log does not need a segment with a missing or corrupt object.
    fn excuse(&self, broken: &Examined<'_>, extent: &Range<i64>) -> Option<&'static str> {
        let has = |part| broken.stored.size(part).is_some();
        if extent.end <= self.log_start {
            return Some("a segment below the log start offset");
        }
        if !has(Part::Manifest) && !has(Part::Indexes) && extent.end <= self.offsets.start {
            return Some("an unfinished upload");
        }
        if self.gaps.overlap(extent) {
            return None;
        }
        if !has(Part::Manifest) {
            // The manifest follows the indexes at once, so only a catalog shows that it never existed.
            let may_be_lost =
                has(Part::Indexes) && !self.has_catalog && extent.start >= self.offsets.end;
            return (!may_be_lost).then_some("an unfinished upload");
        }
        (rank(broken.segment.as_ref()?) <= rank(&self.head?.segment))
            .then_some("a segment that others replace")
    }

    /// Describes the gaps, and returns those that are damage.
    fn report_gaps(&self, is_start_lost: bool, findings: &mut Findings) -> Vec<Range<i64>> {
        let mut missing = Vec::new();
        for gap in &self.gaps.0 {
            let (offsets, next) = (show(gap), gap.end);
            let effect = if next > self.offsets.end {
                "the log ends before them".to_owned()
            } else if next > self.offsets.start {
                format!(
                    "consumers stop there or, with read_committed, earlier, until they seek to offset {next}"
                )
            } else if is_start_lost {
                "the log starts after them".to_owned()
            } else {
                findings
                    .notes
                    .push(format!("{offsets} have no objects; retention may have deleted them"));
                continue;
            };
            findings.damage.push(format!("{offsets} are in no intact segment, so {effect}"));
            missing.push(gap.clone());
        }
        missing
    }

    fn attaches(&self, examined: &Examined<'_>) -> bool {
        let Some((head, segment)) = self.head.zip(examined.segment.as_ref()) else { return false };
        let Some(held) = shared(head, segment) else { return false };
        let retained = held.start.max(self.offsets.start)..held.end;
        // The head preserves the end offset even if all its records were deleted. It is the only segment of
        // its rank whose producer snapshot was checked, so a twin is attached only for its earlier records.
        segment.id == head.segment.id
            || match examined.intact() {
                Some(_) if rank(segment) == rank(&head.segment) => {
                    retained.start < head.segment.start.0
                }
                Some(_) => !retained.is_empty(),
                None => rank(segment) < rank(&head.segment) && self.gaps.overlap(&retained),
            }
    }
}

/// Returns the offsets of `segment` that are in the head's lineage, unless brokers would prefer it to the head.
fn shared(head: &Head, segment: &RemoteSegment) -> Option<Range<i64>> {
    if rank(segment) > rank(&head.segment) {
        return None;
    }
    let end = head.lineage.shared_end(segment)?;
    Some(segment.start.0..end.0 + 1)
}

/// Returns a segment's offsets. Without a manifest, it is taken to reach the next of `all`, which is sorted.
pub(super) fn extent(examined: &Examined<'_>, all: &[Examined<'_>]) -> Range<i64> {
    let start = examined.stored.start;
    let next = all.get(all.partition_point(|other| other.stored.start <= start));
    let end = examined.segment.as_ref().map(|segment| segment.end.0 + 1);
    start..end.or(next.map(|next| next.stored.start)).unwrap_or(i64::MAX)
}
