//! Decides whether the guarantee covers a change of a segment.

use std::ops::Range;

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::records::batches;

use super::{LogDamage, Victim};
use crate::driver::Simulation;
use crate::faults::change::end_offset;
use crate::topology::NodeId;

impl Victim {
    pub(super) fn is_closed(&self, segment: &str) -> bool {
        self.files.iter().any(|path| path.ends_with(".log") && path.as_str() > segment)
    }
}

impl Simulation {
    /// Returns the offsets that a change of a segment puts at risk; `None` unless another in-sync replica has them intact.
    pub(super) fn repairable_offsets(
        &self,
        victim: &Victim,
        path: &str,
        original: &[u8],
        changed: &[u8],
    ) -> Option<Range<i64>> {
        let offsets = changed_offsets(original, changed)?;
        let is_repairable = !is_moved_into_gap(original, changed)
            && self.has_intact_copy(victim, &offsets)
            && self.may_copy_anew(victim);
        if !is_repairable {
            return None;
        }
        let recovery_point = self.recovery_point(victim, path);
        let is_synced = recovery_point >= Offset(offsets.end);
        if is_synced && (victim.is_closed(path) || changed.len() == original.len()) {
            return Some(offsets);
        }
        // Above the recovery point, only a later batch tells damage from a torn write.
        let has_later_batch = changed.len() == original.len() && end_offset(original) > offsets.end;
        if recovery_point <= Offset(offsets.start) && !has_later_batch {
            return None;
        }
        // Crash recovery may truncate the log there, so another replica needs all later batches too.
        let rest = offsets.start..i64::MAX;
        let is_on_others = |it: &LogDamage| it.node != victim.node && it.overlaps(victim, &rest);
        (!self.faults.log_damage.iter().any(is_on_others)).then_some(rest)
    }

    pub(super) fn recovery_point(&self, victim: &Victim, path: &str) -> Offset {
        self.machines[victim.node].storage.recovery_point(path, &victim.topic, victim.id.1)
    }

    fn is_compacted(&self, victim: &Victim) -> bool {
        self.topology.cleanup(&victim.topic).compacts() || victim.topic.starts_with("__")
    }

    /// Whether another in-sync replica has committed and synced the offsets, and no fault has damaged them there.
    fn has_intact_copy(&self, victim: &Victim, offsets: &Range<i64>) -> bool {
        let mut others = victim.state.isr.iter().filter(|id| id.0 as NodeId != victim.node);
        others.any(|id: &BrokerId| {
            let is_damaged =
                |it: &LogDamage| it.node == id.0 as NodeId && it.overlaps(victim, offsets);
            let replica = self.replica(*id, victim.id);
            replica.is_some_and(|it| it.high_watermark().min(it.recovery_point()).0 >= offsets.end)
                && !self.faults.log_damage.iter().any(is_damaged)
        })
    }

    /// A compacted replica may need a new copy, which takes an undamaged leader and the minimum ISR.
    fn may_copy_anew(&self, victim: &Victim) -> bool {
        let is_on_others =
            |it: &LogDamage| it.node != victim.node && it.overlaps(victim, &(0..i64::MAX));
        let is_spared = victim.state.replicas.len() > self.topology.min_isr
            && !self.faults.log_damage.iter().any(is_on_others);
        is_spared || !self.is_compacted(victim)
    }
}

impl LogDamage {
    fn overlaps(&self, victim: &Victim, offsets: &Range<i64>) -> bool {
        self.partition == victim.id
            && self.offsets.start < offsets.end
            && offsets.start < self.offsets.end
    }
}

/// Whether a batch's base offset has changed into a gap that compaction has left. No file can show that.
fn is_moved_into_gap(original: &[u8], changed: &[u8]) -> bool {
    let offsets = |bytes| {
        let intact = batches(bytes).map_while(|it| it.ok().filter(|it| it.verify_crc().is_ok()));
        Vec::from_iter(intact.map(|it| it.header().base_offset..it.header().next_offset()))
    };
    let (before, after) = (offsets(original), offsets(changed));
    before != after
        && before.len() == after.len()
        && before.last() == after.last()
        && after.is_sorted_by(|left, right| left.end <= right.start)
}

/// Returns the offsets from the first to the last batch of a segment that differs in `changed`.
fn changed_offsets(original: &[u8], changed: &[u8]) -> Option<Range<i64>> {
    let (mut position, mut offsets) = (0, None::<Range<i64>>);
    for batch in batches(original).map_while(Result::ok) {
        let (header, end) = (batch.header(), position + batch.size());
        if changed.get(position..end) != Some(batch.bytes()) {
            offsets.get_or_insert(header.base_offset.0..0).end = header.next_offset().0;
        }
        position = end;
    }
    // Earlier damage hides the offsets of the rest.
    offsets.filter(|offsets| position == original.len() && !offsets.is_empty())
}
