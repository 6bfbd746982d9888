//! Tells the histories of a partition apart.
//!
//! A cluster that continues from old state writes other records at offsets that the store already has. Leader
//! epochs separate the two histories only if a recovery has advanced them, and never show which came last. So the
//! caller compares the batches wherever segments overlap, and the operator decides every conflict.
//!
//! Where the segments of two histories end at the same offset, upload order links them, which assumes that they
//! did not run in turns. Without an overlap, only the catalog exposes a discarded history: by its epochs or, if
//! those were reused, by segments from over 3 s earlier that the leader did not know. A single such segment below
//! the high watermark passes for an unconfirmed copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::Uuid;

use super::coverage::show;
use crate::RemoteSegment;

/// A segment, and those of its offsets that have the leader epochs of the log to restore.
#[derive(Debug, Clone)]
pub struct Claim<'a> {
    /// The segment.
    pub segment: &'a RemoteSegment,
    /// The offsets; never empty.
    pub offsets: Range<i64>,
}

/// Offsets that two segments claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlap {
    /// The segments' ids.
    pub ids: [Uuid; 2],
    /// The offsets.
    pub offsets: Range<i64>,
}

/// The result of comparing the batches of an [`Overlap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// The batches are equal.
    Whole,
    /// The first batch is equal, so the histories diverge within the overlap.
    Start,
    /// Even the first batch differs.
    None,
}

/// The claims on a partition's offsets, and how they agree.
#[derive(Debug)]
pub struct Histories<'a> {
    /// By end offset.
    claims: Vec<Claim<'a>>,
    by_id: BTreeMap<Uuid, Claim<'a>>,
    agreements: BTreeMap<Uuid, BTreeMap<Uuid, Agreement>>,
    /// The lowest overlap whose batches differ.
    conflict: Option<Overlap>,
}

impl<'a> Histories<'a> {
    /// Collects the claims. The caller then compares all [`Self::overlaps`].
    pub fn new(claims: impl IntoIterator<Item = Claim<'a>>) -> Self {
        let mut claims: Vec<_> = claims.into_iter().collect();
        claims.sort_by_key(|claim| claim.offsets.end);
        let by_id = claims.iter().map(|claim| (claim.segment.id, claim.clone())).collect();
        Self { claims, by_id, agreements: BTreeMap::new(), conflict: None }
    }

    /// Returns each pair of claims that share offsets.
    pub fn overlaps(&self) -> Vec<Overlap> {
        let (mut overlaps, mut rest) = (Vec::new(), self.claims.as_slice());
        while let Some((last, earlier)) = rest.split_last() {
            let sharing = earlier.iter().rev().take_while(|it| it.offsets.end > last.offsets.start);
            overlaps.extend(sharing.map(|it| Overlap {
                ids: [it.segment.id, last.segment.id],
                offsets: it.offsets.start.max(last.offsets.start)..it.offsets.end,
            }));
            rest = earlier;
        }
        overlaps
    }

    /// Records the result of a comparison.
    pub fn record(&mut self, overlap: Overlap, agreement: Agreement) {
        let [one, other] = overlap.ids;
        self.agreements.entry(one).or_default().insert(other, agreement);
        self.agreements.entry(other).or_default().insert(one, agreement);
        if agreement != Agreement::Whole
            && self.conflict.as_ref().is_none_or(|it| overlap.offsets.start < it.offsets.start)
        {
            self.conflict = Some(overlap);
        }
    }

    /// Describes the lowest overlap whose batches differ.
    pub fn conflict(&self) -> Option<String> {
        let Overlap { ids: [one, other], offsets } = self.conflict.as_ref()?;
        Some(format!(
            "the segments {one} and {other} hold different records within {}",
            show(offsets)
        ))
    }

    /// Returns the offset below which all segments agree.
    pub fn undisputed_end(&self) -> i64 {
        self.conflict.as_ref().map_or(i64::MAX, |overlap| overlap.offsets.start)
    }

    /// Returns the segments that contradict one.
    pub fn rivals(&self, id: Uuid) -> impl Iterator<Item = Uuid> {
        self.compared(id).filter(|(_, agreement)| *agreement != Agreement::Whole).map(|(id, _)| id)
    }

