//! Reduces a partition's stored segments to one history, or describes their conflict.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use ottla_protocol::Uuid;
use ottla_tiered::RemoteSegment;
use ottla_tiered::restore::{
    Chain, Examined, Expected, Head, Histories, LivePartition, TopicRecord, describe_unattached,
    last_segments,
};

use super::super::compare::Comparer;
use super::{Args, Restore};
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::shared::store::scan::Scan;
use crate::time::show_millis;

/// The most histories that a conflict offers.
const OFFERS_MAX: usize = 5;

/// A value of `--history`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Latest,
    Segment(Uuid),
}

/// The stored segments of a partition that no cluster serves here.
struct Candidates<'a, 'b> {
    scan: &'b Scan<'a>,
    source: &'b TopicRecord<'b>,
    examined: Vec<Examined<'a>>,
    expected: Expected,
}

impl Choice {
    pub(super) fn segments(choices: &[Self]) -> BTreeSet<Uuid> {
        choices
            .iter()
            .filter_map(|it| if let Self::Segment(id) = it { Some(*id) } else { None })
            .collect()
    }
}

impl FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "latest" => Ok(Self::Latest),
            _ => text.parse().map(Self::Segment).map_err(|_| "expected `latest` or a segment ID"),
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Segment(id) => id.fmt(f),
        }
    }
}

/// Plans the log of a new partition. Without a choice, it ends with the highest leader epoch, as after an election.
/// The inner error describes a conflict, which rejects only this topic.
pub(super) async fn plan<'a>(
    restore: &Restore<'_>,
    scan: &Scan<'a>,
    source: &TopicRecord<'_>,
    index: i32,
    mut examined: Vec<Examined<'a>>,
) -> Outcome<Result<Chain<'a>, String>> {
    let choices = &restore.args.histories;
    let head = scan.head(&mut examined).await?;
    let expected = Expected::of(source, index, &examined);
    let named = Choice::segments(choices);
    let mut all = Candidates { scan, source, examined, expected };
    let stored = all.examined.iter().map(|it| it.stored);
    // The last segment of this partition that `--history` names.
    let chosen =
        stored.filter(|it| named.contains(&it.id)).max_by_key(|it| it.start).map(|it| it.id);
    if chosen.is_none() {
        match all.conflict(head.as_ref()).await? {
            None => return Ok(Ok(Chain::plan(all.examined, head, &all.expected))),
            Some(conflict) if !choices.contains(&Choice::Latest) => {
                return Ok(Err(format!("{conflict}. {}", all.offers())));
            }
            // `--history latest` resolves the conflict.
            Some(_) => {}
        }
    }
    let described =
        all.examined.iter().filter_map(|it| Some(it.segment.as_ref()?.epochs.last()?.epoch.0));
    let leader_epoch_max =
        described.chain(source.offsets(index).map(|it| it.leader_epoch)).max().unwrap_or(0);
    let latest = source.latest(all.intact()).map(|it| it.id);
    let is_older_history = chosen.is_some() && chosen != latest;
    if is_older_history {
        // The catalog's offsets belong to the latest history.
        all.expected = Expected::default();
    }
    let (head, members) = match all.follow(chosen.or(latest), &named).await? {
        Ok(history) => history,
        Err(conflict) => return Ok(Err(conflict)),
    };
    let (kept, ignored): (Vec<_>, Vec<_>) =
        all.examined.into_iter().partition(|it| members.contains(&it.stored.id));
    let known = restore.metadata.replay.log(source.id, index);
    if restore.args.take_ownership
        && let Some(other) = ignored.iter().find_map(|it| known.get(it.stored.id))
    {
        return Ok(Err(format!(
            "the cluster already has {other} of another history; choose that history with --history, or restore to a \
             new cluster"
        )));
    }
    let mut chain = Chain { leader_epoch_max, ..Chain::plan(kept, head, &all.expected) };
    chain.findings.notes.extend(describe_unattached(ignored.iter().filter_map(Examined::intact)));
    if is_older_history {
        chain
            .findings
            .notes
            .push("the group offsets belong to the latest history; reset them".to_owned());
    }
    Ok(Ok(chain))
}

impl Candidates<'_, '_> {
    fn intact(&self) -> impl Iterator<Item = &RemoteSegment> + Clone {
        self.examined.iter().filter_map(Examined::intact)
    }

    fn log_start(&self) -> i64 {
        self.expected.offsets.as_ref().map_or(0, |offsets| offsets.log_start)
    }

