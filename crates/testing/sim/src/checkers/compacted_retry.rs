//! Recognizes the one retry that a correct broker may reject as out of order, as Kafka does.
//!
//! A replica that is copied from a compacted log rebuilds its producer state from the remaining batches. It then
//! knows a producer's last sequence number, but cannot recognize the retry of an earlier batch that compaction removed.

use crate::records::ProducerFields;

/// A retry that a broker has rejected with OUT_OF_ORDER_SEQUENCE_NUMBER.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RejectedRetry {
    pub(crate) batch: ProducerFields,
    pub(crate) first_sent_at: u64,
    /// When the rejecting replica last finished a copy of the log. Since then, it has seen every batch.
    pub(crate) copied_at: Option<u64>,
}

impl RejectedRetry {
    /// Whether the replica, whose compacted log has the batches `stored`, could not have known the batch.
    pub(crate) fn is_excused(self, stored: &[ProducerFields]) -> bool {
        let ProducerFields { id, epoch, sequence, .. } = self.batch;
        let mut own = stored.iter().filter(|it| (it.id, it.epoch) == (id, epoch));
        // Sequence numbers have no gaps, so a later batch shows that this one was appended.
        self.copied_at.is_some_and(|at| at >= self.first_sent_at)
            && own.clone().any(|it| it.sequence > sequence)
            && own.all(|it| it.sequence != sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_batch_that_compaction_removed_from_a_copied_replica_is_excused() {
        let at = |id, epoch, sequence| ProducerFields { id, epoch, sequence, transactional: false };
        for (case, copied_at, stored, is_excused) in [
            ("removed", Some(6), vec![at(7, 0, 0), at(7, 0, 4)], true),
            ("never copied", None, vec![at(7, 0, 0), at(7, 0, 4)], false),
            ("copied before the batch", Some(4), vec![at(7, 0, 0), at(7, 0, 4)], false),
            ("still stored", Some(6), vec![at(7, 0, 2), at(7, 0, 4)], false),
            ("never appended", Some(6), vec![at(7, 0, 0)], false),
            ("a later batch of another producer", Some(6), vec![at(8, 0, 4)], false),
            ("a later batch of another epoch", Some(6), vec![at(7, 1, 4)], false),
        ] {
            let retry = RejectedRetry { batch: at(7, 0, 2), first_sent_at: 5, copied_at };
            assert_eq!(retry.is_excused(&stored), is_excused, "{case}");
        }
    }
}