    /// Returns the segments of the history that ends with `head`. It includes those of `named` that fit.
    ///
    /// # Errors
    /// Nothing shows which segment precedes another.
    pub fn follow(&self, head: Uuid, named: &BTreeSet<Uuid>) -> Result<BTreeSet<Uuid>, String> {
        let undisputed = self.claims.iter().filter(|it| it.offsets.end <= self.undisputed_end());
        let mut members: BTreeSet<_> = undisputed.map(|it| it.segment.id).collect();
        let span =
            self.claims.iter().map(|it| it.offsets.end - it.offsets.start).max().unwrap_or(0);
        let mut rivals: BTreeSet<Uuid> = BTreeSet::new();
        let mut inferred = Vec::new();
        let mut next = self.by_id.get(&head);
        while let Some(Claim { segment, offsets: Range { start, .. } }) = next {
            members.insert(segment.id);
            rivals.extend(self.rivals(segment.id));
            let reaching =
                self.claims.iter().skip(self.claims.partition_point(|it| it.offsets.end < *start));
            let candidates = reaching
                .take_while(|it| it.offsets.end - start < span)
                .filter(|it| it.offsets.start < *start && !rivals.contains(&it.segment.id));
            // An overlap was compared. Where segments only touch, the order of the uploads decides.
            let is_certain =
                |it: &Claim<'_>| it.offsets.end > *start || named.contains(&it.segment.id);
            let began = self.first_upload(segment, *start);
            next = candidates.max_by_key(|it| {
                (is_certain(it), it.segment.event_time.0 <= began, it.segment.event_time)
            });
            let is_disputed = *start > self.undisputed_end();
            if is_disputed
                && let Some(earlier) = next
                && !is_certain(earlier)
            {
                inferred.push(InferredLink {
                    earlier: earlier.segment,
                    later_id: segment.id,
                    later_upload_ms: began,
                });
            }
        }
        let interruptions: BTreeSet<_> =
            rivals.iter().filter_map(|id| Some(self.by_id.get(id)?.segment.event_time.0)).collect();
        for InferredLink { earlier, later_id: later, later_upload_ms } in inferred {
            let earlier_upload_ms = earlier.event_time.0;
            let is_out_of_order = earlier_upload_ms > later_upload_ms;
            let has_rival_between =
                || interruptions.range(earlier_upload_ms..later_upload_ms).next().is_some();
            if is_out_of_order || has_rival_between() {
                let ids = [earlier.id].into_iter().chain(self.rivals(earlier.id));
                return Err(format!(
                    "nothing shows whether segment {later} continues {}; if you know, name that segment too",
                    Vec::from_iter(ids.map(|id| id.to_string())).join(" or ")
                ));
            }
        }
        Ok(members)
    }

    /// Returns when any history first uploaded the batch that `segment` has at `offset`.
    fn first_upload(&self, segment: &RemoteSegment, offset: i64) -> i64 {
        let twins =
            self.compared(segment.id).filter(|(_, agreement)| *agreement != Agreement::None);
        let twins =
            twins.filter_map(|(id, _)| self.by_id.get(&id)).filter(|it| it.offsets.start == offset);
        twins.map(|it| it.segment.event_time.0).fold(segment.event_time.0, i64::min)
    }

    fn compared(&self, id: Uuid) -> impl Iterator<Item = (Uuid, Agreement)> {
        self.agreements.get(&id).into_iter().flatten().map(|(id, agreement)| (*id, *agreement))
    }
}

/// Two consecutive segments of a history, which only their upload order links.
struct InferredLink<'a> {
    earlier: &'a RemoteSegment,
    later_id: Uuid,
    /// When any history first uploaded the first batch of the later segment.
    later_upload_ms: i64,
}

/// Returns the segments after which the uploads went back to earlier offsets or ended, the latest first.
pub fn last_segments<'a>(
    segments: impl Iterator<Item = &'a RemoteSegment>,
) -> Vec<&'a RemoteSegment> {
    let mut segments: Vec<_> = segments.collect();
    segments.sort_by_key(|it| (it.event_time, it.end));
    let runs =
        segments.chunk_by(|one, next| one.start < next.start && next.start <= one.end.plus(1));
    runs.rev().filter_map(|run| run.last().copied()).collect()
}

