//! The last leader epochs and the high watermark of a leaderless replica. With them, unclean recovery finds a log
//! whose last epoch was abandoned, although no other log has a later one (figure 8 of the Raft paper).

use bytes::{Buf, BufMut};
use ottla_protocol::codec::{UnknownTaggedField, UnknownTaggedFields};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::private_tags::LOG_LINEAGES;

/// The end of one log's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The high watermark, which may be outdated after a crash.
    pub high_watermark: Offset,
    /// The last [`Self::EPOCHS_MAX`] leader epochs that have records, with their start offsets, oldest first.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl Lineage {
    /// The most epochs that a heartbeat carries for one log.
    pub const EPOCHS_MAX: usize = 5;

    /// Adds one lineage for each entry of the heartbeat's [`crate::LogReport`]s, in their order. Each has the high
    /// watermark, the number of epochs in one byte, and the epochs, big-endian.
    pub fn attach<'a>(all: impl IntoIterator<Item = &'a Self>, fields: &mut UnknownTaggedFields) {
        let mut data = Vec::new();
        for lineage in all {
            let skipped = lineage.epochs.len().saturating_sub(Self::EPOCHS_MAX);
            data.put_i64(lineage.high_watermark.0);
            data.put_u8((lineage.epochs.len() - skipped) as u8);
            for (epoch, start) in lineage.epochs.iter().skip(skipped) {
                data.put_i32(epoch.0);
                data.put_i64(start.0);
            }
        }
        if !data.is_empty() {
            fields.push(UnknownTaggedField { tag: LOG_LINEAGES, data: data.into() });
        }
    }

    /// Decodes a heartbeat's lineages, up to the first malformed one.
    pub fn read(fields: &UnknownTaggedFields) -> impl Iterator<Item = Self> {
        let field = fields.as_slice().iter().find(|field| field.tag == LOG_LINEAGES);
        let mut data = field.map_or(&[][..], |field| &field.data);
        std::iter::from_fn(move || Self::decode(&mut data)).fuse()
    }

    fn decode(data: &mut &[u8]) -> Option<Self> {
        let high_watermark = Offset(data.try_get_i64().ok()?);
        let count = data.try_get_u8().ok().filter(|it| usize::from(*it) <= Self::EPOCHS_MAX)?;
        let epochs = (0..count).map(|_| {
            Some((LeaderEpoch(data.try_get_i32().ok()?), Offset(data.try_get_i64().ok()?)))
        });
        Some(Self { high_watermark, epochs: epochs.collect::<Option<_>>()? })
    }
}

/// A reported log.
#[derive(Clone, Copy)]
pub(crate) struct History<'a> {
    pub(crate) lineage: &'a Lineage,
    pub(crate) log_end: Offset,
}

impl History<'_> {
    /// Returns an offset at which both logs have a record, and from which on they differ. `None` if one log extends
    /// the other, or if the reported epochs do not show a difference.
    pub(crate) fn divergence(self, other: Self) -> Option<Offset> {
        let mut newest_first = self.lineage.epochs.iter().rev();
        let common_end = newest_first
            .find_map(|(epoch, _)| Some(self.end_of(*epoch)?.min(other.end_of(*epoch)?)));
        let divergence = common_end.or_else(|| Some(self.start()?.max(other.start()?)))?;
        (divergence < self.log_end.min(other.log_end)).then_some(divergence)
    }

    fn start(self) -> Option<Offset> {
        self.lineage.epochs.first().map(|(_, start)| *start)
    }

    fn end_of(self, epoch: LeaderEpoch) -> Option<Offset> {
        let position = self.lineage.epochs.iter().position(|(own, _)| *own == epoch)?;
        Some(self.lineage.epochs.get(position + 1).map_or(self.log_end, |(_, start)| *start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(epochs: &[(i32, i64)]) -> Lineage {
        let epochs = epochs.iter().map(|&(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
        Lineage { high_watermark: Offset(1), epochs: epochs.collect() }
    }

    #[test]
    fn logs_diverge_only_where_both_have_records() {
        type Log = (&'static [(i32, i64)], i64);
        let rows: [(&str, Log, Log, Option<i64>); 7] = [
            ("equal", (&[(0, 0), (2, 5)], 9), (&[(0, 0), (2, 5)], 9), None),
            ("a prefix", (&[(0, 0)], 5), (&[(0, 0), (2, 5)], 9), None),
            ("figure 8", (&[(0, 0)], 2), (&[(0, 0), (1, 1)], 2), Some(1)),
            ("two branches", (&[(0, 0), (1, 3)], 4), (&[(0, 0), (2, 3)], 8), Some(3)),
            ("no common epoch", (&[(0, 0)], 4), (&[(1, 2)], 8), Some(2)),
            ("no overlap", (&[(0, 0)], 4), (&[(7, 4)], 8), None),
            ("no epochs", (&[], 4), (&[(1, 0)], 8), None),
        ];
        for (name, (first, first_end), (second, second_end), expected) in rows {
            let first = History { lineage: &lineage(first), log_end: Offset(first_end) };
            let second = History { lineage: &lineage(second), log_end: Offset(second_end) };
            assert_eq!(first.divergence(second), expected.map(Offset), "{name}");
            assert_eq!(second.divergence(first), expected.map(Offset), "{name}, reversed");
        }
    }

    #[test]
    fn a_field_has_the_last_epochs_and_ends_at_a_malformed_entry() {
        let long = lineage(&[(0, 0), (1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]);
        let mut fields = UnknownTaggedFields::default();
        Lineage::attach([&long, &lineage(&[])], &mut fields);
        let last = Lineage { epochs: long.epochs[1..].to_vec(), ..long };
        assert_eq!(Lineage::read(&fields).collect::<Vec<_>>(), [last.clone(), lineage(&[])]);
        let whole = &fields.as_slice()[0].data;
        let mut truncated = UnknownTaggedFields::default();
        truncated
            .push(UnknownTaggedField { tag: LOG_LINEAGES, data: whole.slice(..whole.len() - 1) });
        assert_eq!(Lineage::read(&truncated).collect::<Vec<_>>(), [last]);
    }
}