    async fn compare(&self, head: &Head) -> Outcome<Result<Histories<'_>, String>> {
        let claims = self.intact().filter_map(|it| head.claim(it, self.log_start()));
        let compared = Comparer::new(self.scan, &self.examined).histories(claims).await?;
        Ok(compared.map_err(|cause| format!("{cause}; --verify excludes corrupt segments")))
    }

    /// Describes why the log that ends with `head` may be mixed or discarded.
    async fn conflict(&self, head: Option<&Head>) -> Outcome<Option<String>> {
        let Some(head @ Head { segment: last, lineage, .. }) = head else { return Ok(None) };
        if self.source.has_discarded(last) {
            return Ok(Some(format!("the last leader's log did not have the records of {last}")));
        }
        if self.source.unknown_to_leader(self.intact()).contains(&last.id) {
            return Ok(Some(format!(
                "the last leader's catalog does not count the earlier {last} as copied"
            )));
        }
        let mut later = self
            .intact()
            .filter(|it| it.event_time > last.event_time && !self.source.has_discarded(it));
        if let Some(other) = later.find(|it| !lineage.contains(it)) {
            return Ok(Some(format!(
                "{last} has the highest leader epoch, but {other} of another history was uploaded later"
            )));
        }
        match self.compare(head).await? {
            Ok(histories) => Ok(histories.conflict()),
            Err(corruption) => Ok(Some(corruption)),
        }
    }

    fn offers(&self) -> String {
        let offers = last_segments(self.intact()).into_iter().take(OFFERS_MAX).map(|it| {
            format!(
                "--history {} (up to offset {}, uploaded at {})",
                it.id,
                it.end,
                show_millis(it.event_time.0)
            )
        });
        format!(
            "Choose --history latest for what the cluster served last, or {}",
            Vec::from_iter(offers).join(", or ")
        )
    }

    /// Returns the head and the segments of the history that ends with the segment `last`.
    async fn follow(
        &mut self,
        last: Option<Uuid>,
        named: &BTreeSet<Uuid>,
    ) -> Outcome<Result<(Option<Head>, BTreeSet<Uuid>), String>> {
        let Some(last) = self.examined.iter_mut().find(|it| Some(it.stored.id) == last) else {
            return Ok(Ok((None, BTreeSet::new())));
        };
        let Some(head) = self.scan.head(std::slice::from_mut(last)).await? else {
            return Ok(Err(format!(
                "{}; restore that object, or choose an earlier segment",
                last.defects.join("; ")
            )));
        };
        Ok(self.compare(&head).await?.and_then(|histories| {
            let mut members = histories.follow(head.segment.id, named)?;
            // The plan reports the defects of the undisputed segments, and skips those below the log start offset.
            let end = histories.undisputed_end().min(head.segment.end.0);
            let undisputed = self
                .examined
                .iter()
                .filter(|it| it.segment.as_ref().map_or(it.stored.start, |it| it.end.0) < end);
            members.extend(undisputed.map(|it| it.stored.id));
            Ok((Some(head), members))
        }))
    }
}

/// Removes the stored segments that belong to another history than a running partition's. That needs a choice too,
/// because only the order of the uploads may link a segment to the leader's log. Describes the removed ones, if any.
/// The inner error describes a conflict that `--history` does not resolve.
pub(super) async fn retain_own<'a>(
    args: &Args,
    cluster: &mut Cluster,
    scan: &Scan<'a>,
    name: &TopicPartition,
    live: &mut LivePartition<'a>,
) -> Outcome<Result<Option<String>, String>> {
    let comparer = Comparer::new(scan, &live.examined);
    let histories = match comparer.histories(live.claims()).await? {
        Ok(histories) => histories,
        Err(cause) => return Ok(Err(format!("{cause}; --verify excludes corrupt segments"))),
    };
    let mut conflict = histories.conflict();
    // The segments that contradict the leader's local log, or a segment that the cluster has recorded as finished.
    let mut foreign = BTreeSet::new();
    for claim in live.claims().filter(|it| live.known.get(it.segment.id).is_none()) {
        let local = claim.offsets.start.max(live.leader.local_start)
            ..claim.offsets.end.min(live.leader.end);
        if !local.is_empty()
            && !comparer.matches_leader(cluster, name, claim.segment.id, local).await?
        {
            conflict.get_or_insert_with(|| {
                format!("{} holds records that differ from the leader's log", claim.segment)
            });
            foreign.insert(claim.segment.id);
        }
    }
    let Some(conflict) = conflict else { return Ok(Ok(None)) };
    let mut trusted: BTreeSet<_> = live.finished().map(|it| it.id).collect();
    foreign.extend(trusted.iter().flat_map(|id| histories.rivals(*id)));
    if !trusted.is_disjoint(&foreign) {
        return Ok(Err(format!(
            "{conflict}, and the cluster serves both histories. Read one with --as and --history"
        )));
    }
    if args.histories.is_empty() {
        return Ok(Err(format!(
            "{conflict}. Add --history latest to continue this cluster's history, or read another with --as"
        )));
    }
    let named = Choice::segments(&args.histories);
    trusted.extend(&named);
    let own = live.claims().map(|it| it.segment).filter(|it| !foreign.contains(&it.id));
    let last = own.max_by_key(|it| (it.event_time, it.end));
    let members = match last.map(|it| histories.follow(it.id, &trusted)).transpose() {
        Ok(members) => &members.unwrap_or_default() - &foreign,
        Err(conflict) => return Ok(Err(conflict)),
    };
    let claimed = live.claims().map(|it| it.segment.id);
    let ignored: BTreeSet<_> =
        claimed.filter(|id| !members.contains(id) && live.known.get(*id).is_none()).collect();
    if let Some(id) = named.intersection(&ignored).next() {
        return Ok(Err(format!(
            "segment {id} is not in this cluster's history; read it with --as"
        )));
    }
    let removed: Vec<_> =
        live.examined.extract_if(.., |it| ignored.contains(&it.stored.id)).collect();
    Ok(Ok(describe_unattached(removed.iter().filter_map(Examined::intact))))
}