/// Names the offsets of a partition's `segments` that its log does not include, and says how to read them.
pub fn describe_unattached<'a>(
    segments: impl Iterator<Item = &'a RemoteSegment>,
) -> Option<String> {
    let segments: Vec<_> = segments.collect();
    let last = segments.iter().max_by_key(|it| (it.event_time, it.end))?;
    let start = segments.iter().map(|it| it.start.0).min()?;
    let end = segments.iter().map(|it| it.end.0).max()?;
    Some(format!(
        "ignored {} segment(s) of other histories, with records within {}; to read the latest of those \
         histories, restore the topic with `--as NAME --history {}`",
        segments.len(),
        show(&(start..end.saturating_add(1))),
        last.id
    ))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;
    use ottla_testkit::Rng;

    use super::*;
    use crate::fixtures::segment;

    /// Each upload, with the whole log of its writer. A record is the number of the restore that wrote it.
    type Uploads = Vec<(RemoteSegment, Vec<u64>)>;

    /// Restores backups of any earlier history, always in the same leader epoch.
    fn draw(rng: &mut Rng) -> Uploads {
        let (mut uploads, has_equal_sizes) = (Uploads::new(), rng.chance(1, 2));
        for restore in 0..rng.between(2, 5) {
            let (mut start, mut log) = (0, Vec::new());
            if !uploads.is_empty() {
                let (active, records) = rng.pick(&uploads);
                start = active.start.0;
                log = records[..start as usize + rng.between(1, 3) as usize].to_vec();
            }
            for _ in 0..rng.between(1, 6) {
                let end = start + if has_equal_sizes { 5 } else { rng.between(4, 9) as i64 };
                log.resize(end as usize, restore);
                let (id, event_time) =
                    (Uuid::from_u128(rng.next_u64().into()), Timestamp(uploads.len() as i64));
                uploads.push((
                    RemoteSegment { id, event_time, ..segment(start, end - 1, &[(0, start)]) },
                    log.clone(),
                ));
                start = end;
            }
        }
        uploads
    }

    fn compared<'a>(uploads: &'a Uploads, head: &RemoteSegment) -> Histories<'a> {
        let claims = uploads.iter().map(|(segment, _)| Claim {
            segment,
            offsets: segment.start.0..segment.end.min(head.end).0 + 1,
        });
        let mut histories = Histories::new(claims.filter(|it| !it.offsets.is_empty()));
        for overlap in histories.overlaps() {
            let offsets = overlap.offsets.start as usize..overlap.offsets.end as usize;
            let [one, other] = overlap
                .ids
                .map(|id| &uploads.iter().find(|it| it.0.id == id).unwrap().1[offsets.clone()]);
            let agreement = match (one == other, one[0] == other[0]) {
                (true, _) => Agreement::Whole,
                (_, true) => Agreement::Start,
                _ => Agreement::None,
            };
            histories.record(overlap, agreement);
        }
        histories
    }

    #[test]
    fn every_history_is_found_whole_and_unmixed() {
        for seed in 0..2000 {
            let uploads = draw(&mut Rng::new(seed));
            for (head, log) in &uploads {
                let members = compared(&uploads, head).follow(head.id, &BTreeSet::new());
                let (members, mut held) =
                    (members.unwrap_or_else(|it| panic!("seed {seed}: {it}")), BTreeSet::new());
                for (segment, records) in uploads.iter().filter(|it| members.contains(&it.0.id)) {
                    assert!(
                        records.iter().zip(log).all(|(one, other)| one == other),
                        "seed {seed}"
                    );
                    held.extend(segment.start.0..=segment.end.min(head.end).0);
                }
                assert_eq!(held.len(), log.len(), "seed {seed}");
            }
        }
    }

    #[test]
    fn another_history_does_not_replace_a_lost_segment() {
        let upload = |(restore, start): (u64, i64)| {
            let event_time = Timestamp(100 * restore as i64 + start);
            let id = Uuid::from_u128(event_time.0 as u128);
            (
                RemoteSegment { id, event_time, ..segment(start, start + 9, &[(0, start)]) },
                vec![restore; 30],
            )
        };
        let uploads = [(0, 0), (0, 10), (1, 0), (1, 20)].map(upload).to_vec();
        let (head, foreign) = (&uploads[3].0, uploads[1].0.id);
        let histories = compared(&uploads, head);
        assert!(
            histories.follow(head.id, &BTreeSet::new()).unwrap_err().contains(&foreign.to_string())
        );
        assert!(histories.follow(head.id, &[foreign].into()).unwrap().contains(&foreign));
    }
}
